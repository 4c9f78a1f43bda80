"""Diagram helpers for lesson 05, and the mapping of measurements to prediction options."""

from collections.abc import Sequence

from kvcore.lab.checks.check_diagrams import read_server_log
from kvcore.lab.predictions import ExpectedOutcome
from kvcore.verify.raft_harness import RaftHarness
from kvcore.viz.serverlogs import Pointers, ServerLog


def logs_of(group: RaftHarness) -> list[ServerLog]:
    """Return the servers' logs, for `server_logs`."""
    return [read_server_log(group, name) for name in group.names]


def pointers_of(group: RaftHarness) -> list[Pointers]:
    """Return the latest leader's matchIndex and nextIndex for each follower."""
    leader = max(group.leaders, key=lambda name: group[name].term, default=None)
    followers = group[leader].followers if leader else ()
    return [Pointers(follower.name, follower.match, follower.next) for follower in followers]


def _classify_aware_servers(servers: Sequence[str]) -> str:
    return ("nobody", "only the leader", "two of them", "all three")[len(servers)]


def _classify_one_paused(reply: str) -> str:
    """Classify a put's reply, which is a revision, "timeout" or "rejected"."""
    if reply.startswith("revision"):
        return "the ack, as before"
    return "an error" if reply == "rejected" else "the ack, when it is back"


def _classify_two_paused(reply: str) -> str:
    if reply.startswith("revision"):
        return "the ack: the leader has it"
    return "an error at once" if reply == "rejected" else "nothing at all"


def _classify_early_ack(reply: str, value: bytes) -> str:
    if not reply.startswith("revision"):
        return "not acked"
    return "acked and kept" if value == b"99" else "acked and lost"


def _is_kept(logs: Sequence[ServerLog]) -> bool:
    """Return whether x=1 is still in c's log."""
    return any(entry.text == "x=1" for log in logs if log.name == "c" for entry in log.entries)


def _classify_figure_8(logs: Sequence[ServerLog]) -> str:
    return "no: a majority has it" if _is_kept(logs) else "yes: e may overwrite it"


def _classify_own_term(logs: Sequence[ServerLog]) -> str:
    return "no" if _is_kept(logs) else "yes, as before"


OUTCOMES = {
    "05.ack": ExpectedOutcome("only the leader", _classify_aware_servers),
    "05.one": ExpectedOutcome("the ack, as before", _classify_one_paused),
    "05.two": ExpectedOutcome("nothing at all", _classify_two_paused),
    "05.late": ExpectedOutcome("13"),
    "05.fast": ExpectedOutcome("acked and lost", _classify_early_ack),
    "05.eight": ExpectedOutcome("yes: e may overwrite it", _classify_figure_8),
    "05.own": ExpectedOutcome("no", _classify_own_term),
}
