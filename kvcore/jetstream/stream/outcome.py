"""The results of applying a command: state changes, and the reply to the client.

`apply` runs on every replica and changes only its own state. Only the leader acts on the outcome:
it publishes `payload` to `reply`, builds an API response from `result`, and notifies the consumers.

Consumers must process `stored`, then `markers`, then `removed`. The order matters because a limit
can remove a message in the same command that stored it.
"""

from collections.abc import Sequence
from typing import TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from kvcore.jetstream.errors import ApiError
from kvcore.jetstream.stream.config import StreamConfig
from kvcore.jetstream.stream.records import StoredMessage
from kvcore.limits import Nanos
from kvcore.structs import FrozenStruct


class Purged(FrozenStruct):
    """A purge dropped `count` messages."""

    count: int


class Deleted(FrozenStruct):
    """A message was deleted."""

    seq: int


class Updated(FrozenStruct):
    """The stream has switched to a new configuration."""


class ConsumerCreated(FrozenStruct):
    """A consumer was created, or updated if it already `existed`.

    `last_seq` is the stream's last sequence at that moment.
    """

    name: str
    existed: bool
    last_seq: int = 0


class ConsumerDeleted(FrozenStruct):
    """A consumer was deleted."""

    name: str


class ConsumerPaused(FrozenStruct):
    """A consumer is paused until `until`. `is_changed` is False if it already had this setting."""

    name: str
    until: Nanos
    is_changed: bool = True


class Acknowledged(FrozenStruct):
    """Acks were committed. `replies` are the subjects of the clients awaiting confirmation."""

    replies: tuple[str, ...]


class CommandRejected(FrozenStruct):
    """A command was rejected with `error` and had no effect."""

    error: ApiError


StreamResult: TypeAlias = (
    Purged
    | Deleted
    | Updated
    | ConsumerCreated
    | ConsumerDeleted
    | ConsumerPaused
    | Acknowledged
    | CommandRejected
)


class Outcome(Struct):
    """The result of applying one stream command. Not frozen, because it is on the hot path."""

    reply: str = ""  # the reply subject, or "" for no reply
    payload: bytes = b""  # a PubAck or a publish error; empty if the reply is built from `result`
    stored: int = 0  # the new message's sequence, 0 if nothing was stored
    subject: str = ""  # the new message's subject
    removed: Sequence[int] = ()  # the sequences of removed messages
    markers: tuple[tuple[int, str], ...] = ()  # limit markers that an expiry stored
    result: StreamResult | None = None  # None for a successful publish or an expiry
    kind: str = ""  # the command's class name
    previous: int = 0  # for republishing: the subject's previous last sequence
    message: StoredMessage | None = None  # for republishing: storage may have dropped it already


class StreamAssignment(FrozenStruct):
    """The meta group's record of a stream: its Raft group, configuration and servers.

    Attributes:
        peers: The servers assigned to hold replicas. Empty on a standalone server.
        founders: The initial members of the Raft group.
        joiners: Peers assigned later, which wait until the group's leader adds them. A returning
            server is a joiner too: as a founder it would vote with no record of its earlier votes.
        first: The original configuration, or None if it never changed. An empty replica starts
            from it, so that it replays old log entries under the limits of their time.
        meta_index: The index of the meta log entry that set `config`.
    """

    gid: int
    config: StreamConfig
    created: Nanos
    peers: tuple[str, ...] = ()
    founders: tuple[str, ...] = ()
    joiners: tuple[str, ...] = ()
    first: StreamConfig | None = None
    meta_index: int = 0

    def is_founder(self, server: str) -> bool:
        """Return whether a server with no state for the group starts as an initial member."""
        return server in self.founders and server in self.peers and server not in self.joiners

    def with_peers(self, peers: tuple[str, ...]) -> "StreamAssignment":
        """Return a copy of the assignment with new peers, marking added servers as joiners."""
        if not self.peers:  # the server was standalone until now
            return replace(self, peers=peers, founders=peers)
        joiners = (name for name in peers if name in self.joiners or name not in self.peers)
        return replace(self, peers=peers, joiners=tuple(joiners))


class StreamCreated(FrozenStruct):
    """A stream was created. `existed` is True if an identical stream was already there."""

    assignment: StreamAssignment
    existed: bool


class StreamUpdated(FrozenStruct):
    """A stream's assignment changed. Its group needs an `UpdateConfig` and possibly new members."""

    assignment: StreamAssignment


class StreamMoved(FrozenStruct):
    """A stream was assigned to different peers, in a new Raft group if its messages were lost."""

    assignment: StreamAssignment
    before: StreamAssignment


class StreamDeleted(FrozenStruct):
    """A stream was deleted. Its Raft group must be destroyed."""

    assignment: StreamAssignment


class SnapshotRestored(FrozenStruct):
    """A meta group snapshot was installed."""


MetaResult: TypeAlias = (
    StreamCreated | StreamUpdated | StreamMoved | StreamDeleted | SnapshotRestored | CommandRejected
)


class MetaOutcome(FrozenStruct):
    """The result of applying one meta group command."""

    reply: str
    time: Nanos  # when this server learned of the outcome, by its own clock
    result: MetaResult | None  # None if the command concerns no stream's assignment
    kind: str  # the command's class name
