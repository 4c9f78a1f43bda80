"""Run scripted schedules and random walks on a learner's class."""

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from functools import partial
from types import MappingProxyType
from typing import Any, NoReturn, TypeAlias

from kvcore.custom_code import CustomCodeError
from kvcore.lab.checks.calls import find_variable
from kvcore.lab.checks.cases import mark_case, run_case
from kvcore.lab.checks.check_diagrams import defer_logs
from kvcore.lab.checks.feedback import Rejected
from kvcore.verify import invariants
from kvcore.verify.invariants import InvariantViolated
from kvcore.verify.raft_harness import LivelockError, NoMessageError, NotElectedError, RaftHarness
from kvcore.verify.random_walk import WalkFailure, random_walk

TRACE_LINES = 60
PEER_PREFIXES = ("SmallRaft.", "Reference.")  # error prefixes of the reference peers
_HARNESS_ERRORS = InvariantViolated, NotElectedError, NoMessageError, LivelockError, CustomCodeError
INVARIANTS = {
    invariants.ELECTION_SAFETY: "at most one leader per term",
    invariants.LEADER_COMPLETENESS: "every later leader has all committed entries",
    invariants.LEADER_APPEND_ONLY: "a leader never removes or replaces its own entries",
    invariants.LOG_MATCHING: "logs that share an entry are identical up to it",
    invariants.STATE_MACHINE_SAFETY: "all servers commit the same entry at each index",
    "Commit Quorum": "an entry is committed only once a majority has stored it",
}
WALK_HINT = "A random walk with reordered, duplicated and lost messages and restarts found this. The replay runs only the steps that matter. At which step does a server first break a rule?"


Schedule: TypeAlias = Callable[[Callable[..., Any], int], Iterable[RaftHarness]]


def expect(condition: bool, observed: str, required: str, hint: str) -> None:
    """Reject the answer unless the condition holds."""
    if not condition:
        raise Rejected(observed, required, hint=hint)


def combine_schedules(schedules: Iterable[Schedule], hint: str) -> Schedule:
    """Combine an earlier step's schedules into one, whose failures all get the same hint."""

    def run_all(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
        try:
            for schedule in schedules:
                with _mark_schedule(schedule, seed):
                    yield from schedule(factory, seed)
        except Rejected as rejection:
            rejection.hint = hint
            raise

    return run_all


def run_schedules(
    schedules: Mapping[Schedule, str],
    factory: Callable[..., Any],
    seeds: Iterable[int],
    error_hints: Mapping[str, str] = MappingProxyType({}),
    *,
    walks: int = 0,
    elections: bool = True,
    milestones: Mapping[str, Collection[Schedule]] = MappingProxyType({}),
) -> None:
    """Reject the class at its first failure.

    The score counts the schedules that pass on the failing seed. The random walks count
    as one more, and run only after all others pass, because a schedule has a more specific hint.

    Args:
        schedules: The schedules, each with the hint key for errors that `error_hints` lacks.
            A schedule yields each harness before using it, so that a rejection can show its trace.
        factory: The learner's class.
        seeds: Each seed runs all schedules.
        error_hints: Hint keys by substring of an invariant or interface violation.
        walks: The number of random walks per seed.
        elections: Whether followers time out during the walks.
        milestones: Named groups of the schedules, for the verdict. The last includes the walks.
    """
    for seed in seeds:
        passing: list[Schedule] = []
        try:
            for schedule, hint in schedules.items():
                _run_schedule(schedule, factory, seed, hint, error_hints)
                passing.append(schedule)
            for walk_seed in range(seed * walks, (seed + 1) * walks):
                walk = partial(_run_walk, seed=walk_seed, elections=elections)
                run_case(f"random walk {walk_seed}", walk, factory)
        except Rejected as error:
            rejection = error
        else:
            continue
        # Servers that never stop replying would exhaust the time limit in a timed run.
        rest = [] if rejection.hint == "endless" else list(schedules)[len(passing) + 1 :]
        passing += [later for later in rest if _passes(later, factory, seed)]
        rejection.score = len(passing), len(schedules) + bool(walks)
        rejection.milestones = " · ".join(_score_milestones(milestones, passing, walks))
        raise rejection


def _score_milestones(
    milestones: Mapping[str, Collection[Schedule]], passing: list[Schedule], walks: int
) -> Iterator[str]:
    for number, (name, schedules) in enumerate(milestones.items(), start=1):
        count = sum(schedule in passing for schedule in schedules)
        total = len(schedules) + (walks > 0 and number == len(milestones))
        yield f"{'✓ ' * (count == total)}{name} {count} of {total}"


def _passes(schedule: Schedule, factory: Callable[..., Any], seed: int) -> bool:
    try:
        _run_schedule(schedule, factory, seed)
    except Rejected:
        return False
    except (AssertionError, AttributeError, LookupError, TypeError, ValueError):
        return False  # The schedule relies on behavior that an earlier one has found missing.
    return True


def _choose_names(walk_seed: int) -> str:
    return "abc" if walk_seed % 5 else "abcde"


def _run_walk(factory: Callable[..., Any], seed: int, elections: bool) -> None:
    make_group = partial(RaftHarness, _choose_names(seed), factory, seed=seed)
    if failure := random_walk(make_group, seed, elections=elections):
        title = f"random walk {seed}, shrunk to {len(failure.steps)} steps"
        with mark_case(title, partial(_repeat_walk, failure, seed)):
            _reject_walk(failure, seed, factory)


def _repeat_walk(original: WalkFailure, seed: int, factory: Callable[..., Any]) -> None:
    if failure := original.repeat(RaftHarness(_choose_names(seed), factory, seed=seed)):
        _reject_walk(failure, seed, factory)


def _reject_walk(failure: WalkFailure, seed: int, factory: Callable[..., Any]) -> NoReturn:
    name = find_variable(factory, factory.__name__)
    setup = f'group = RaftHarness("{_choose_names(seed)}", {name}, seed={seed})'
    raise Rejected(
        str(failure.error),
        _describe_invariant(failure.error),
        hint="fails_random_walk",
        trace=[
            *_format_trace(failure.group),
            "",
            "# The same run as code:",
            setup,
            *failure.script,
        ],
        diagram=defer_logs(failure.group),
    ) from failure.error


def _mark_schedule(schedule: Schedule, seed: int) -> AbstractContextManager[None]:
    name = schedule.__name__.lstrip("_").removeprefix("check_").replace("_", " ")
    title = f'the schedule "{name}" with seed {seed}'
    return mark_case(title, partial(_run_schedule, schedule, seed=seed))


def _run_schedule(
    schedule: Schedule,
    factory: Callable[..., Any],
    seed: int,
    fallback: str = "",
    error_hints: Mapping[str, str] = MappingProxyType({}),
) -> None:
    group: RaftHarness | None = None
    try:
        with _mark_schedule(schedule, seed):
            for group in schedule(factory, seed):  # noqa: B007 - the rejection needs the last one
                pass
    except (Rejected, *_HARNESS_ERRORS) as error:
        rejection = _explain_error(error, group, _find_hint(error, error_hints) or fallback)
        if group is not None:
            rejection.trace, rejection.diagram = _format_trace(group), defer_logs(group)
        raise rejection from None


def _describe_invariant(error: Exception) -> str:
    return INVARIANTS.get(str(error).partition(":")[0], "Raft stays safe, and no server stops")


def _explain_error(error: Exception, group: RaftHarness | None, hint: str) -> Rejected:
    text = str(error)
    match error:
        case Rejected():
            return error
        case InvariantViolated():
            return Rejected(text, _describe_invariant(error), hint=hint)
        case NotElectedError():
            return Rejected(text, "it wins the election")
        case NoMessageError():
            return Rejected(text, "a request or its reply")
        case LivelockError():
            return Rejected(text, "the message exchange terminates", hint="endless")
    if group is not None and text.startswith(PEER_PREFIXES):
        received = [line for line in group.trace if " receives from " in line]
        observed = f"{(received or group.trace)[-1]}; it cannot process that message"
        return Rejected(observed, "a valid message", hint="answer")
    observed = f"your server has stopped: {text}"
    if re.match(r"\S+, line \d+: ", text):
        return Rejected(observed, "no exception", hint="error")
    return Rejected(observed, "behavior that the interface allows", hint=hint)


def describe_unstored_logs(group: RaftHarness) -> Iterator[str]:
    """Describe each `self.log` that differs from the stored log, which the diagram shows."""
    for name in group.names:
        own_log = getattr(group.consensus(name), "log", None)
        if isinstance(own_log, list) and own_log != list(group.state(name).log.entries):
            entries = ", ".join(
                f"#{getattr(e, 'index', '?')} (term {getattr(e, 'term', '?')})" for e in own_log
            )
            yield f"self.log of {name} differs from its stored log: {entries or 'empty'}"


def _find_hint(error: Exception, error_hints: Mapping[str, str]) -> str:
    return next((hint for substring, hint in error_hints.items() if substring in str(error)), "")


def _format_trace(group: RaftHarness) -> tuple[str, ...]:
    return *group.trace[-TRACE_LINES:], *describe_unstored_logs(group)
