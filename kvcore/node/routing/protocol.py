"""The route protocol: the frames that the servers of a cluster exchange.

    length u32 | encoding u8 | body        big-endian; the length covers the encoding and the body

The body is one of the structs below, identified by its tag. Most are MessagePack arrays. Two are
JSON objects: `Hello`, so that a server of any version can read its protocol number, and
`StreamsReply`, which carries JSON API documents.

Peers are not trusted. The reader checks a frame's length before it waits for the body, and
validates the whole frame before it returns it. The first invalid frame ends the link.
"""

import json
import re
import struct
from collections.abc import Iterator, Mapping
from typing import Annotated, TypeAlias

from msgspec import Meta, ValidationError, convert, field, to_builtins

from kvcore import limits
from kvcore.jetstream.stream.sources import Origin, OriginBatch
from kvcore.nats.json_text import loads
from kvcore.nats.subject import is_well_formed
from kvcore.raft.messages import IdleHeartbeat
from kvcore.structs import FrozenStruct, MsgpackCodec, PackedStruct, Uint64

PROTOCOL = 5  # peers with any other version are rejected

DISK_LEVELS = ("", "short", "full")

_JSON, _MSGPACK = 1, 2
_HEAD = struct.Struct(">IB")
_LENGTH_BYTES = 4
_WHITESPACE = re.compile(r"[ \t\r\n]")
_MAX_COUNTER = 2 * limits.MAX_SEQUENCE  # a stream may start at MAX_SEQUENCE and grow from there


class FrameError(ValueError):
    """A peer sent a frame that violates the route protocol."""


class Hello(FrozenStruct, tag="hello"):
    """A server's identity and status, sent when a link opens and whenever they change.

    `urls` holds its client addresses. `max_memory` and `max_storage` are bytes, or -1 if unlimited.
    `disk` is one of `DISK_LEVELS`. `node/membership/removed.py` explains the removal fields.

    Attributes:
        cluster_id: The ID in its store; "" until it has bootstrapped or joined a cluster.
        size: Its `ClusterConfig.size`.
        is_fresh: Whether it has no log of the meta group yet.
        founders: The meta group's initial members, until the group commits an entry.
        routes: Without a cluster ID: the server behind each configured route, "" if unknown.
        coordinator: Without a cluster ID: the server that may count it as a founder.
        was_standalone: Whether it ran standalone and no server has joined it since.
        members: The meta group's members, while a peer is looking for a cluster to join.
        has_leader: Whether the meta group has a leader, under the same condition.
        confirms_edits: Always true. Without it, a meta leader of 0.8.0 sends no `EditQuery`.
    """

    name: str
    id: str
    urls: tuple[str, ...]
    http: str
    cluster: str
    version: str
    tags: tuple[str, ...]
    jetstream: bool
    size: int
    is_fresh: bool
    founders: tuple[str, ...]
    is_lame_duck: bool
    max_memory: int
    max_storage: int
    is_returning: bool = False
    is_removed: bool = False
    nonmembers: tuple[str, ...] = field(default=(), name="strangers")
    as_of: tuple[int, int] = (0, 0)
    disk: str = ""
    cluster_id: str = ""
    routes: tuple[str, ...] = ()
    coordinator: str = ""
    was_standalone: bool = False
    members: tuple[str, ...] = ()
    has_leader: bool = False
    confirms_edits: bool = False


class InterestChange(PackedStruct, tag=1):
    """Announces that a subject gained its first subscriber on the sender, or lost its last.

    `is_server` marks an internal subscriber, such as a stream or the API.
    """

    is_added: bool
    is_server: bool
    queue: str
    subject: str


class RoutedMessage(PackedStruct, tag=2):
    """A message for the peer's subscribers to `to`, who see it under `subject`.

    It reaches one member of each of `queues` and, if `is_plain`, all subscribers without a queue.
    """

    to: str
    subject: str
    reply: str
    header: bytes | None
    payload: bytes
    is_plain: bool = True
    queues: tuple[str, ...] = ()
    clients_only: bool = False


class GroupMessage(PackedStruct, tag=3):
    """An encoded Raft message for one group."""

    gid: Uint64
    data: bytes


class StreamsQuery(PackedStruct, tag=4):
    """Requests the state of the named streams that a peer leads or, without names, its usage."""

    number: Uint64
    names: Annotated[tuple[str, ...], Meta(max_length=limits.MAX_INFOS_PER_PAGE)]


class StreamsReply(FrozenStruct, tag="streams"):
    """The reply to a `StreamsQuery`: streams in STREAM.LIST format, or usage counters."""

    number: int
    streams: Mapping[str, Mapping[str, object]]
    usage: Mapping[str, int] | None = None


class CopyRequest(PackedStruct, tag=5):
    """Requests messages for a mirror or source from the origin stream's leader.

    Attributes:
        incarnation: Identifies the instance of the origin stream that the sequences refer to.
        after: The last sequence that was copied.
        ahead: The next sequence to scan, or 0 if unknown.
    """

    gid: Uint64
    number: Uint64
    origin: Origin
    incarnation: str
    after: Uint64
    ahead: Uint64
    max_messages: Annotated[int, Meta(ge=1, le=limits.MAX_COPIES_PER_ITERATION)]


class CopyReply(PackedStruct, tag=6):
    """The batch of messages for the `CopyRequest` with the same `number`."""

    gid: Uint64
    number: Uint64
    slice: OriginBatch


class LeaveRequest(PackedStruct, tag=7):
    """Asks a stream's leader whether the sender may delete its replica."""

    gid: Uint64


class LeaveReply(PackedStruct, tag=8):
    """Confirms that the receiver has left the Raft group and may delete its replica."""

    gid: Uint64


class LeaderReport(PackedStruct, tag=9):
    """Tells the meta leader whether a memory stream's replica has a leader.

    Attributes:
        has_lost_log: Whether the sender lost the stream's messages in a restart.
        voters: The group's voters, as known to the sender.
        last: The term and index of the sender's last log entry.
    """

    gid: Uint64
    is_leaderless: bool
    has_lost_log: bool
    voters: tuple[str, ...] = ()
    last: tuple[Uint64, Uint64] = (0, 0)


class ChangeQuery(PackedStruct, tag=13):
    """Asks a stream's leader whether the move or edit at meta log position `index` is complete."""

    gid: Uint64
    index: Uint64


class ChangeReply(PackedStruct, tag=14):
    """Confirms the change of a `ChangeQuery`. There is no negative reply."""

    gid: Uint64
    index: Uint64


class EditQuery(ChangeQuery, tag=15):
    """Asks only whether the configuration is committed, even if a move is unfinished."""


class EditReply(ChangeReply, tag=16):
    """Confirms the configuration of an `EditQuery`, but not the voters."""


_ConfirmationFrame: TypeAlias = ChangeQuery | ChangeReply | EditQuery | EditReply
_MembershipFrame: TypeAlias = LeaveRequest | LeaveReply | LeaderReport | _ConfirmationFrame
_PackedControlFrame: TypeAlias = StreamsQuery | CopyRequest | CopyReply | _MembershipFrame
ControlFrame: TypeAlias = _PackedControlFrame | StreamsReply


class IdleHeartbeats(PackedStruct, tag=10):
    """Coalesced (group ID, heartbeat) pairs for idle groups that the sender leads."""

    idle_heartbeats: Annotated[tuple[tuple[Uint64, IdleHeartbeat], ...], Meta(min_length=1)]


class HeartbeatReply(PackedStruct, tag=11):
    """Acknowledges idle heartbeats with (group ID, term, last index) tuples."""

    acks: Annotated[tuple[tuple[Uint64, Uint64, Uint64], ...], Meta(min_length=1)]


class LatencyProbe(PackedStruct, tag=12):
    """A frame that measures a peer link's latency. All fields are nanoseconds.

    Attributes:
        sent_at: The sender's clock.
        echo: `sent_at` of the receiver's last probe plus the time the sender held it; 0 if none.
        sync_duration: The sender's fsync latency; 0 if its disk is healthy.
    """

    sent_at: Uint64
    echo: Uint64
    sync_duration: Uint64


RaftFrame: TypeAlias = GroupMessage | IdleHeartbeats | HeartbeatReply
_PackedFrame: TypeAlias = (
    InterestChange | RoutedMessage | RaftFrame | _PackedControlFrame | LatencyProbe
)
_JsonFrame: TypeAlias = Hello | StreamsReply
Frame: TypeAlias = _PackedFrame | _JsonFrame

_CODEC = MsgpackCodec[_PackedFrame](_PackedFrame, FrameError)


def encode_frame(frame: Frame) -> bytes:
    """Encode a frame with its length prefix. The caller enforces the size limit."""
    if isinstance(frame, _JsonFrame):
        fields = {"protocol": PROTOCOL, **to_builtins(frame)}
        encoding, body = _JSON, json.dumps(fields, separators=(",", ":")).encode()
    else:
        encoding, body = _MSGPACK, _CODEC.encode(frame)
    return _HEAD.pack(1 + len(body), encoding) + body


def encode_routed(message: RoutedMessage) -> bytes | None:
    """Encode a message, or return None if a subject contains whitespace."""
    if has_whitespace(message.to, message.subject, message.reply):
        return None
    return encode_frame(message)


def is_oversized(frame: bytes) -> bool:
    """Return whether an encoded frame is so large that a peer would close the link."""
    return len(frame) - _LENGTH_BYTES > limits.MAX_PEER_FRAME_BYTES


def has_whitespace(*names: str) -> bool:
    """Return whether any name contains whitespace, which would break a client protocol line."""
    return _WHITESPACE.search("".join(names)) is not None


class FrameReader:
    """Parses one link's byte stream into frames, however the stream is split into chunks."""

    __slots__ = ("_buffer",)

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> Iterator[Frame]:
        """Yield the frames that `data` completes.

        Raises:
            FrameError: A frame is invalid. The reader must not be used afterward.
        """
        buffer = self._buffer
        buffer += data
        while len(buffer) >= _HEAD.size:
            length, encoding = _HEAD.unpack_from(buffer)
            if not 1 <= length <= limits.MAX_PEER_FRAME_BYTES:
                raise FrameError(f"invalid frame length: {length} bytes")
            if encoding not in (_JSON, _MSGPACK):
                raise FrameError(f"unknown frame encoding {encoding}")
            end = _LENGTH_BYTES + length
            if len(buffer) < end:
                break
            body = bytes(memoryview(buffer)[_HEAD.size : end])
            del buffer[:end]
            frame = _CODEC.decode(body) if encoding == _MSGPACK else _decode_json(body)
            _validate(frame)
            yield frame


def _decode_json(body: bytes) -> _JsonFrame:
    try:
        fields = loads(body)
    except ValueError as error:
        raise FrameError(f"invalid JSON: {error}") from error
    version = fields.get("protocol") if isinstance(fields, dict) else None
    if version != PROTOCOL:
        raise FrameError(f"peer uses protocol {version!r}, not {PROTOCOL}"[:200])
    try:
        frame: _JsonFrame = convert(fields, _JsonFrame)
    except (ValidationError, UnicodeError) as error:
        raise FrameError(f"invalid frame: {error}"[:200]) from error
    return frame


def _validate(frame: Frame) -> None:
    """Check the rules that the field types cannot express."""
    match frame:
        case GroupMessage():
            pass  # raft/codec.py validates the content
        case RoutedMessage():
            queues = frame.queues
            if has_whitespace(frame.to, frame.subject, frame.reply, *queues) or "" in queues:
                raise FrameError("message has an invalid subject or queue name")
        case InterestChange(queue=queue, subject=subject):
            if has_whitespace(queue, subject) or not is_well_formed(subject):
                raise FrameError(f"invalid interest in {subject[:80]!r}, queue {queue[:80]!r}")
        case Hello():
            _validate_hello(frame)
        case StreamsReply(usage=usage) if usage:
            _validate_counts(*usage.values())
        case CopyRequest():
            _validate_counts(frame.origin.start_seq, frame.after, frame.ahead)
        case CopyReply():
            _validate_slice(frame.slice)
        case _:
            pass


def _validate_hello(hello: Hello) -> None:
    if hello.disk not in DISK_LEVELS:
        raise FrameError(f"invalid disk level {hello.disk!r}"[:200])
    if hello.cluster_id and not hello.cluster_id.isalnum():
        raise FrameError(f"invalid cluster ID {hello.cluster_id!r}"[:200])
    if not hello.name or has_whitespace(hello.name):
        raise FrameError(f"invalid server name {hello.name!r}"[:200])


def _validate_slice(chunk: OriginBatch) -> None:
    _validate_counts(chunk.after, chunk.ahead, chunk.last_seq, chunk.lag)
    previous_seq = 0
    for message in chunk.messages:
        if not previous_seq < message.seq <= _MAX_COUNTER or message.time < 0:
            raise FrameError("copied message has an invalid sequence or time")
        subject_bytes = len(message.subject.encode("utf-8", "surrogateescape"))
        if not 0 < subject_bytes <= limits.MAX_SUBJECT_BYTES:
            raise FrameError("copied message has an invalid subject length")
        previous_seq = message.seq


def _validate_counts(*counts: int) -> None:
    if not all(0 <= count <= _MAX_COUNTER for count in counts):
        raise FrameError("sequence or count is out of range")
