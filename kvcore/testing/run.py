"""Run a simulated test once, with one seed and one fault schedule."""

import asyncio
import hashlib
import inspect
import math
import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, TypeAlias

from kvcore.sim.errors import SimulationStalled
from kvcore.sim.faults.nemesis import Fault, read_faults
from kvcore.sim.profiles import ProfileName, get_profile
from kvcore.sim.runtime.application_loop import ApplicationLoop
from kvcore.sim.runtime.coroutine_stack import describe_wait
from kvcore.sim.simulation import Simulation
from kvcore.structs import FrozenStruct
from kvcore.testing.determinism import patch_environment
from kvcore.testing.monitor import CrashLoop, ScenarioMonitor, find_crash_loop
from kvcore.testing.process_patches import patch_process_state
from kvcore.testing.reimport import load_main, unwrap_function
from kvcore.testing.scenario import Scenario, check_count, check_seconds
from kvcore.testing.timeline import TimelineEntry

ScenarioTest: TypeAlias = Callable[[Scenario], Awaitable[object]]
_ADDRESS = re.compile(r" at 0x[0-9a-f]+|(?<=Thread' )\(\d+\)")  # also loguru's thread IDs
_LAST_ERRORS_SECONDS = 1e-5  # the loop reports a failed task a moment after it fails


class ScenarioOptions(FrozenStruct):
    """The settings that all runs of a test share.

    Attributes:
        servers: The number of servers.
        like: "nats" to behave like nats-server, or "kvcore".
        reimport: The packages of which each process gets its own copy.
        time_limit: The virtual seconds after which the test fails.
    """

    servers: int = 3
    like: ProfileName = "nats"
    reimport: Sequence[str] = ()
    time_limit: float = 600

    def __post_init__(self) -> None:
        check_count("servers", self.servers, minimum=1)
        get_profile(self.like)
        check_seconds("time_limit", self.time_limit)


@dataclass
class ScenarioResult:
    """The outcome of one run.

    Attributes:
        seed: The run's seed.
        faults: The schedule that replays the run.
        error: The first failure, or None if the test passed.
        timeline: The events up to the failure or the end of the test.
        simulation: The closed simulation, with its trace.
        seconds: The virtual time at which the run ended.
        is_application_broken: Whether the failure is a crash loop or a dead background task.
        crash_loop: A process that was crashing repeatedly when another error ended the run.
    """

    seed: int
    faults: list[Fault]
    error: BaseException | None
    timeline: list[TimelineEntry] = field(repr=False)
    simulation: Simulation
    seconds: float
    is_application_broken: bool = False
    crash_loop: CrashLoop | None = None

    @cached_property
    def digest(self) -> str:
        """A hash of the timeline and all client requests, which is equal for identical runs."""
        # The text of a failed assertion depends on pytest's verbosity.
        events = [
            (entry.time, entry.source, entry.kind == "failure" or _ADDRESS.sub("", entry.text))
            for entry in self.timeline
        ]
        requests = [(sent.subject, sent.payload, sent.sent) for sent in self.simulation.requests()]
        return hashlib.sha256(repr((events, requests)).encode()).hexdigest()[:12]


def run_scenario(
    test: ScenarioTest,
    seed: int,
    options: ScenarioOptions | None = None,
    faults: Sequence[Fault] | str | None = None,
) -> ScenarioResult:
    """Run `test(sim)` on a new simulated cluster. A failure is returned, not raised.

    This works inside a running event loop, and leaves the current cluster open.

    Args:
        test: An async function that takes a `Scenario`.
        seed: Determines all randomness.
        options: The cluster and the limits.
        faults: A schedule, or its printed form, to replace the random faults of `inject_faults`.

    Raises:
        ValueError: An option or the printed schedule is invalid.
    """
    options = options or ScenarioOptions()
    replay = read_faults(faults) if isinstance(faults, str) else faults
    loop = ApplicationLoop(seed)
    loop.stall_cpu_ns = math.inf  # the outcome must not depend on the machine's speed
    monitor = ScenarioMonitor(loop)

    with ExitStack() as stack:
        namespace = getattr(unwrap_function(test), "__globals__", {})
        stack.enter_context(
            patch_environment(loop, seed, monitor.fail, options.reimport, [namespace])
        )
        stack.enter_context(patch_process_state(monitor))

        simulation = stack.enter_context(
            Simulation(options.servers, seed, like=options.like, loop=loop)
        )
        loop.server_addresses = [(name, h.config.port) for name, h in simulation.hosts.items()]
        simulation.records.on_event = monitor.timeline.record_trace
        scenario = Scenario(simulation, monitor, replay, partial(load_main, options.reimport, test))
        stack.callback(scenario.release)
        stack.callback(monitor.end)

        try:
            simulation.run(_supervise_test(test, scenario, monitor, options.time_limit))
        except SimulationStalled as stall:
            monitor.fail(stall)
        seconds = loop.time()
    return _take_result(scenario, monitor, simulation, seconds)


def _take_result(
    scenario: Scenario, monitor: ScenarioMonitor, simulation: Simulation, seconds: float
) -> ScenarioResult:
    # Killed tasks keep the monitor in memory.
    error, monitor.error = monitor.error, None
    timeline, monitor.timeline.entries = monitor.timeline.entries, []
    is_broken = monitor.is_application_broken
    crash_loop = find_crash_loop(scenario.processes, seconds) if error and not is_broken else None
    return ScenarioResult(
        scenario.seed, scenario.faults, error, timeline, simulation, seconds, is_broken, crash_loop
    )


async def _supervise_test(
    test: ScenarioTest, scenario: Scenario, monitor: ScenarioMonitor, time_limit: float
) -> None:
    def report_error(task: asyncio.Task[Any]) -> None:
        if task.cancelled():
            monitor.fail(RuntimeError("The test was canceled, or awaited a canceled task."))
        elif error := task.exception():
            scenario.report_test_error(error)

    body = _run_test(test, scenario, monitor)
    task = asyncio.create_task(body)
    task.add_done_callback(report_error)
    loop = scenario.simulation.loop
    loop.describe_wait = lambda: _describe_spinning_task(loop.unfinished())
    await asyncio.wait([monitor.ended], timeout=time_limit)
    if not monitor.ended.done():
        scenario.check_applications_ran()  # a crash loop is the more useful error
        monitor.check_background_tasks()
        text = f"The test exceeded its time_limit of {time_limit:g} virtual seconds"
        monitor.fail(SimulationStalled(f"{text}: it waits {describe_wait(body)}."))


def _describe_spinning_task(tasks: Sequence[Any]) -> str:
    runnable = (task for task in tasks if task._fut_waiter is None)  # noqa: SLF001 - no public way
    return next((describe_wait(task.get_coro()) for task in runnable), "")


async def _run_test(test: ScenarioTest, scenario: Scenario, monitor: ScenarioMonitor) -> None:
    awaitable: object = test(scenario)
    if not inspect.isawaitable(awaitable):
        raise TypeError("A simulated test must be an async function.")
    await awaitable
    scenario.check_faults_ran()
    scenario.check_applications_ran()
    monitor.check_invariants()
    await asyncio.sleep(_LAST_ERRORS_SECONDS)
    monitor.check_background_tasks()
    monitor.end()
