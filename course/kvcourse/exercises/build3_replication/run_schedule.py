"""Run scripted schedules and random walks on a learner's class."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from types import MappingProxyType
from typing import Any, TypeAlias

from kvcore.custom_code import CustomCodeError
from kvcore.lab.checks.check_diagrams import defer_logs
from kvcore.lab.checks.feedback import Rejected
from kvcore.verify import invariants
from kvcore.verify.invariants import InvariantViolated
from kvcore.verify.raft_harness import LivelockError, NoMessageError, NotElectedError, RaftHarness
from kvcore.verify.random_walk import random_walk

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
WALK_HINT = "A random walk with reordered, duplicated and lost messages and restarts found this. show_trace has the shrunk run, and code that replays it. At which step does a server first break a rule?"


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
    """
    total = len(schedules) + bool(walks)
    for seed in seeds:
        for position, (schedule, hint) in enumerate(schedules.items()):
            try:
                _run_schedule(schedule, factory, seed, hint, error_hints)
            except Rejected as rejection:
                # Servers that never stop replying would exhaust the time limit in a timed run.
                rest = [] if rejection.hint == "endless" else list(schedules)[position + 1 :]
                count = position + sum(_passes(later, factory, seed) for later in rest)
                rejection.score = count, total
                raise
        for walk_seed in range(seed * walks, (seed + 1) * walks):
            _run_walk(factory, walk_seed, elections, score=(total - 1, total))


def _passes(schedule: Schedule, factory: Callable[..., Any], seed: int) -> bool:
    try:
        _run_schedule(schedule, factory, seed, "", {})
    except Rejected:
        return False
    except (AssertionError, AttributeError, LookupError, TypeError, ValueError):
        return False  # The schedule relies on behavior that an earlier one has found missing.
    return True


def _run_walk(
    factory: Callable[..., Any], seed: int, elections: bool, score: tuple[int, int]
) -> None:
    names = "abc" if seed % 5 else "abcde"
    failure = random_walk(
        partial(RaftHarness, names, factory, seed=seed), seed, elections=elections
    )
    if failure is not None:
        setup = f'group = RaftHarness("{names}", {factory.__name__}, seed={seed})'
        raise Rejected(
            str(failure.error),
            _describe_invariant(failure.error),
            hint="fails_random_walk",
            trace=[
                *_format_trace(failure.group),
                "",
                "# To replay this run:",
                setup,
                *failure.script,
            ],
            diagram=defer_logs(failure.group),
            score=score,
        )


def _run_schedule(
    schedule: Schedule,
    factory: Callable[..., Any],
    seed: int,
    fallback: str,
    error_hints: Mapping[str, str],
) -> None:
    group: RaftHarness | None = None
    try:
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
