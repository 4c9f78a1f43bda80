"""The rows of `Cluster.messages` and `Cluster.raft_states`, which document the fields."""

from collections.abc import Iterable

from kvcore.limits import Nanos
from kvcore.sim.runtime.clock import to_seconds
from kvcore.sim.tracing.peer_messages import TracedMessage, read_messages
from kvcore.sim.tracing.traced_replica import TracedReplica
from kvcore.structs import FrozenStruct
from kvcore.trace import Trace, read_int


class MessageRow(FrozenStruct):
    """One message from a server to another."""

    sent: float
    received: float | None
    latency: float | None
    sender: str
    receiver: str
    bucket: str | None
    type: str
    term: int | None
    entries: int
    heartbeat: bool
    outcome: str


class RaftStateRow(FrozenStruct):
    """The state of one replica from `time` until its next row."""

    time: float
    server: str
    status: str
    role: str
    term: int
    last_index: int
    commit_index: int


def list_messages(records: Iterable[Trace], since: Nanos) -> list[MessageRow]:
    """Return the messages sent at or after `since`."""
    return [_convert(message) for message in read_messages(records) if message.sent >= since]


def _convert(message: TracedMessage) -> MessageRow:
    sent = to_seconds(message.sent)
    received = None if message.arrived is None else to_seconds(message.arrived)
    if message.is_lost:
        outcome = "lost"
    else:
        outcome = "in flight" if received is None else "delivered"
    return MessageRow(
        sent=sent,
        received=received,
        latency=None if received is None else received - sent,
        sender=message.sender,
        receiver=message.receiver,
        bucket=message.group.removeprefix("KV_") or None,
        type=_name_type(message),
        term=read_int(message.fields, "term") if message.rpc else None,
        entries=len(message.indexes),
        heartbeat=message.is_heartbeat,
        outcome=outcome,
    )


def _name_type(message: TracedMessage) -> str:
    if message.fields.get("pre"):
        return "PreVote" if message.rpc == "RequestVote" else "PreVoteReply"
    return message.rpc or ("Forward" if message.fields.get("frame") == "message" else "Control")


def list_raft_states(
    records: Iterable[Trace], group: str, since: Nanos, now: Nanos
) -> list[RaftStateRow]:
    """Return each replica's state at `since`, after every later change, and at `now`."""
    replicas: dict[str, TracedReplica] = {}
    rows: dict[tuple[Nanos, str], RaftStateRow] = {}

    def sample(time: Nanos, server: str) -> None:
        replica = replicas[server]
        role = "down" if replica.is_down else replica.role
        state = replica.status, role, replica.term, replica.last, replica.commit
        rows[time, server] = RaftStateRow(to_seconds(time), server, *state)

    for record in records:
        about = record.fields.get("group")
        if about == group or (about is None and record.server in replicas):
            replicas.setdefault(record.server, TracedReplica()).apply(record)
            sample(max(record.time, since), record.server)
    for server in replicas:
        sample(now, server)
    return [rows[key] for key in sorted(rows)]
