"""Messages between servers, read from the trace.

The trace records sends and deliveries separately. This module pairs them and recognizes
heartbeats, for `Cluster.messages`, the diagrams and the player.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct

from kvcore.limits import Nanos
from kvcore.trace import Field, Trace, read_int


class TracedMessage(Struct):
    """A traced message between servers, with the `fields` from `message_trace.describe_message`."""

    sender: str
    receiver: str
    group: str  # "" unless it is a Raft message
    rpc: str
    fields: Mapping[str, Field]
    sent: Nanos
    arrived: Nanos | None = None
    is_lost: bool = False
    is_empty: bool = False  # an AppendEntries without entries, or the reply to one
    confirms_read: bool = False  # part of a ReadIndex round

    @property
    def chunk(self) -> tuple[str, str, Field]:
        """Identifies the network write that carried the message, possibly along with others."""
        return self.sender, self.receiver, self.fields.get("id")

    @property
    def indexes(self) -> range:
        """The log indexes of the entries in this message."""
        if "last" not in self.fields:
            return range(0)
        return range(read_int(self.fields, "first"), read_int(self.fields, "last") + 1)

    @property
    def texts(self) -> dict[tuple[int, int], str]:
        """Short descriptions of this message's first log entries, by index and term."""
        lines = str(self.fields.get("texts", "")).split("\n")
        parts = [line.partition(" ") for line in lines if line]
        pairs = zip(self.indexes, parts, strict=False)
        return {(index, int(term)): text for index, (term, _, text) in pairs}

    @property
    def is_heartbeat(self) -> bool:
        """Whether this message is a heartbeat or a heartbeat reply."""
        return self.is_empty and not self.confirms_read


class _Replication(Struct):
    """The latest exchange between a group's leader and one follower, in one term."""

    first_sent: int | None = None  # the index of the first entry that the leader sent
    match_index: int | None = None
    rounds: dict[str, Field] = {}  # by RPC


class MessageReader:
    """Builds messages from trace records, which must be passed in order."""

    def __init__(self) -> None:
        self._in_flight: dict[tuple[str, str, Field], list[TracedMessage]] = {}
        self._replications: dict[tuple[str, str, str, int], _Replication] = {}

    def begin(self, record: Trace) -> TracedMessage:
        """Return the message of a `peer-send` record."""
        fields = record.fields
        group, rpc = str(fields.get("group", "")), str(fields.get("rpc", ""))
        message = TracedMessage(record.server, str(fields["to"]), group, rpc, fields, record.time)
        if rpc in ("AppendEntries", "AppendReply"):
            self._classify(message)
        self._in_flight.setdefault(message.chunk, []).append(message)
        return message

    def finish(self, record: Trace) -> list[TracedMessage]:
        """Update and return the messages that a `peer-receive` or `peer-lost` record is about."""
        fields, is_lost = record.fields, record.kind == "peer-lost"
        sender, receiver = fields.get("from", record.server), fields.get("to", record.server)
        messages = self._in_flight.pop((str(sender), str(receiver), fields.get("id")), [])
        for message in messages:
            message.is_lost, message.arrived = is_lost, None if is_lost else record.time
        return messages

    def _classify(self, message: TracedMessage) -> None:
        is_reply = message.rpc == "AppendReply"
        leader, follower = message.sender, message.receiver
        if is_reply:
            leader, follower = follower, leader
        key = message.group, leader, follower, read_int(message.fields, "term")
        state = self._replications.setdefault(key, _Replication())
        if not is_reply:
            message.is_empty = not message.indexes
            if message.indexes and state.first_sent is None:
                state.first_sent = message.indexes[0]
        elif message.fields["ok"]:
            # A reply doesn't name its request, so it is classified by whether it reports progress.
            index, known = read_int(message.fields, "index"), state.match_index
            if known is None:
                known = index if state.first_sent is None else state.first_sent - 1
            message.is_empty = index <= known
            state.match_index = max(index, state.match_index or 0)
        # Later messages repeat the number of the last round; only the first belongs to the read.
        if read_round := message.fields.get("round"):
            message.confirms_read = state.rounds.get(message.rpc) != read_round
            state.rounds[message.rpc] = read_round


def read_messages(records: Iterable[Trace]) -> list[TracedMessage]:
    """Return the messages in a trace, in the order in which they were sent."""
    reader, messages = MessageReader(), []
    for record in records:
        if record.kind == "peer-send":
            messages.append(reader.begin(record))
        elif record.kind in ("peer-receive", "peer-lost"):
            reader.finish(record)
    return messages
