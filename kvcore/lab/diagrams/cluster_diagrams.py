"""Diagrams of a running cluster: server status cards and a bucket's log.

In the simulator, cards show each server's Raft state. For real servers they show only the process
status. A bucket's log is read through the JetStream API, so it works on every backend.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace
from nats.js.client import JetStreamContext
from nats.js.errors import NotFoundError

from kvcore.cluster import BaseCluster
from kvcore.cluster.base import Time
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.node.node import Node
from kvcore.sim.errors import NotSupportedError
from kvcore.sim.hosts.host import HostState
from kvcore.viz.figure import Picture
from kvcore.viz.logstrip import StripEntry, StripOperation
from kvcore.viz.replay import servers_at, sides_of
from kvcore.viz.servercard import RoleLabel, ServerState, state_cards

_OPERATIONS: Mapping[str, StripOperation] = {"DEL": "delete", "PURGE": "purge"}
UNKNOWN_REASON = "reason unknown"
_last_seen: dict[str, ServerState] = {}  # shown while a server is down


def server_cards(cluster: BaseCluster, bucket: str = "") -> Picture:
    """Draw a status card for each server's replica of a bucket (by default, of the meta group).

    A server that is down shows its last known state.

    Raises:
        NotSupportedError: The servers are neither simulated nor local processes.

    Example:
        >>> show(server_cards(cluster, "flags"))
    """
    if isinstance(cluster, SimulatedCluster):
        return state_cards(group_servers(cluster, bucket), partition=current_partition(cluster))
    if not hasattr(cluster, "members"):
        raise NotSupportedError("server_cards requires Cluster.sim() or Cluster.processes().")
    return state_cards(
        [_build_status_card(server.name, server.status) for server in cluster.servers]
    )


def _build_status_card(name: str, status: str) -> ServerState:
    """Build the card of a real server, for which only the process status is known."""
    down = status in ("crashed", "without power")
    status_label = "" if status == "up" else "down" if status == "crashed" else status
    return ServerState(name, "unknown", 0, engine="?", down=down, status=status_label)


def group_servers(
    cluster: SimulatedCluster, bucket: str = "", *, at: Time | None = None
) -> tuple[ServerState, ...]:
    """Return the state of each server's replica of a bucket, for `server_ring`.

    Simulator only. `at` is in seconds since the cluster started, and defaults to now.

    Example:
        >>> show(server_ring(group_servers(cluster, "flags")))
    """
    simulation = cluster.simulation
    moment = simulation.now if at is None else cluster.to_timestamp(at)
    group = group_name(bucket)
    names = tuple(simulation.hosts)
    if len(names) == 1:
        return tuple(
            _build_standalone_card(f"{simulation.seed}/{name}", name, cluster) for name in names
        )
    records = simulation.records.without_messages()
    traced = servers_at(records, group, at=moment, servers=names)
    if at is not None:
        return traced
    cards = []
    for card in traced:
        state = simulation.hosts[card.name].state
        is_down, status_label = (
            state in (HostState.CRASHED, HostState.POWERED_OFF),
            _label_status(state),
        )
        node = simulation.hosts[card.name].node
        replica = node.groups.get(group) if isinstance(node, Node) else None
        updated = replace(card, down=is_down, status=status_label)
        if replica is not None:
            role: RoleLabel = "leader" if replica.is_leader else card.role
            updated = replace(updated, term=replica.term, engine=replica.engine, role=role)
        elif card.term == 0 and card.log_end == 0:
            updated = replace(updated, role="no replica", voted_for=None)
        cards.append(updated)
    return tuple(cards)


def current_partition(cluster: SimulatedCluster) -> tuple[tuple[str, ...], ...]:
    """Return the sides of the current network partition, or () if there is none."""
    sides: tuple[tuple[str, ...], ...] = ()
    for record in cluster.simulation.records.without_messages():
        if record.kind in ("partition", "heal"):
            sides = sides_of(record)
    return sides


def group_name(bucket: str) -> str:
    """Return the name of a bucket's Raft group, or of the meta group if `bucket` is empty."""
    return f"KV_{bucket}" if bucket else "_meta_"


def _build_standalone_card(cache_key: str, name: str, cluster: SimulatedCluster) -> ServerState:
    host = cluster.simulation.hosts[name]
    node, status_label = host.node, _label_status(host.state)
    if isinstance(node, Node):
        end, committed = node.log_end, node.committed
        role: RoleLabel = "leader" if node.is_leading else "candidate"
        card = ServerState(name, role, node.term, end, committed, "file", end - committed)
        _last_seen[cache_key] = card
        return replace(card, status=status_label)
    last = _last_seen.get(cache_key, ServerState(name))
    return ServerState(
        name, "follower", last.term, last.log_end, last.commit, down=True, status=status_label
    )


def _label_status(state: HostState) -> str:
    """Return the label of a server that is not running, or "" if it is up."""
    return "" if state is HostState.UP else "down" if state is HostState.CRASHED else state.value


async def bucket_log(
    js: JetStreamContext,
    bucket: str,
    *,
    text: bool = True,
    previous: Iterable[StripEntry] = (),
    reason: str = UNKNOWN_REASON,
) -> list[StripEntry]:
    """Return every revision of a bucket, oldest first, for `log_strip`.

    Revisions that the stream no longer holds have the state "removed".

    Args:
        js: The JetStream context to read through.
        bucket: The bucket's name.
        text: Decode values as UTF-8. If false, show only their size.
        previous: An earlier result, which supplies the keys and values of removed entries.
        reason: The reason to show for removed entries, since a stream does not record one.

    Raises:
        NotFoundError: The bucket does not exist.

    Example:
        >>> show(log_strip(await bucket_log(js, "flags"), title="flags"))
    """
    by_revision = {entry.revision: entry for entry in previous}
    stream = f"KV_{bucket}"
    state = (await js.stream_info(stream)).state
    prefix = f"$KV.{bucket}."
    entries: list[StripEntry] = []
    for seq in range(1, state.last_seq + 1):
        try:
            message = await js.get_msg(stream, seq)
        except NotFoundError:
            removed = replace(by_revision.get(seq, StripEntry(seq, "")), state="removed")
            entries.append(replace(removed, reason=removed.reason or reason))
            continue
        headers = message.headers or {}
        operation = _OPERATIONS.get(headers.get("KV-Operation", ""), "put")
        data = message.data or b""
        value = data.decode("utf-8", "replace") if text else f"{len(data)} B"
        key = (message.subject or "").removeprefix(prefix)
        entries.append(StripEntry(seq, key, value, operation))
    return entries
