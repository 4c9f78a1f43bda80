"""An asyncio event loop in virtual time, on which waiting takes no real time.

asyncio normally blocks in its selector until the next timer or socket event. There are no sockets
here, so the selector advances the clock to the next timer instead. A five-second timeout takes
microseconds, and a program behaves identically on every run with the same seed. nats-py runs on
this loop unchanged.

`now` is a virtual Unix timestamp in nanoseconds that starts at 2026-01-01T00:00:00Z. `time`,
asyncio's monotonic clock, counts seconds from 0.

A statement (one top-level coroutine, such as a notebook cell) raises `SimulationStalled` if:

- only keep-alives occur for `stall_virtual_ns`, not counting sleeps and timeouts in user code;
- the clock does not advance for `_MAX_ITERATIONS_PER_TICK` event-loop iterations; or
- it uses more than `stall_cpu_ns` of CPU time (`cpu_time.py`).

Real sockets, subprocesses and DNS lookups raise `NotSupportedError`. Executor jobs run
synchronously on the loop's thread.

The loop is reentrant, which `%%capture` requires.

`asyncio.wait` and `asyncio.as_completed` use sets, whose order varies between runs, so code that
calls them may not be deterministic, except on an `ApplicationLoop`.
"""

import asyncio
import math
import sys
import weakref
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Executor
from random import Random
from types import FrameType
from typing import Any, TypeVar

from kvcore import limits
from kvcore.limits import Nanos
from kvcore.sim.errors import SimulationStalled, make_unsupported_error
from kvcore.sim.network.client_network import Network
from kvcore.sim.runtime.cpu_time import WALL_TIME_FACTOR, Moment

T = TypeVar("T")
_END_OF_SLEEP = asyncio.futures._set_result_unless_cancelled  # type: ignore[attr-defined] # noqa: SLF001
_STOP_CALLBACK = asyncio.base_events._run_until_complete_cb  # type: ignore[attr-defined] # noqa: SLF001
_LONG_ITERATION_SECONDS = 0.5
_CPU_SAMPLE_SECONDS = 0.005  # shorter iterations are measured together
_OBSERVER_INTERVAL_SECONDS = 0.5
_MAX_ITERATIONS_PER_TICK = 50_000  # a round trip takes ten and advances the clock
_MAX_ITERATIONS_UNTIL_IDLE = 200
_SHORT_TIMEOUT_SECONDS = 60.0


class VirtualLoop(asyncio.base_events.BaseEventLoop):
    """An event loop with a virtual clock, a simulated network and seeded random numbers."""

    def __init__(self, seed: int | str = 0) -> None:
        super().__init__()
        self.elapsed: Nanos = 0
        self.clock_reads = 0  # calls of `read_clock`
        self.client_rng = Random(f"{seed}/client")  # nats-py's random numbers
        self.network = Network(self, f"{seed}/network")
        self.stall_cpu_ns: float = limits.STALL_CPU_NS
        self.stall_virtual_ns = limits.STALL_VIRTUAL_NS
        self.describe_wait: Callable[[], str] = str  # describes what the statement waits for
        self._progress_at: Nanos = 0
        self._latest_user_timer = 0.0
        self._iterations = 0  # since the clock last advanced
        self._deadline = Moment(math.inf, math.inf)
        self._iteration_start = Moment.now()
        self.observers: dict[Callable[[], object], None] = {}  # called while a statement runs
        self._observed_at = Moment.now()
        self._idle_action: Callable[[], object] | None = None
        self._iterations_until_idle = 0
        self._selector = _VirtualSelector(self)
        self._clock_resolution = 1e-9
        self._tasks_by_number: weakref.WeakValueDictionary[int, asyncio.Task[Any]]
        self._tasks_by_number = weakref.WeakValueDictionary()
        self._task_count = 0
        self._nats_py_tasks: weakref.WeakSet[asyncio.Task[Any]] = weakref.WeakSet()

    def __del__(self) -> None:
        # asyncio warns about an unclosed loop because it may hold sockets. This one holds none, and
        # an exercise's time limit can interrupt the code that closes it.
        if not self.is_running():
            self.close()

    @property
    def is_in_use(self) -> bool:
        """Whether the loop is running, or the running code has just moved to it (`handoff.py`)."""
        return self.is_running() or asyncio._get_running_loop() is self  # noqa: SLF001

    # Time.

    @property
    def now(self) -> Nanos:
        """The virtual time in nanoseconds since the Unix epoch."""
        return limits.SIMULATION_START_NS + self.elapsed

    def time(self) -> float:
        """Return the virtual seconds since the loop was created."""
        return self.elapsed / limits.SECOND_NS

    def read_clock(self) -> Nanos:
        """Return the time for a client's monotonic clock, which gains one nanosecond per call.

        Code that retries until its deadline has passed, such as nats-py's `fetch`, would loop
        forever on a frozen clock.
        """
        self.clock_reads += 1
        return self.elapsed + self.clock_reads

    def at(self, when: Nanos, callback: Callable[[], object]) -> asyncio.TimerHandle:
        """Schedule a callback at a virtual timestamp, or immediately if that is in the past."""
        seconds = (when - limits.SIMULATION_START_NS) / limits.SECOND_NS
        return super().call_at(seconds, callback)  # bypasses the tracking of user timers

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: Any = None
    ) -> asyncio.TimerHandle:
        """Schedule a callback, and track the latest user timer for stall detection.

        Sleeps and short timeouts in nats-py's own tasks serve keep-alives and reconnects, and are
        ignored. A long timeout in such a task was set by the user.
        """
        if when > self._latest_user_timer and (task := asyncio.current_task(self)) is not None:
            short = callback is _END_OF_SLEEP or when - self.time() < _SHORT_TIMEOUT_SECONDS
            if not (short and task in self._nats_py_tasks):
                self._latest_user_timer = when
        return super().call_at(when, callback, *args, context=context)

    def advance(self, seconds: float) -> None:
        """Advance the virtual clock.

        Raises:
            SimulationStalled: There has been no progress for `stall_virtual_ns`.
        """
        self._iterations = 0
        self.elapsed = max(self.elapsed, round((self.time() + seconds) * limits.SECOND_NS))
        self._clock_resolution = max(1e-9, 2 * math.ulp(self.time()))
        idle = self.elapsed - max(
            self._progress_at, round(self._latest_user_timer * limits.SECOND_NS)
        )
        if idle > self.stall_virtual_ns:
            hours = self.stall_virtual_ns / limits.HOUR_NS
            raise self._make_stall_error(f"Nothing but keep-alives for {hours:g} h of virtual time")

    # Stall detection.

    def note_progress(self) -> None:
        """Reset stall detection after any activity other than a keep-alive."""
        self._progress_at = self.elapsed

    def start_statement(self) -> None:
        """Start the time limits for a top-level coroutine."""
        self.note_progress()
        self._iterations = 0
        self._iteration_start = Moment.now()
        seconds = self.stall_cpu_ns / limits.SECOND_NS
        self._deadline = self._iteration_start.later(seconds, seconds * WALL_TIME_FACTOR)

    def when_idle(self, action: Callable[[], object]) -> None:
        """Call `action` once no callback is ready, or after a bounded number of iterations.

        Only then is it safe to cancel a task: in Python 3.11, `asyncio.wait_for` ignores a
        cancellation that arrives together with the result.
        """
        self._idle_action, self._iterations_until_idle = action, _MAX_ITERATIONS_UNTIL_IDLE

    def run_idle_action(self, *, is_idle: bool) -> None:
        """Run the action registered with `when_idle` if it is due."""
        self._iterations_until_idle -= 1
        if self._idle_action is not None and (is_idle or self._iterations_until_idle <= 0):
            action, self._idle_action = self._idle_action, None
            action()

    def end_statement(self) -> None:
        """Clear the time limit that `start_statement` set."""
        self._deadline = Moment(math.inf, math.inf)
        self._idle_action = None

    def check_time(self) -> None:
        """Raise `SimulationStalled` if the code is spinning or has used too much CPU time."""
        self._iterations += 1
        if self._iterations > _MAX_ITERATIONS_PER_TICK:
            raise self._make_stall_error(
                f"Virtual time has not advanced for {_MAX_ITERATIONS_PER_TICK:,} iterations"
            )

        before, now = (
            self._iteration_start,
            self._iteration_start.refresh_if_older(_CPU_SAMPLE_SECONDS),
        )
        if now is before:
            return
        self._iteration_start = now

        if self.observers and self._observed_at.is_past(_OBSERVER_INTERVAL_SECONDS, now):
            self._observed_at = now
            for observe in list(self.observers):
                observe()

        if before.is_past(_LONG_ITERATION_SECONDS, now):  # long computations are exempt
            self._deadline = self._deadline.later(now.used - before.used, now.wall - before.wall)
        if now.used > self._deadline.used or now.wall > self._deadline.wall:
            seconds = self.stall_cpu_ns / limits.SECOND_NS
            is_cpu_limit = now.used > self._deadline.used
            limit = (
                f"{seconds:g} s of CPU time"
                if is_cpu_limit
                else _describe_wall_limit(seconds * WALL_TIME_FACTOR)
            )
            hint = f" To allow more, open the cluster with stall_seconds={3 * seconds:g}."
            raise self._make_stall_error(f"{limit} have elapsed", hint)

    def make_deadlock_error(self) -> SimulationStalled:
        """Return the deadlock error for a loop with no callbacks or timers left."""
        return SimulationStalled(
            f"Deadlock, with no events or timers pending{self._format_wait_location()}."
        )

    def _make_stall_error(self, reason: str, hint: str = "") -> SimulationStalled:
        self.start_statement()  # cleanup gets a fresh time limit
        return SimulationStalled(
            f"{reason}, and the statement has not finished{self._format_wait_location()}.{hint}"
        )

    def _format_wait_location(self) -> str:
        text = self.describe_wait()
        return f": it waits {text}" if text else ""

    def is_busy(self, seconds: float) -> bool:
        """Return whether the current iteration has blocked the loop for `seconds`."""
        return self._iteration_start.is_past(seconds, Moment.now())

    @property
    def has_idle_action(self) -> bool:
        """Whether an action registered with `when_idle` is still pending."""
        return self._idle_action is not None

    @property
    def is_ready(self) -> bool:
        """Whether a callback is ready to run."""
        return bool(self._ready)  # type: ignore[attr-defined]

    # Tasks.

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        """Create a task, and record its creation order for deterministic cleanup."""
        task: asyncio.Task[Any] = super().create_task(coro, **options)
        self._task_count += 1
        self._tasks_by_number[self._task_count] = task
        if is_called_by_nats_py(sys._getframe(1)):  # noqa: SLF001 - the caller decides whose task it is
            self._nats_py_tasks.add(task)
        return task

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Report an exception, unless it is an interrupt or exit, which the caller handles."""
        if not isinstance(context.get("exception"), KeyboardInterrupt | SystemExit):
            super().call_exception_handler(context)

    def unfinished(self) -> list[asyncio.Task[Any]]:
        """Return the pending tasks, oldest first."""
        return [task for _, task in sorted(self._tasks_by_number.items()) if not task.done()]

    def run_until_complete(self, future: Any) -> Any:
        """Run until `future` is done. Unlike in asyncio, a task of this loop may call this."""
        if self.is_running():
            return self._run_nested(future)
        try:
            return super().run_until_complete(future)
        except BaseException:
            # If another task raised, `future` may be done already. Its queued stop callback would
            # then end the next run.
            for handle in self._ready:  # type: ignore[attr-defined]
                if handle._callback is _STOP_CALLBACK:  # noqa: SLF001
                    handle.cancel()
            raise

    def _run_nested(self, future: Any) -> Any:
        inner = asyncio.ensure_future(future, loop=self)
        outer = asyncio.current_task(self)
        expected = len(self._ready)  # type: ignore[attr-defined]
        if outer is not None:
            asyncio.tasks._leave_task(self, outer)  # noqa: SLF001
        try:
            while not inner.done():
                self._run_once()  # type: ignore[attr-defined]
        except BaseException:
            inner.cancel()
            raise
        finally:
            if outer is not None:
                asyncio.tasks._enter_task(self, outer)  # noqa: SLF001
            for _ in range(expected):  # the outer iteration will pop this many callbacks
                self.call_soon(_do_nothing)
        return inner.result()

    # Abstract methods of BaseEventLoop.

    def _process_events(self, _events: Sequence[object]) -> None:
        pass

    def _write_to_self(self) -> None:
        pass

    # Networking and executors.

    async def create_connection(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: str | None = None,
        port: int | None = None,
        **options: Any,
    ) -> tuple[asyncio.Transport, asyncio.BaseProtocol]:
        """Connect to a simulated server.

        Raises:
            NotSupportedError: TLS or a real socket was requested.
        """
        if options.get("ssl") or options.get("sock") or host is None or port is None:
            raise make_unsupported_error("TLS or real sockets" if options.get("ssl") else "sockets")
        return await self.network.connect(protocol_factory, host, int(port))

    async def create_server(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: str | None = None,
        port: int | None = None,
        **options: Any,
    ) -> Any:
        """Listen on a port of the simulated network."""
        if options.get("ssl") or options.get("sock") or not isinstance(host, str | None):
            raise make_unsupported_error("TLS or real sockets" if options.get("ssl") else "sockets")
        return self.network.listen(protocol_factory, host or "localhost", int(port or 0))

    def run_in_executor(  # type: ignore[override]
        self, _executor: Executor | None, func: Callable[..., T], *args: Any
    ) -> asyncio.Future[T]:
        """Run the function synchronously, because real threads are not deterministic."""
        future: asyncio.Future[T] = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:  # noqa: BLE001 - the future passes it to the caller
            future.set_exception(error)
        return future


def get_virtual_loop() -> VirtualLoop | None:
    """Return the virtual loop that is running on this thread, if any."""
    loop = asyncio._get_running_loop()  # noqa: SLF001 - None outside a loop, without an exception
    return loop if isinstance(loop, VirtualLoop) else None


class _VirtualSelector:
    """A selector that advances the virtual clock instead of blocking."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop

    def select(self, timeout: float | None) -> tuple[()]:
        loop = self._loop
        loop.check_time()

        # `timeout` is 0 if asyncio has work to do now. Otherwise it is the time until the next
        # timer (at most a day), or None if there is no timer.
        loop.run_idle_action(is_idle=timeout != 0)
        if loop.is_ready:
            return ()

        # Without a timer, a real loop would wait for I/O. A simulation has no real I/O to wake it.
        if timeout is None:
            raise loop.make_deadlock_error()
        if timeout > 0:
            loop.advance(timeout)
        return ()


def _describe_wall_limit(seconds: float) -> str:
    return f"{seconds:g} s of wall-clock time on a busy machine"


def _do_nothing() -> None:
    """Do nothing (a placeholder callback)."""


def is_called_by_nats_py(frame: FrameType | None) -> bool:
    """Return whether the nearest caller outside asyncio is nats-py."""
    while frame is not None:
        module = frame.f_globals.get("__name__", "")
        if not module.startswith(("asyncio.", "kvcore.sim.runtime.loop")):
            return bool(module.startswith("nats."))
        frame = frame.f_back
    return False


def _make_unsupported_method(feature: str) -> Callable[..., Any]:
    def reject(_self: VirtualLoop, *_args: Any, **_options: Any) -> Any:
        raise make_unsupported_error(feature)

    return reject


def list_unsupported_methods() -> Iterator[tuple[str, str]]:
    """Yield each event-loop method that needs real I/O, with the name of its feature."""
    sockets = "add_reader remove_reader add_writer remove_writer sock_recv sock_recv_into"
    sockets += " sock_recvfrom sock_recvfrom_into sock_sendto sock_sendall sock_connect"
    sockets += " sock_accept sock_sendfile create_unix_connection create_unix_server"
    sockets += " create_datagram_endpoint connect_accepted_socket"
    for name in sockets.split():
        yield name, "sockets"
    for name in ("subprocess_exec", "subprocess_shell", "connect_read_pipe", "connect_write_pipe"):
        yield name, "processes"
    for name in ("getaddrinfo", "getnameinfo"):
        yield name, "name service"
    yield "start_tls", "TLS"


for _name, _feature in list_unsupported_methods():
    setattr(VirtualLoop, _name, _make_unsupported_method(_feature))
