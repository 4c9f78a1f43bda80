"""Reconstruct server state at any point in time from a simulator trace.

    servers_at(records, "KV_config")          # for state_cards
    logs_at(records, "KV_config")             # for server_logs, truncated entries included

Records are replayed up to the requested time. Snapshots and compaction are ignored, so each log
starts at index 1. Entry contents come from the traced AppendEntries messages.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import cast

from kvcore.limits import Nanos
from kvcore.sim.tracing.peer_messages import MessageReader
from kvcore.sim.tracing.traced_replica import TracedReplica
from kvcore.trace import Trace, read_int
from kvcore.viz.servercard import RoleLabel, ServerState
from kvcore.viz.serverlogs import LogEntry, ServerLog


def servers_at(
    records: Iterable[Trace],
    group: str,
    *,
    at: Nanos | None = None,
    servers: Sequence[str] = (),
    engine: str = "file",
) -> tuple[ServerState, ...]:
    """Return each server's state at time `at`, by default at the end of the trace."""
    replicas, votes, now = _replay(records, group, at, servers)
    return tuple(
        ServerState(
            name,
            cast("RoleLabel", replica.role),
            replica.term,
            replica.last,
            replica.commit,
            engine,
            replica.last - replica.synced,
            down=replica.is_down,
            timer=_compute_timer_fraction(replica, now),
            votes=0 if replica.role == "pre-candidate" else len(votes[name, replica.term]),
            voted_for=replica.voted_for,
            status={"up": "", "crashed": "down"}.get(replica.status, replica.status),
        )
        for name, replica in replicas.items()
    )


def logs_at(
    records: Iterable[Trace], group: str, *, at: Nanos | None = None, servers: Sequence[str] = ()
) -> tuple[ServerLog, ...]:
    """Return each server's log at time `at`, by default at the end of the trace."""
    records = list(records)
    messages = MessageReader()
    texts: dict[tuple[int, int], str] = {}
    for record in records:
        if "texts" in record.fields and record.fields["group"] == group:
            texts |= messages.begin(record).texts

    def describe(index: int, term: int) -> LogEntry:
        default = "members" if index == 1 else ""  # each log begins with the group's members
        return LogEntry(index, term, texts.get((index, term), default))

    replicas, _, _ = _replay(records, group, at, servers)
    return tuple(
        ServerLog(
            name,
            tuple(describe(*entry) for entry in sorted(replica.log.items())),
            replica.commit,
            cast("RoleLabel", replica.role),
            replica.term,
            tuple(describe(*entry) for entry in replica.truncated),
            down=replica.is_down,
            removal_label="lost" if replica.has_lost_entries else "truncated",
        )
        for name, replica in replicas.items()
    )


def _replay(
    records: Iterable[Trace], group: str, at: Nanos | None, servers: Sequence[str]
) -> tuple[dict[str, TracedReplica], dict[tuple[str, int], set[str]], Nanos]:
    """Return the replicas, the voters by candidate and term, and the time that was reached."""
    replicas = {name: TracedReplica() for name in servers}
    votes: dict[tuple[str, int], set[str]] = defaultdict(set)
    now = 0
    for record in records:
        if at is not None and record.time > at:
            break
        now, fields = record.time, record.fields
        if fields.get("group", group) != group:
            continue
        if record.kind == "vote":
            votes[str(fields["to"]), read_int(fields, "term")].add(record.server)
        if not servers and (record.kind == "start" or "group" in fields):
            replicas.setdefault(record.server, TracedReplica())
        if record.server in replicas:
            replicas[record.server].apply(record)
    return replicas, votes, now if at is None else at


def _compute_timer_fraction(replica: TracedReplica, now: Nanos) -> float | None:
    """Return the remaining fraction of a follower's election timeout, from 0 to 1."""
    if replica.timer is None or replica.role != "follower" or replica.status != "up":
        return None
    start, deadline = replica.timer
    return min(1.0, max(0.0, (deadline - now) / max(1, deadline - start)))
