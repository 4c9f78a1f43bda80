"""Run scripted schedules and random walks on a learner's class, and build the verdict."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from types import MappingProxyType
from typing import Any, TypeAlias

from msgspec.structs import replace

from kvcore.custom_code import CustomCodeError
from kvcore.lab.checks.feedback import Verdict, not_yet
from kvcore.raft.entry import Entry, EntryKind
from kvcore.raft.state import Role
from kvcore.verify.invariants import InvariantViolated
from kvcore.verify.raft_harness import LivelockError, NoMessageError, NotElectedError, RaftHarness
from kvcore.verify.random_walk import random_walk
from kvcore.viz.figure import Picture
from kvcore.viz.servercard import RoleLabel
from kvcore.viz.serverlogs import LogEntry, ServerLog, server_logs

TRACE_LINES = 60
PEER_PREFIXES = ("SmallRaft.", "Reference.")  # error prefixes of the reference peers
_ROLE_LABELS: dict[Role, RoleLabel] = {Role.LEADER: "leader", Role.CANDIDATE: "candidate"}
WALK_HINT = "A random walk with reordered, duplicated and lost messages and restarts found this. show_trace has the shrunk run, and code that replays it. At which step does a server first break a rule?"


class ScheduleFailedError(AssertionError):
    """A failed expectation, with the observed behavior, required behavior and hint key."""

    def __init__(self, observed: str, required: str, hint: str) -> None:
        super().__init__(observed)
        self.observed, self.required, self.hint = observed, required, hint


Schedule: TypeAlias = Callable[[Callable[..., Any], int], Iterable[RaftHarness]]


def expect(condition: bool, observed: str, required: str, hint: str) -> None:
    """Raise `ScheduleFailedError` unless the condition holds."""
    if not condition:
        raise ScheduleFailedError(observed, required, hint)


def combine_schedules(schedules: Iterable[Schedule], hint: str) -> Schedule:
    """Combine an earlier step's schedules into one, whose failures all get the same hint."""

    def run_all(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
        try:
            for schedule in schedules:
                yield from schedule(factory, seed)
        except ScheduleFailedError as failed:
            raise ScheduleFailedError(failed.observed, failed.required, hint) from None

    return run_all


def run_schedules(
    schedules: Mapping[Schedule, str],
    factory: Callable[..., Any],
    seeds: Iterable[int],
    error_hints: Mapping[str, str] = MappingProxyType({}),
    *,
    walks: int = 0,
    elections: bool = True,
) -> Verdict | None:
    """Return the verdict for the first failure, or None if the class passes on every seed.

    The verdict's score counts the schedules that pass on the failing seed. The random walks count
    as one more, and run only after all others pass, because a schedule has a more specific hint.

    Args:
        schedules: The schedules, each with the hint key for errors that `error_hints` lacks.
            A schedule yields each harness before using it, so that a verdict can show its trace.
        factory: The learner's class.
        seeds: Each seed runs all schedules.
        error_hints: Hint keys by substring of an invariant or interface violation.
        walks: The number of random walks per seed.
        elections: Whether followers time out during the walks.
    """
    total = len(schedules) + bool(walks)
    for seed in seeds:
        for position, (schedule, hint) in enumerate(schedules.items()):
            if verdict := _run_schedule(schedule, factory, seed, hint, error_hints):
                # Servers that never stop replying would exhaust the time limit in a timed run.
                rest = [] if verdict.hint == "endless" else list(schedules)[position + 1 :]
                count = position + sum(_passes(later, factory, seed) for later in rest)
                return replace(verdict, score=(count, total))
        for walk_seed in range(seed * walks, (seed + 1) * walks):
            if verdict := _run_walk(factory, seed, walk_seed, elections):
                return replace(verdict, score=(total - 1, total))
    return None


def _passes(schedule: Schedule, factory: Callable[..., Any], seed: int) -> bool:
    try:
        return _run_schedule(schedule, factory, seed, "", {}) is None
    except (AssertionError, AttributeError, LookupError, TypeError, ValueError):
        return False  # The schedule relies on behavior that an earlier one has found missing.


def _run_walk(
    factory: Callable[..., Any], seed: int, walk_seed: int, elections: bool
) -> Verdict | None:
    names = "abc" if walk_seed % 5 else "abcde"
    make_group = partial(RaftHarness, names, factory, seed=walk_seed)
    failure = random_walk(make_group, walk_seed, elections=elections)
    if failure is None:
        return None
    required = "the properties of Raft hold, and no server stops"
    verdict = _build_verdict(str(failure.error), required, "fails_random_walk", seed, failure.group)
    setup = f'group = RaftHarness("{names}", {factory.__name__}, seed={walk_seed})'
    script = "", "# To replay this run:", setup, *failure.script
    return replace(verdict, trace=verdict.trace + script)


def _run_schedule(
    schedule: Schedule,
    factory: Callable[..., Any],
    seed: int,
    fallback: str,
    error_hints: Mapping[str, str],
) -> Verdict | None:
    group: RaftHarness | None = None
    try:
        for group in schedule(factory, seed):  # noqa: B007 - the verdict needs the last one
            pass
    except ScheduleFailedError as failed:
        return _build_verdict(failed.observed, failed.required, failed.hint, seed, group)
    except InvariantViolated as error:
        hint = _find_hint(error, error_hints) or fallback
        return _build_verdict(str(error), "the properties of Raft hold", hint, seed, group)
    except NotElectedError as error:
        return _build_verdict(str(error), "it wins the election", "", seed, group)
    except NoMessageError as error:
        return _build_verdict(str(error), "a request or its reply", "", seed, group)
    except LivelockError as error:
        return _build_verdict(str(error), "the message exchange terminates", "endless", seed, group)
    except CustomCodeError as error:
        if group is not None and str(error).startswith(PEER_PREFIXES):
            received = [line for line in group.trace if " receives from " in line]
            observed = (
                f"{received[-1] if received else group.trace[-1]}; it cannot process that message"
            )
            return _build_verdict(observed, "a valid message", "answer", seed, group)
        is_exception = re.match(r"\S+, line \d+: ", str(error)) is not None
        required = "no exception" if is_exception else "behavior that the interface allows"
        hint = "error" if is_exception else _find_hint(error, error_hints) or fallback
        return _build_verdict(f"your server has stopped: {error}", required, hint, seed, group)
    return None


def format_logs(group: RaftHarness) -> list[str]:
    """Return each server's stored log as index.term, and its `self.log` if that differs."""
    lines = []
    for name in group.names:
        state, own_log = group.state(name), getattr(group.consensus(name), "log", None)
        line = f"{name}  term {state.hard.term}, commit {state.commit}: {_format_entries(state.log.entries)}"
        if isinstance(own_log, list) and own_log != list(state.log.entries):
            line += f"   (your self.log: {_format_entries(own_log)})"
        lines.append(line)
    return lines


def _format_entries(entries: Iterable[object]) -> str:
    return " ".join(f"{getattr(e, 'index', '?')}.{getattr(e, 'term', '?')}" for e in entries)


def _find_hint(error: Exception, error_hints: Mapping[str, str]) -> str:
    return next((hint for substring, hint in error_hints.items() if substring in str(error)), "")


def _build_verdict(
    observed: str, required: str, hint: str, seed: int, group: RaftHarness | None
) -> Verdict:
    trace = [*group.trace[-TRACE_LINES:], *format_logs(group)] if group else []
    diagram = partial(_draw_logs, group) if group else None
    return not_yet(observed, required, seed=seed, hint=hint, trace=trace, diagram=diagram)


def _draw_logs(group: RaftHarness) -> Picture:
    logs = [
        ServerLog(
            name,
            entries=_label_entries(group.state(name).log.entries),
            commit=group[name].commit,
            role=_ROLE_LABELS.get(group[name].role, "follower"),
            term=group[name].term,
            truncated=_label_entries({e.index: e for e in group.truncated[name]}.values()),
            down=name not in group.running,
        )
        for name in group.names
    ]
    return server_logs(logs, title="The stored logs at the end of the failing run")


def _label_entries(entries: Iterable[Entry]) -> tuple[LogEntry, ...]:
    return tuple(LogEntry(entry.index, entry.term, _describe_entry(entry)) for entry in entries)


def _describe_entry(entry: Entry) -> str:
    if entry.kind is EntryKind.COMMAND:
        return entry.data.decode(errors="replace")
    return "no-op" if entry.kind is EntryKind.NOOP else "members"
