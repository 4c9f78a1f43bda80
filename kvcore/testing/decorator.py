"""The `simulate` decorator, which turns an async scenario into an ordinary test function."""

import inspect
import os
import warnings
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import wraps
from typing import Any, Literal, TypeAlias

from kvcore.testing.failure import (
    NONDETERMINISM_TEXT,
    NondeterminismWarning,
    ScenarioFailure,
    is_user_frame,
)
from kvcore.testing.invocation import INVOCATION, Invocation
from kvcore.testing.run import ScenarioOptions, ScenarioResult, ScenarioTest
from kvcore.testing.scenario import check_count
from kvcore.testing.search import (
    DEFAULT_SEEDS,
    DEFAULT_SHRINK_RUNS,
    SearchSettings,
    expand_seeds,
    find_failure,
)

AsyncTest: TypeAlias = Callable[..., Awaitable[object]]


def simulate(
    seeds: int | Iterable[int] = DEFAULT_SEEDS,
    *,
    servers: int = 3,
    like: Literal["kvcore", "nats"] = "nats",
    reimport: Sequence[str] = (),
    time_limit: float = 600,
    shrink_runs: int = DEFAULT_SHRINK_RUNS,
) -> Callable[[AsyncTest], Callable[..., None]]:
    """Run an async test once per seed, each time on a new simulated cluster.

    The test's parameter `sim` receives a `Scenario`. Other parameters are pytest fixtures, which
    all runs share. Outside pytest, call the test without `await`, or pass it to `find_failure`.

    The first failure is raised with its shrunk schedule, a timeline and a replay command.
    `pytest --sim-seeds=N` overrides the number of seeds.

    Args:
        seeds: The number of seeds, starting at 0, or the seeds themselves.
        servers: The number of servers.
        like: "nats" to behave like nats-server, or "kvcore".
        reimport: The packages of which each process gets its own copy.
        time_limit: The virtual seconds after which a run fails.
        shrink_runs: The most runs to spend on shrinking a failure; 0 disables shrinking.

    Raises:
        TypeError: The test is not an async function with a parameter named `sim`.
        ValueError: An argument is invalid.

    Example:
        >>> @simulate(seeds=50)
        ... async def test_jobs_run_once(sim):
        ...     jobs = []
        ...     sim.spawn(worker, jobs.append, count=3)
        ...     await sim.inject_faults(seconds=60)
        ...     assert len(jobs) == len(set(jobs))
    """
    if callable(seeds):
        raise TypeError("Write @simulate() or @simulate(seeds=50), with parentheses.")
    check_count("shrink_runs", shrink_runs, minimum=0)
    options = ScenarioOptions(servers=servers, like=like, reimport=reimport, time_limit=time_limit)
    expanded = expand_seeds(seeds)
    return lambda test: _wrap_test(SearchSettings(test, expanded, options, shrink_runs))


def _wrap_test(settings: SearchSettings) -> Callable[..., None]:
    test = settings.test
    parameters = dict(inspect.signature(test).parameters)
    if not inspect.iscoroutinefunction(test) or not parameters.pop("sim", None):
        raise TypeError("@simulate needs an async function with a parameter named sim.")
    signature = inspect.Signature(list(parameters.values()))

    @wraps(test)
    def run_seeds(*args: Any, **kwargs: Any) -> None:
        __tracebackhide__ = True
        invocation = INVOCATION.get()
        failure = find_failure(
            _bind_test(test, args, kwargs),
            (invocation.seeds if invocation else None) or settings.seeds,
            settings.options,
            faults=invocation.faults if invocation else None,
            shrink_runs=settings.shrink_runs,
            on_run=_print_timeline if invocation and invocation.prints_timeline else None,
        )
        if failure is not None:
            raise _annotate_error(failure, test.__name__, invocation)

    # pytest reads the signature to find fixtures.
    vars(run_seeds).update(__signature__=signature, search_settings=settings)
    return run_seeds


def _print_timeline(result: ScenarioResult) -> None:
    print(f"\nTimeline of seed {result.seed}:", *result.timeline, sep="\n")


def _bind_test(test: AsyncTest, args: Sequence[Any], kwargs: dict[str, Any]) -> ScenarioTest:
    position = list(inspect.signature(test).parameters).index("sim")

    @wraps(test)  # `run_scenario` patches the clocks in the test's own namespace
    def call(sim: object) -> Awaitable[object]:
        if position < len(args):
            return test(*args[:position], sim, *args[position:], **kwargs)
        return test(*args, sim=sim, **kwargs)

    return call


def _annotate_error(
    failure: ScenarioFailure, name: str, invocation: Invocation | None
) -> BaseException:
    if not failure.is_repeatable:
        with suppress(NondeterminismWarning):  # with -W error, it would replace the failure
            warnings.warn(NONDETERMINISM_TEXT, NondeterminismWarning, stacklevel=3)
    lines = ["", failure.format_run(), "", f"Replay this run (digest {failure.result.digest}):"]
    if invocation is None:
        lines.append(f"  find_failure({name}, seeds=[{failure.seed}], faults={failure.schedule!r})")
    else:
        lines += [*_format_replay(failure, invocation), "", _save_page(failure, invocation)]
    failure.error.add_note("\n".join(lines))
    if hasattr(failure.error, "pytrace"):
        failure.error.pytrace = True  # pytest.fail(pytrace=False) would hide the note
    start = failure.error.__traceback__
    while start and not is_user_frame(start.tb_frame):
        start = start.tb_next
    return failure.error.with_traceback(start or failure.error.__traceback__)


def _format_replay(failure: ScenarioFailure, invocation: Invocation) -> list[str]:
    command = invocation.format_command(failure.seed, failure.schedule)
    leak = "If the replay differs, an earlier seed may have left state in a module or a fixture."
    if (hash_seed := os.environ.get("PYTHONHASHSEED", "")).isdecimal():
        return [f"  PYTHONHASHSEED={hash_seed} {command}", leak]
    # Python's random hash key has no equivalent PYTHONHASHSEED.
    return [
        f"  {command}",
        leak,
        "If your code depends on the order of a set, run the test again with PYTHONHASHSEED=0.",
    ]


def _save_page(failure: ScenarioFailure, invocation: Invocation) -> str:
    try:
        path = invocation.prepare_page_path()
        failure.save(path)
    except OSError as error:
        return f"The player page could not be saved: {error}"
    return f"Player: {path.as_uri()}"
