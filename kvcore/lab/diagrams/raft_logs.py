"""Draw the Raft logs of a bucket's replicas."""

from collections.abc import Callable, Mapping, Sequence
from urllib.parse import urlsplit

from msgspec.structs import replace

from kvcore.cluster import BaseCluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.dataframes import decode_text
from kvcore.lab.diagrams.servers import group_name, require_cluster, require_simulated
from kvcore.node.consensus.entry_text import describe_entry
from kvcore.node.node import Node
from kvcore.raft.core import Raft
from kvcore.raft.entry import Entry, EntryKind
from kvcore.raft.messages import VoteReply
from kvcore.raft.state import Role, State
from kvcore.sim.hosts.host import HostState, SimulatedHost
from kvcore.trace import Trace, read_int
from kvcore.verify.raft_harness import RaftHarness
from kvcore.viz.figure import Picture
from kvcore.viz.overview import cluster_overview
from kvcore.viz.replay import logs_at, servers_at
from kvcore.viz.serverlogs import LogEntry, Pointers, ServerLog, server_logs, staged_logs

_TITLE = "The servers' logs"


def logs(
    cluster: BaseCluster | RaftHarness,
    bucket: str = "",
    *,
    title: str = "",
    indexes: bool = False,
    disk: bool = False,
) -> Picture:
    """Draw each server's Raft log, and mark faults and missing or truncated entries.

    Args:
        cluster: A simulated cluster, or a `RaftHarness`.
        bucket: The bucket's name. A `RaftHarness` has none.
        title: The heading.
        indexes: Mark the leader's match index and next index for each follower (Raft §5.3).
        disk: Mark the entries of a cluster that are not on disk, which a power cut could lose.

    Raises:
        NotSupportedError: The cluster is not simulated.
        ValueError: There is no such bucket.

    Example:
        >>> logs(cluster, "flags")
    """
    if not isinstance(cluster, RaftHarness):
        simulated = _require_bucket(cluster, bucket, "logs")
        return draw_group_logs(simulated, bucket, title=title, indexes=indexes, disk=disk)
    return server_logs(
        read_harness(cluster),
        pointers=_find_pointers([cluster[name] for name in cluster.running]) if indexes else (),
        blocked=cluster.blocked_links,
        title=title or _TITLE,
    )


def log_stages(stages: Mapping[str, RaftHarness]) -> Picture:
    """Draw the logs of several `RaftHarness` groups side by side, each under its heading.

    Example:
        >>> log_stages({"Before": first_group, "After": second_group})
    """
    return staged_logs({title: read_harness(group) for title, group in stages.items()})


def draw_group_logs(
    cluster: SimulatedCluster,
    bucket: str,
    *,
    title: str = "",
    indexes: bool = False,
    disk: bool = False,
) -> Picture:
    """Like `logs`, but the bucket need not exist, and "" stands for the meta group."""
    rafts = [_find_raft(host, group_name(bucket)) for host in cluster.simulation.hosts.values()]
    rows = _list_replica_logs(cluster, bucket)
    return server_logs(
        [_mark_unsynced(row, cluster, bucket) for row in rows] if disk else rows,
        pointers=_find_pointers([raft for raft in rafts if raft]) if indexes else (),
        blocked=cluster.simulation.links.cut_directions,
        title=title or _TITLE,
    )


def _mark_unsynced(log: ServerLog, cluster: SimulatedCluster, bucket: str) -> ServerLog:
    records = cluster.simulation.records.history()
    (state,) = servers_at(records, group_name(bucket), servers=[log.name])
    synced = state.log_end - (state.unsynced or 0)
    if log.entries and (log.entries[0].index, log.entries[0].text) == (1, "members"):
        synced = max(synced, 1)  # a replicated log begins on disk
    return replace(log, unsynced=range(max(synced, log.compacted) + 1, log.last_index + 1))


def _require_bucket(cluster: BaseCluster, bucket: str, function: str) -> SimulatedCluster:
    """Like `require_simulated`, but reject a misspelled name even while servers are down."""
    simulated = require_simulated(cluster, bucket, function)
    groups = (record.fields.get("group") for record in simulated.simulation.records.history())
    if not any(view.role for view in simulated.views(bucket)) and group_name(bucket) not in groups:
        raise ValueError(f"There is no bucket {bucket!r}.")
    return simulated


def _find_raft(host: SimulatedHost, group: str) -> Raft | None:
    replica = host.node.groups.get(group) if isinstance(host.node, Node) else None
    return None if replica is None else replica.raft


def _find_pointers(replicas: Sequence[Raft]) -> list[Pointers]:
    """Return the followers' progress according to the leader with the highest term."""
    leaders = [raft for raft in replicas if raft.role is Role.LEADER]
    followers = max(leaders, key=lambda raft: raft.term).followers if leaders else ()
    return [Pointers(peer.name, peer.match, peer.next) for peer in followers]


def read_harness(group: RaftHarness) -> list[ServerLog]:
    """Return one row for each server of a harness."""
    return [
        replace(
            _add_vote(convert_state(group.state(name)), group),
            truncated=tuple(map(convert_entry, group.truncated[name])),
            down=name not in group.running,
        )
        for name in sorted(group.names)
    ]


def _add_vote(log: ServerLog, group: RaftHarness) -> ServerLog:
    """Add a server's answer to a candidate that is still campaigning in the same term."""
    name, hard = log.name, group.state(log.name).hard
    for candidate in group.running if name in group.running else ():
        if (group[candidate].role, group[candidate].term) != (Role.CANDIDATE, hard.term):
            continue
        if hard.voted_for == candidate:
            return replace(log, vote=f"votes for {candidate}")
        replies = [each for each in group.pending(name, candidate) if isinstance(each, VoteReply)]
        if any(reply.term == hard.term and not reply.is_granted for reply in replies):
            return replace(log, vote=f"refuses {candidate}", is_refusal=True)
    return log


def _label(entry: Entry) -> str:
    label = {EntryKind.NOOP: "no-op", EntryKind.MEMBERS: "members"}.get(entry.kind)
    return label or decode_text(entry.data)


def convert_entry(entry: Entry) -> LogEntry:
    """Return a Raft entry as a box for `server_logs`."""
    return LogEntry(entry.index, entry.term, _label(entry))


def convert_state(state: State, label: Callable[[Entry], str] = _label) -> ServerLog:
    """Return a Raft state as a row for `server_logs`."""
    log, term = state.log, state.hard.term
    entries = tuple(LogEntry(e.index, e.term, label(e)) for e in log.entries if e.index > log.base)
    return ServerLog(
        state.server, entries, state.commit, state.role.value, term, compacted=log.base
    )


def _list_replica_logs(cluster: SimulatedCluster, bucket: str) -> list[ServerLog]:
    """Return the logs of the servers that have a replica, or have lost it with their disk."""
    rows = group_logs(cluster, bucket)
    return [row for row in rows if row.role != "no replica" or row.truncated]


def group_logs(cluster: SimulatedCluster, bucket: str) -> tuple[ServerLog, ...]:
    """Return each server's Raft log. The trace supplies truncations and servers that are down."""
    simulation, group = cluster.simulation, group_name(bucket)
    records: list[Trace] = []
    for record in simulation.records.history():
        # A reset would replace the log without recording which entries were lost.
        if record.fields.get("group", group) != group or record.kind == "reset":
            continue
        if record.kind == "removal":  # a later replica with this name starts a new log
            records = [earlier for earlier in records if earlier.server != record.server]
        records.append(record)
    texts = {_locate(record): record.fields["text"] for record in records if record.kind == "entry"}

    def add_texts(entries: Sequence[LogEntry]) -> tuple[LogEntry, ...]:
        return tuple(replace(e, text=str(texts.get((e.index, e.term), e.text))) for e in entries)

    traced = [
        replace(log, entries=add_texts(log.entries), truncated=add_texts(log.truncated))
        for log in logs_at(records, group, servers=tuple(simulation.hosts))
    ]
    committed = dict.fromkeys(max(traced, key=lambda log: log.commit).entries)
    effects = {_locate(record) for record in records if record.kind == "effect"}
    rows = []
    for log in traced:
        own = [record for record in records if record.server == log.name]
        row = _reconcile_log(log, simulation.hosts[log.name], group, own)
        held = dict.fromkeys([*row.entries, *(e for e in committed if e.index <= row.compacted)])
        gone = [entry for entry in dict.fromkeys(row.truncated) if entry not in held]
        applied = {_locate(record): None for record in own if record.kind == "effect"}
        is_undone = bool(gone) and all((entry.index, entry.term) in applied for entry in gone)
        pending = (entry for entry in row.entries if entry.index > row.commit)
        row = replace(
            row, uncommitted=tuple(e for e in pending if (e.index, e.term) not in effects)
        )
        rows.append(replace(row, truncated=tuple(gone), has_undone_commit=is_undone))
    return tuple(rows)


def _locate(record: Trace) -> tuple[int, int]:
    return read_int(record.fields, "index"), read_int(record.fields, "term")


def _reconcile_log(
    traced: ServerLog, host: SimulatedHost, group: str, records: Sequence[Trace]
) -> ServerLog:
    """Correct a log that was rebuilt from a server's `records` with the server's actual state."""
    installed = [read_int(r.fields, "index") for r in records if r.kind == "snapshot-installed"]
    snapshot = installed[-1] if installed else 0
    ending = [r.kind for r in records if r.kind in ("role", "new-disk")][-1:]
    if (raft := _find_raft(host, group)) is not None:
        log = convert_state(raft.state, describe_entry)
        beyond = [entry for entry in traced.entries if entry.index > log.last_index]
        truncated = (*traced.truncated, *beyond)
        log = replace(log, truncated=truncated, removal_label=traced.removal_label)
    elif ending == ["new-disk"]:
        empty = ServerLog(host.name, role="no replica", down=host.node is None, status="empty disk")
        return replace(empty, truncated=traced.entries, removal_label="lost")
    elif ending == ["role"] and host.node is None:
        kept = tuple(entry for entry in traced.entries if entry.index > snapshot)
        log = replace(traced, entries=kept, compacted=snapshot)
    else:
        log = ServerLog(host.name, role="no replica")
    return replace(
        log,
        down=host.node is None,
        status="" if host.state is HostState.UP else host.state.value,
        is_from_snapshot=0 < snapshot == log.compacted,
    )


def overview(cluster: BaseCluster, bucket: str, *, title: str = "") -> Picture:
    """Draw the most recently connected client, the bucket's servers and their disks.

    For real servers the diagram shows only whether they are running, not their disk contents.

    Raises:
        ValueError: There is no such bucket.

    Example:
        >>> overview(cluster, "flags")
    """
    require_cluster(cluster, "overview")
    clients = [client for client in cluster.clients if client.is_connected]
    url = clients[-1].connected_url if clients else None
    address = url and (url.hostname, url.port)
    urls = {server.name: urlsplit(server.url) for server in cluster.servers}
    client_at = next((name for name, at in urls.items() if (at.hostname, at.port) == address), "")
    if isinstance(cluster, SimulatedCluster):
        rows = _list_replica_logs(_require_bucket(cluster, bucket, "overview"), bucket)
        blocked = cluster.simulation.links.cut_directions
        return cluster_overview(rows, client_at=client_at, blocked=blocked, title=title)
    rows = []
    for server in cluster.servers:
        fault = "" if server.status in ("up", "external") else server.status
        is_down = fault not in ("", "paused")
        rows.append(ServerLog(server.name, role="unknown", down=is_down, status=fault))
    return cluster_overview(rows, client_at=client_at, title=title)
