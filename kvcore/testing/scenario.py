"""The `sim` object of a simulated test: it starts applications, injects faults and checks them."""

import asyncio
import inspect
import linecache
import math
import re
import sys
import weakref
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from random import Random
from types import TracebackType
from typing import Any, TypeAlias

from msgspec.structs import replace
from nats.aio.client import Client

from kvcore.cluster.simulated import SimulatedCluster
from kvcore.sim.faults.nemesis import (
    Fault,
    Nemesis,
    aim_faults,
    schedule_window,
    select_scenario_faults,
)
from kvcore.sim.faults.operations import History
from kvcore.sim.runtime.application import ApplicationProcess
from kvcore.sim.runtime.application_loop import OWNER, ApplicationLoop
from kvcore.sim.simulation import Simulation
from kvcore.testing.monitor import ScenarioMonitor, summarize_error
from kvcore.verify import wire_history

Main: TypeAlias = Callable[..., Awaitable[object]] | str
_SECONDS_PER_FAULT = 10


class Scenario:
    """One run of a test on a simulated cluster.

    Attributes:
        seed: Determines all randomness in the run.
        cluster: The cluster, with the same methods as `Cluster.sim()`.
        processes: The application processes, in the order in which they were spawned.
        faults: The faults scheduled so far. Their times count only the `seconds` of
            `inject_faults`, so the second of two 60-second calls covers 60 to 120.
    """

    def __init__(
        self,
        simulation: Simulation,
        monitor: ScenarioMonitor,
        replay: Sequence[Fault] | None,
        load_main: Callable[[Main], Callable[..., object]],
    ) -> None:
        assert isinstance(simulation.loop, ApplicationLoop)
        self.seed = simulation.seed
        self.simulation = simulation
        self.cluster = SimulatedCluster(simulation)
        self.processes: list[ApplicationProcess] = []
        self.faults: list[Fault] = []
        self._loop = simulation.loop
        self._loop.network.traffic.keep_everything()  # for `history`
        self._monitor = monitor
        self._replay = replay
        self._load_main = load_main
        self._fault_seconds = 0.0
        self._injections: list[Coroutine[Any, Any, None]] = []
        self._applications: list[list[ApplicationProcess]] = []
        self._spawn_counts: Counter[str] = Counter()

    def __repr__(self) -> str:
        return f"Scenario(seed={self.seed})"

    @property
    def current_process(self) -> ApplicationProcess | None:
        """The process whose code is running, or None in the test itself."""
        owner = OWNER.get()
        return next((p for p in self.processes if owner and p.name == owner.name), None)

    def time(self) -> float:
        """Return the virtual seconds since the cluster started."""
        return self._loop.time()

    def log(self, text: object) -> None:
        """Add a line to the timeline, under the name of the calling process."""
        owner = OWNER.get()
        self._monitor.timeline.record("log", owner.name if owner else "test", str(text))

    async def connect(self, **options: Any) -> Client:
        """Return a nats-py client that reconnects forever; see `Cluster.connect` for options."""
        return await self.cluster.connect(**{"max_reconnect_attempts": -1, **options})

    def spawn(
        self, main: Main, *args: object, count: int = 1, name: str = "app"
    ) -> list[ApplicationProcess]:
        """Start processes that each run `main(*args)`, and return them.

        A failed assertion in any task or callback fails the test. So does an unhandled NameError,
        AttributeError, TypeError, ImportError or SyntaxError. After any other exception in `main`,
        the process restarts, and the test fails only if it crashes from the start and never
        recovers. A background task that dies before any fault fails the test unless some code
        awaits it. The output of `print`, `logging`, loguru and structlog goes to the timeline.

        Args:
            main: An async function, or its name as "module:function".
            *args: Its arguments, which all processes share.
            count: The number of processes.
            name: The prefix of their names: app1, app2 and so on.

        Raises:
            TypeError: `main` is not a function or the name of one.
            ValueError: `count` or `name` is invalid.
        """
        _check_main(main)
        check_count("count", count, minimum=1)
        start, record = partial(self._call_main, main, args), self._monitor.timeline.record
        processes = [
            ApplicationProcess(self._loop, process_name, start, record)
            for process_name in self._allocate_names(name, count)
        ]
        self.processes += processes
        self._applications.append(processes)
        return list(processes)

    def _allocate_names(self, prefix: str, count: int) -> list[str]:
        if not re.fullmatch(r"[\w.-]+", prefix):
            raise ValueError(f"name may contain letters, digits, '_', '.' and '-', not {prefix!r}.")
        names = [f"{prefix}{self._spawn_counts[prefix] + number + 1}" for number in range(count)]
        for taken in (*self.simulation.hosts, *(process.name for process in self.processes)):
            if taken in names:
                raise ValueError(f"The name {taken!r} is already in use. Choose another name.")
        self._spawn_counts[prefix] += count
        return names

    def _call_main(self, main: Main, args: Sequence[object]) -> Awaitable[object]:
        function = self._load_main(main)
        awaitable: object = function(*args)
        if not inspect.isawaitable(awaitable):
            raise TypeError(f"{getattr(main, '__name__', main)} must be an async function.")
        return awaitable

    def always(self, predicate: Callable[[], object], message: str = "") -> None:
        """Fail the test as soon as `predicate()` is false.

        It is checked now, whenever an application suspends, every 0.1 s, and at the end.

        Raises:
            TypeError: `predicate` is not a function.

        Example:
            >>> sim.always(lambda: len(leaders) <= 1, "two leaders")
        """
        if not callable(predicate):
            raise TypeError(f"Pass a function, as in sim.always(lambda: ...), not {predicate!r}.")
        caller = sys._getframe(1)  # noqa: SLF001 - a violation is reported at the caller's line
        origin = TracebackType(None, caller, caller.f_lasti, caller.f_lineno)
        line = linecache.getline(caller.f_code.co_filename, caller.f_lineno).strip()
        self._monitor.add_invariant(predicate, message or f"invariant violated: {line}", origin)

    def inject_faults(
        self,
        seconds: float = 60,
        *,
        faults: Sequence[str] | None = None,
        count: int | None = None,
        duration: tuple[float, float] = (0.5, 20),
    ) -> Coroutine[Any, Any, None]:
        """Inject random faults, and return once `seconds` have passed and all are undone.

        Most faults wait for a request or an election, so that they interrupt work in progress.
        Server faults mostly target the leaders of the application's streams and buckets. Elections
        and reconnects may still be in progress when this returns. The test fails if it never awaits
        the call.

        Faults that the test injected before the call stay in force, except that killing a process
        ends its pause.

        Args:
            seconds: The virtual time during which faults occur.
            faults: The names to choose from. The default is app-kill, app-terminate, app-pause,
                app-partition, app-reset, crash, pause, isolate and step-down. Others, such as
                power-cut, are described in `kvcore.sim.faults.nemesis`.
            count: The number of faults, by default one per 10 seconds. They may overlap.
            duration: The shortest and longest duration of a fault, in seconds. The longest should
                exceed your lease time. A fault is shortened to fit into `seconds`, but not below
                the shortest duration.

        Raises:
            ValueError: An argument is invalid, or a fault does not apply to this scenario.
        """
        self._injections.append(self._inject_faults(seconds, faults, count, duration))
        return self._injections[-1]

    async def _inject_faults(
        self,
        seconds: float,
        faults: Sequence[str] | None,
        count: int | None,
        duration: tuple[float, float],
    ) -> None:
        check_seconds("seconds", seconds)
        _check_duration(duration)
        count = math.ceil(seconds / _SECONDS_PER_FAULT) if count is None else count
        check_count("count", count, minimum=0)
        targets = [process.name for process in self.processes]
        servers = len(self.simulation.hosts)
        weights = select_scenario_faults(faults, servers, targets)
        start = self._fault_seconds
        end = self._fault_seconds = start + seconds
        if self._replay is None:
            rng = Random(f"{self.seed}/faults/{start}")
            scheduled = schedule_window(
                rng, count, weights, (start, end), duration, processes=targets
            )
            scheduled = aim_faults(rng, scheduled)
        else:
            scheduled = [fault for fault in self._replay if start <= fault.at < end]
            select_scenario_faults([fault.name for fault in scheduled], servers, targets)
        self.faults += scheduled
        shifted = [replace(fault, at=fault.at - start) for fault in scheduled]
        nemesis = Nemesis(self.simulation, "", shifted, processes=self.processes, end=seconds)
        nemesis.on_inject = lambda _name, _server: self._monitor.timeline.note_fault()
        await asyncio.gather(nemesis.run(), asyncio.sleep(seconds))

    def history(self, bucket: str, stale_gets: bool = True) -> History:
        """Return the key-value requests of all clients so far, with their outcomes.

        Args:
            bucket: The bucket's name.
            stale_gets: Include the gets that may be stale by design: direct gets, and all gets
                in a cluster with `like="nats"`.

        Example:
            >>> sim.history("locks").to_frame()
        """
        return wire_history.derive_history(self.simulation, bucket, stale_gets=stale_gets)

    def assert_linearizable(self, bucket: str, stale_gets: bool = True) -> None:
        """Fail unless `history(bucket, stale_gets)` is linearizable.

        This checks what the bucket returned, not what the application did with it. It allows for
        timeouts, late writes, TTLs and purges. Watches and rejected requests are not checked.
        Pass `stale_gets=False` if the application tolerates stale reads.

        Raises:
            AssertionError: It is not linearizable. The message has a minimal counterexample.
            UndecidableHistoryError: No operation succeeded, the search gave up, or the checker
                does not model a change, such as deleting and recreating the bucket.
        """
        wire_history.assert_linearizable(self.simulation, bucket, stale_gets=stale_gets)

    def check_faults_ran(self) -> None:
        """Fail if `inject_faults` was never awaited. `run_scenario` calls this after the test."""
        if inspect.CORO_CREATED in map(inspect.getcoroutinestate, self._injections):
            self._monitor.fail(RuntimeError("No faults ran. Write `await sim.inject_faults(...)`."))

    def check_applications_ran(self) -> None:
        """Fail if an application never ran. `run_scenario` calls this after the test."""
        for processes in self._applications:
            self._monitor.check_application_ran(processes)

    def report_test_error(self, error: BaseException) -> None:
        """Fail with the test's own error or, as the likely cause, with a broken application's."""
        if self._monitor.ended.done():
            return
        for processes in self._applications:
            self._monitor.check_crash_loop(processes)
        self._monitor.check_background_tasks()
        if (cause := self._monitor.error) and cause is not error:
            cause.add_note(f"The test then failed with {summarize_error(error)}")
        self._monitor.fail(error)

    def release(self) -> None:
        """Prepare for teardown. `run_scenario` calls this last."""
        for process in self.processes:
            process.release()
        while self._injections:
            if inspect.getcoroutinestate(call := self._injections.pop()) == inspect.CORO_CREATED:
                call.close()  # `check_faults_ran` replaces Python's "never awaited" warning
        # Killed tasks are never freed. They refer to this object, and must not retain the cluster.
        self.simulation = weakref.proxy(self.simulation)
        self.cluster = weakref.proxy(self.cluster)


def check_count(name: str, value: object, *, minimum: int) -> None:
    """Raise ValueError unless the argument `name` is an integer of at least `minimum`."""
    if not isinstance(value, int) or value < minimum:
        raise ValueError(f"{name} must be an integer of at least {minimum}, not {value!r}.")


def check_seconds(name: str, value: object) -> None:
    """Raise ValueError unless the argument `name` is a positive, finite number."""
    if not isinstance(value, int | float) or not 0 < value < math.inf:
        raise ValueError(f"{name} must be a positive number of seconds, not {value!r}.")


def _check_main(main: object) -> None:
    if inspect.iscoroutine(main):
        main.close()
        raise TypeError("Pass the function without calling it: sim.spawn(main, *args).")
    if not (callable(main) or (isinstance(main, str) and ":" in main)):
        raise TypeError(f'main must be an async function or "module:function", not {main!r}.')


def _check_duration(duration: object) -> None:
    match duration:
        case (int() | float() as low, int() | float() as high) if 0 <= low <= high < math.inf:
            return
    raise ValueError(f"duration must be (shortest, longest) seconds, not {duration!r}.")
