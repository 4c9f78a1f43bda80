"""Draw the Raft logs of a bucket's replicas."""

from collections.abc import Mapping, Sequence
from urllib.parse import urlsplit

from msgspec.structs import replace

from kvcore.cluster import BaseCluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.frames import decode_text
from kvcore.lab.diagrams.servers import group_name, require_cluster, require_simulated
from kvcore.node.node import Node
from kvcore.raft.core import Raft
from kvcore.raft.entry import Entry, EntryKind
from kvcore.raft.state import Role, State
from kvcore.sim.hosts.views import ReplicaView
from kvcore.verify.raft_harness import RaftHarness
from kvcore.viz.figure import Picture
from kvcore.viz.overview import cluster_overview
from kvcore.viz.replay import logs_at
from kvcore.viz.serverlogs import LogEntry, Pointers, ServerLog, server_logs


def logs(
    cluster: BaseCluster | RaftHarness,
    bucket: str = "",
    *,
    title: str = "",
    indexes: bool = False,
) -> Picture:
    """Draw each server's Raft log, including the entries that it has truncated.

    Args:
        cluster: A simulated cluster, or a `RaftHarness`.
        bucket: The bucket's name. A `RaftHarness` has none.
        title: The heading.
        indexes: Mark the leader's match index and next index for each follower (Raft §5.3).

    Raises:
        NotSupportedError: The cluster is not simulated.
        ValueError: There is no such bucket, or it has only one replica.

    Example:
        >>> logs(cluster, "flags")
    """
    if isinstance(cluster, RaftHarness):
        rows: Sequence[ServerLog] = [read_server_log(cluster, name) for name in cluster.names]
        replicas = [cluster[name] for name in cluster.running]
    else:
        simulated = require_simulated(cluster, bucket, "logs")
        rows = _list_replica_logs(simulated, bucket)
        nodes = [host.node for host in simulated.simulation.hosts.values()]
        groups = [node.groups.get(group_name(bucket)) for node in nodes if isinstance(node, Node)]
        replicas = [group.raft for group in groups if group is not None]
    pointers = _find_pointers(replicas) if indexes else []
    return server_logs(rows, pointers=pointers, title=title or "The servers' logs")


def _find_pointers(replicas: Sequence[Raft]) -> list[Pointers]:
    """Return the followers' progress according to the leader with the highest term."""
    leaders = [raft for raft in replicas if raft.role is Role.LEADER]
    followers = max(leaders, key=lambda raft: raft.term).followers if leaders else ()
    return [Pointers(peer.name, peer.match, peer.next) for peer in followers]


def read_server_log(group: RaftHarness, name: str) -> ServerLog:
    """Return one server's row for `server_logs`."""
    return replace(
        convert_state(group.state(name)),
        truncated=tuple(map(_label_entry, group.truncated[name])),
        down=name not in group.running,
    )


def convert_state(state: State) -> ServerLog:
    """Return a Raft state as a row for `server_logs`."""
    entries = tuple(map(_label_entry, state.log.entries))
    log = ServerLog(state.server, entries, state.commit, "follower", state.hard.term)
    if state.role is Role.CANDIDATE:
        return replace(log, role="candidate")
    return replace(log, role="leader") if state.role is Role.LEADER else log


def _label_entry(entry: Entry) -> LogEntry:
    label = {EntryKind.NOOP: "no-op", EntryKind.MEMBERS: "members"}.get(entry.kind)
    return LogEntry(entry.index, entry.term, label or decode_text(entry.data))


def _list_replica_logs(cluster: SimulatedCluster, bucket: str) -> list[ServerLog]:
    rows = [row for row in group_logs(cluster, bucket) if row.entries or row.term]
    if len(rows) < 2 and not any(view.role for view in cluster.views(bucket)):
        raise ValueError(f"There is no replicated bucket {bucket!r}.")
    if len(rows) < 2:
        raise ValueError(f"{bucket!r} has only one replica. Draw it with stream().")
    return rows


def group_logs(cluster: SimulatedCluster, bucket: str) -> tuple[ServerLog, ...]:
    """Return each server's Raft log for a bucket, including truncated entries."""
    simulation = cluster.simulation
    traced = logs_at(simulation.records, group_name(bucket), servers=tuple(simulation.hosts))
    texts = {(e.index, e.term): e.text for log in traced for e in log.entries if e.text}
    views = {view.server: view for view in simulation.views(group_name(bucket))}
    return tuple(_reconcile_log(log, views.get(log.name), texts) for log in traced)


def _reconcile_log(
    log: ServerLog, view: ReplicaView | None, texts: Mapping[tuple[int, int], str]
) -> ServerLog:
    """Reconcile a log rebuilt from the trace with the running server's actual log."""
    if view is None or not view.role:
        return log
    actual = {(entry.index, entry.term): None for entry in view.log}
    first = view.log[0].index if view.log else view.last_index + 1
    traced = {(entry.index, entry.term): entry for entry in log.entries}
    missing = [
        entry
        for position, entry in traced.items()
        if entry.index >= first and position not in actual
    ]
    if not missing and all(position in traced for position in actual):
        return replace(log, commit=min(log.commit, view.last_index))
    compacted = [entry for entry in log.entries if entry.index < first]
    kept = [
        traced.get(position) or LogEntry(*position, texts.get(position, "")) for position in actual
    ]
    truncated = {(entry.index, entry.term): None for entry in log.truncated}
    lost = [entry for entry in missing if (entry.index, entry.term) not in truncated]
    return replace(
        log,
        entries=(*compacted, *kept),
        commit=min(view.commit, view.last_index),
        truncated=(*log.truncated, *lost),
    )


def overview(cluster: BaseCluster, bucket: str, *, title: str = "") -> Picture:
    """Draw the most recently connected client, the bucket's servers and their disks.

    For real servers the diagram shows only whether they are running, not their disk contents.

    Raises:
        ValueError: There is no such bucket, or it has only one replica.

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
        rows = _list_replica_logs(require_simulated(cluster, bucket, "overview"), bucket)
    else:
        down = {server.name: server.status != "up" for server in cluster.servers}
        rows = [ServerLog(name, role="unknown", down=down[name]) for name in down]
    return cluster_overview(rows, client_at=client_at, title=title)
