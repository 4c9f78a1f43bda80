"""Logs and timelines of a bucket's Raft group, for diagrams.

The `group_*` functions read the simulator's trace, so they do not work on real servers. Times are
seconds since the cluster started; a time in the future raises ValueError.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from kvcore.cluster import BaseCluster
from kvcore.cluster.base import Time
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.diagrams.client_calls import place_call
from kvcore.lab.diagrams.cluster_diagrams import current_partition, group_name
from kvcore.limits import MILLISECOND_NS, Nanos
from kvcore.node.node import Node
from kvcore.player.call_text import describe
from kvcore.raft.state import Role
from kvcore.sim.hosts.views import ReplicaView
from kvcore.sim.network.exchange_recorder import Exchange, ExchangeRecorder
from kvcore.sim.runtime.clock import to_seconds
from kvcore.sim.tracing.peer_messages import MessageReader, TracedMessage
from kvcore.structs import FrozenStruct
from kvcore.trace import Trace
from kvcore.viz.figure import Picture
from kvcore.viz.overview import cluster_overview
from kvcore.viz.replay import logs_at
from kvcore.viz.serverlogs import LogEntry, Pointers, ServerLog
from kvcore.viz.spacetime import Timeline
from kvcore.viz.timeline import timeline_of


def group_logs(
    cluster: SimulatedCluster, bucket: str, *, at: Time | None = None
) -> tuple[ServerLog, ...]:
    """Return each server's Raft log for a bucket, including truncated entries.

    Simulator only. `at` is a time from `cluster.time()`. By default the current logs are returned,
    and entries lost in a power cut count as truncated.

    Example:
        >>> show(server_logs(group_logs(cluster, "flags")))
    """
    simulation = cluster.simulation
    end = None if at is None else cluster.to_timestamp(at)
    logs = logs_at(simulation.records, group_name(bucket), at=end, servers=tuple(simulation.hosts))
    if at is not None:
        return logs
    texts = {(e.index, e.term): e.text for log in logs for e in log.entries if e.text}
    views = {view.server: view for view in simulation.views(group_name(bucket))}
    return tuple(_reconcile_log(log, views.get(log.name), texts) for log in logs)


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


def group_pointers(cluster: SimulatedCluster, bucket: str) -> tuple[Pointers, ...]:
    """Return the leader's match index and next index for each follower (Raft §5.3).

    Simulator only. If two servers claim leadership, the one with the higher term is used. The
    result is empty if there is no leader.

    Example:
        >>> logs = group_logs(cluster, "flags")
        >>> show(server_logs(logs, pointers=group_pointers(cluster, "flags")))
    """
    replicas = [
        host.node.groups[group_name(bucket)].raft
        for host in cluster.simulation.hosts.values()
        if isinstance(host.node, Node) and group_name(bucket) in host.node.groups
    ]
    leaders = [raft for raft in replicas if raft.role is Role.LEADER]
    if not leaders:
        return ()
    latest = max(leaders, key=lambda raft: raft.term)
    return tuple(Pointers(peer.name, peer.match, peer.next) for peer in latest.followers)


def group_timeline(
    cluster: SimulatedCluster,
    bucket: str,
    *,
    since: Time,
    until: Time | None = None,
    wire: ExchangeRecorder | None = None,
    servers: Sequence[str] = (),
    heartbeats: bool = False,
    messages: bool = True,
) -> Timeline:
    """Return the events of a bucket's Raft group between two times, for `space_time_diagram`.

    Simulator only. Times are seconds since the cluster started. `wire`, from `record`, adds client
    calls. `servers` orders the lanes; by default they are grouped by side of the current partition.
    `messages=False` omits the arrows between servers, which overlap in a long time span.

    Raises:
        ValueError: A time is in the future, or `until` is before `since`.

    Example:
        >>> start = cluster.time()
        >>> await kv.put("color", b"red")
        >>> show(space_time_diagram(group_timeline(cluster, "flags", since=start)))
    """
    simulation = cluster.simulation
    start = cluster.to_timestamp(since)
    end = simulation.now if until is None else cluster.to_timestamp(until)
    if end < start:
        raise ValueError(f"until={until} is earlier than since={since}.")
    sides = [
        name for side in current_partition(cluster) for name in side if name in simulation.hosts
    ]
    clients, requests = list(wire.servers) if wire else [], _list_key_requests(wire, start)
    calls = [place_call(request, start) for request in requests if request.sent <= end]
    timeline = timeline_of(
        simulation.records,
        group_name(bucket),
        servers=servers or sides or tuple(simulation.hosts),
        since=start,
        until=end,
        operations=sorted(calls, key=lambda call: clients.index(call.client)),
        heartbeats=heartbeats,
    )
    if messages:
        return timeline
    return replace(timeline, messages=(), left_out="Messages between servers are not drawn.")


class ReplicationStep(FrozenStruct):
    """An action of a server or client, `at` seconds after cluster start and `ms` after `since`."""

    at: float
    ms: float
    actor: str
    action: str

    def __str__(self) -> str:
        return f"{self.ms:7.2f} ms  {self.actor:<3} {self.action}"


def group_steps(
    cluster: SimulatedCluster, bucket: str, *, since: Time, wire: ExchangeRecorder | None = None
) -> list[ReplicationStep]:
    """Return the log replication steps of a bucket's Raft group, in chronological order.

    Simulator only. `since` is a time from `cluster.time()`. `wire`, from `record`, adds client
    requests and replies. Votes and redundant messages are omitted.

    Example:
        >>> start = cluster.time()
        >>> await kv.put("color", b"red")
        >>> for step in group_steps(cluster, "flags", since=start):
        ...     print(step)
    """
    group, start = group_name(bucket), cluster.to_timestamp(since)
    messages, events = MessageReader(), []
    for record in cluster.simulation.records:
        if record.time >= start and record.fields.get("group") == group:
            is_message = record.kind == "peer-send"
            text = (
                _describe_message(messages.begin(record))
                if is_message
                else _describe_record(record)
            )
            events.append((record.time, record.server, text))
    for exchange in _list_key_requests(wire, start):
        call = describe(exchange)
        events.append((exchange.sent, exchange.client, call.request))
        if exchange.received is not None:
            events.append((exchange.received, exchange.client, f"receives: {call.answer}"))
    events.sort(key=lambda step: step[0])
    steps: dict[tuple[str, str, Nanos], ReplicationStep] = {}
    for at, actor, action in events:  # deduplicate: heartbeats repeat the same information
        may_repeat = action.startswith(("tells ", "answers "))
        step = ReplicationStep(to_seconds(at), (at - start) / MILLISECOND_NS, actor, action)
        if action:
            steps.setdefault((actor, action, 0 if may_repeat else at), step)
    return list(steps.values())


def _describe_record(record: Trace) -> str:
    """Describe a trace record's effect on the log or role, or return "" if it has none."""
    fields = record.fields
    match record.kind:
        case "append":
            return f"appends {_format_range(fields)} to its log"
        case "commit":
            return f"commits up to entry {fields['index']}"
        case "apply":
            return f"applies entry {fields['index']}"
        case "truncate":
            return f"truncates its log from entry {fields['from']} on"
        case "role":
            return f"is {fields['role']} in term {fields['term']}"
        case _:
            return ""


def _describe_message(message: TracedMessage) -> str:
    fields = message.fields
    if message.indexes:
        return f"sends {message.receiver} entry {message.indexes[0]}"
    if message.rpc == "AppendEntries":
        return f"tells {message.receiver}: committed up to {fields['commit']}"
    if message.rpc == "AppendReply" and fields["ok"] and fields["index"]:
        return f"answers {message.receiver}: stored up to {fields['index']}"
    return ""


def _format_range(fields: Mapping[str, object]) -> str:
    """Format the index range of an append record, such as "entries 3 to 5"."""
    first, last = fields["first"], fields["last"]
    return f"entry {first}" if first == last else f"entries {first} to {last}"


def _list_key_requests(wire: ExchangeRecorder | None, since: Nanos) -> list[Exchange]:
    recent = [exchange for exchange in wire.exchanges if exchange.sent >= since] if wire else []
    return [exchange for exchange in recent if not describe(exchange).request.startswith("asks ")]


def overview(cluster: BaseCluster, bucket: str, *, title: str = "") -> Picture:
    """Draw the most recently connected client, the servers and their disks.

    For real servers the diagram shows only whether they are running, not their disk contents.

    Example:
        >>> show(overview(cluster, "flags", title="Three replicas"))
    """
    clients = [client for client in cluster.clients if client.is_connected]
    url = str(clients[-1].connected_url and clients[-1].connected_url.netloc) if clients else ""
    client_at = next(
        (server.name for server in cluster.servers if server.url.endswith(f"//{url}")), ""
    )
    if isinstance(cluster, SimulatedCluster):
        logs: Sequence[ServerLog] = group_logs(cluster, bucket)
    else:
        down = {server.name: server.status != "up" for server in cluster.servers}
        logs = [ServerLog(name, role="unknown", down=down[name]) for name in down]
    return cluster_overview(logs, client_at=client_at, title=title)
