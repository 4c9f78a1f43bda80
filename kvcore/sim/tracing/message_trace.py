"""A simulation's trace, including the messages between servers.

Most messages in a cluster are heartbeats, thousands per minute. To keep them cheap, the trace
stores two small tuples per chunk: one when it is sent, and one when it arrives or is lost. Chunks
are decoded only when the trace is read:

    peer-send                 one record for each message in the chunk, with its group, its kind
                              (`rpc`) and its fields
    peer-receive, peer-lost   one record for the chunk

All records of a chunk have the same `id`.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from heapq import merge
from itertools import islice
from typing import Protocol, TypeAlias, assert_never

from msgspec.structs import replace

from kvcore import limits
from kvcore.limits import Nanos
from kvcore.node.consensus.entry_text import describe_entry, split_camel_case
from kvcore.node.routing.protocol import (
    Frame,
    FrameError,
    FrameReader,
    GroupMessage,
    HeartbeatReply,
    Hello,
    IdleHeartbeats,
    InterestChange,
    LatencyProbe,
    RoutedMessage,
)
from kvcore.raft.codec import decode_message
from kvcore.raft.entry import CodecError, Entry
from kvcore.raft.messages import (
    AppendEntries,
    AppendReply,
    InstallSnapshot,
    Message,
    RequestVote,
    SnapshotReply,
    TimeoutNow,
    VoteReply,
)
from kvcore.sim.tracing.fault_text import FAULT_KINDS
from kvcore.sim.tracing.traced_replica import STATE_CHANGES
from kvcore.trace import Field, Trace

_MAX_DESCRIBED_ENTRIES = 32
_NEVER: Nanos = 2**63
_HISTORY_KINDS = STATE_CHANGES | FAULT_KINDS | {"vote", "sync"}

# Time, server, kind, peer, chunk number, data. The garbage collector does not track a tuple of
# these types.
_PeerChunk: TypeAlias = tuple[Nanos, str, str, str, int, bytes]


class TraceClock(Protocol):
    """The source of timestamps for trace records."""

    @property
    def now(self) -> Nanos:
        """The virtual time in nanoseconds since the Unix epoch."""


class TraceRecords:
    """A ring buffer of the latest trace records, which also observes the peer links."""

    def __init__(self, clock: TraceClock, get_group_name: Callable[[int], str]) -> None:
        self._clock = clock
        self._get_group_name = get_group_name
        self._records: deque[Trace | _PeerChunk] = deque(maxlen=limits.MAX_TRACE_RECORDS)
        # Kept separately, so that heartbeats don't push the replicas' history out of the trace.
        self.state_changes: deque[Trace] = deque(maxlen=limits.MAX_TRACE_RECORDS)
        # For the player: details, and everything else that it needs to compute the state. Each
        # record is paired with the number of trace records before it.
        self._history: deque[tuple[int, Trace]] = deque(maxlen=limits.MAX_HISTORY_RECORDS)
        self._count = self._history_count = 0  # including evicted records
        self._end: tuple[int, int] | None = None
        self.ended_at: Nanos = _NEVER  # see `mark_end`
        self.has_drift = False  # whether any server's clock has drifted
        self.on_event: Callable[[Trace], None] | None = None  # for state changes and faults
        self.watchers: list[Callable[[Trace], None]] = []  # for those and the details

    def append(self, record: Trace) -> None:
        """Add a record, timestamped in simulation time even if its server's clock drifts."""
        if self.has_drift:
            record = replace(record, time=self._clock.now)
        if record.kind in _HISTORY_KINDS:
            self.append_detail(record)
            if self.on_event is not None:
                self.on_event(record)
        self._store(record)
        if record.kind in STATE_CHANGES:
            self.state_changes.append(record)

    def append_detail(self, record: Trace) -> None:
        """Add a record that only `history` and `newer_than` yield; see `DetailedSink`."""
        if self.has_drift:
            record = replace(record, time=self._clock.now)
        self._history.append((self._count, record))
        self._history_count += 1
        for watch in self.watchers:
            watch(record)

    def _store(self, record: Trace | _PeerChunk) -> None:
        self._records.append(record)
        self._count += 1

    def sent(self, sender: str, to: str, number: int, data: bytes) -> None:
        """Record that a server sent a chunk of bytes to a peer."""
        self._store((self._clock.now, sender, "peer-send", to, number, data))

    def arrived(self, sender: str, to: str, number: int, _data: bytes) -> None:
        """Record that a chunk of bytes arrived at a peer."""
        self._store((self._clock.now, to, "peer-receive", sender, number, b""))

    def lost(self, sender: str, to: str, number: int, _data: bytes) -> None:
        """Record that a chunk of bytes was lost on its way to a peer."""
        self._store((self._clock.now, sender, "peer-lost", to, number, b""))

    def __iter__(self) -> Iterator[Trace]:
        for record in self._records:
            if isinstance(record, Trace):
                yield record
            else:
                yield from self._decode(record)

    def without_messages(self) -> Iterator[Trace]:
        """Return all records except peer messages, which are expensive to decode."""
        return (record for record in self._records if isinstance(record, Trace))

    def history(self) -> Iterator[Trace]:
        """Return the state changes and details, which heartbeats don't evict."""
        return (record for _, record in self._history)

    def newer_than(self, mark: tuple[int, int], *, beats_since: Nanos = 0) -> Iterator[Trace]:
        """Yield the records and details after `mark`: (0, 0), or an earlier value of `newest`.

        For speed, this skips server status frames, and heartbeats sent before `beats_since`.
        """
        end, count, details = self.newest, self._count, self._history_count
        newer = list(islice(reversed(self._records), count - end[0], count - mark[0]))
        history = list(islice(reversed(self._history), details - end[1], details - mark[1]))
        others = (
            (position, record)
            for position, record in enumerate(reversed(newer), end[0] - len(newer))
            if not (isinstance(record, Trace) and record.kind in _HISTORY_KINDS)
        )
        for _, record in merge(reversed(history), others, key=lambda pair: pair[0]):
            if isinstance(record, Trace):
                yield record
                continue
            if not record[5] or _has_traffic(record[5], with_heartbeats=record[0] >= beats_since):
                yield from self._decode(record)

    @property
    def newest(self) -> tuple[int, int]:
        """An opaque marker of the current end of the trace, for `newer_than`."""
        return self._end or (self._count, self._history_count)

    def mark_end(self) -> None:
        """End the run for `newer_than`, which omits the teardown that follows."""
        self._end, self.ended_at = self.newest, self._clock.now

    def start_of(self, count: int) -> Nanos:
        """Return the start time of the last `count` records, or 0 if that is the whole trace."""
        if len(self._records) <= count:
            return 0
        record = self._records[len(self._records) - count]
        return record.time if isinstance(record, Trace) else record[0]

    def __len__(self) -> int:
        """Return the number of stored records, counting each undecoded chunk as one."""
        return len(self._records)

    @property
    def first(self) -> Nanos:
        """The time of the oldest record."""
        record = self._records[0]
        return record.time if isinstance(record, Trace) else record[0]

    def _decode(self, chunk: _PeerChunk) -> Iterator[Trace]:
        time, server, kind, peer, number, data = chunk
        if kind != "peer-send":
            end = "from" if kind == "peer-receive" else "to"
            yield Trace(time, server, kind, {end: peer, "id": number})
            return
        chunk_fields: dict[str, Field] = {"to": peer, "id": number}
        is_decoded = False
        try:
            for frame in FrameReader().feed(data):
                is_decoded = True
                for fields in self._describe_frame(frame):
                    yield Trace(time, server, kind, chunk_fields | fields)
        except (FrameError, CodecError) as error:
            is_decoded = True
            yield Trace(time, server, kind, chunk_fields | {"decode_error": str(error)})
        if not is_decoded:
            yield Trace(time, server, kind, chunk_fields)

    def _describe_frame(self, frame: Frame) -> Iterator[dict[str, Field]]:
        """Yield the trace fields of each message in a frame, splitting batched heartbeats."""

        def group_field(gid: int) -> dict[str, Field]:
            return {"group": self._get_group_name(gid)}

        match frame:
            case GroupMessage(gid, data):
                yield group_field(gid) | describe_message(decode_message(data))
            case IdleHeartbeats(idle_heartbeats):
                for gid, beat in idle_heartbeats:
                    yield group_field(gid) | describe_message(beat.to_append_entries("-"))
            case HeartbeatReply(acks):
                for gid, term, last in acks:
                    reply = AppendReply("-", term, is_success=True, index=last)
                    yield group_field(gid) | describe_message(reply)
            case RoutedMessage():
                yield {"frame": "message", "subject": frame.subject, "bytes": len(frame.payload)}
            case InterestChange():
                change = "interest" if frame.is_added else "no interest"
                yield {"frame": change, "subject": frame.subject, "queue": frame.queue}
            case LatencyProbe():
                pass  # it only accompanies other frames, and would clutter every diagram
            case Hello():
                yield {"frame": "hello"}
            case _:
                yield {"frame": "note", "text": split_camel_case(type(frame).__name__)}


def _has_traffic(chunk: bytes, *, with_heartbeats: bool) -> bool:
    """Return whether a chunk holds a client message, a Raft message or an invalid frame."""
    heartbeats = (IdleHeartbeats, HeartbeatReply) if with_heartbeats else ()
    frame_types = (GroupMessage, RoutedMessage, *heartbeats)
    try:
        return any(isinstance(frame, frame_types) for frame in FrameReader().feed(chunk))
    except FrameError:
        return True


def describe_message(message: Message) -> dict[str, Field]:
    """Return a Raft message's type and the fields that diagrams display."""
    fields: dict[str, Field] = {"rpc": type(message).__name__, "term": message.term}
    match message:
        case RequestVote():
            return fields | {
                "last_index": message.last_index,
                "last_term": message.last_term,
                "pre": message.is_pre,
            }
        case VoteReply():
            return fields | {"ok": message.is_granted, "pre": message.is_pre}
        case AppendEntries():
            first = message.previous_index + 1
            last = message.previous_index + len(message.entries)
            fields |= {"first": first, "last": last, "commit": message.commit}
            fields |= {"round": message.round} if message.round else {}
            return (
                fields | {"texts": describe_entries(message.entries)} if message.entries else fields
            )
        case AppendReply():
            fields |= {"ok": message.is_success, "index": message.index}
            return fields | {"round": message.round} if message.round else fields
        case InstallSnapshot():
            return fields | {
                "index": message.last_index,
                "offset": message.offset,
                "done": message.is_done,
            }
        case SnapshotReply():
            return fields | {"index": message.last_index, "offset": message.offset}
        case TimeoutNow():
            return fields
        case _:
            assert_never(message)


def describe_entries(entries: Sequence[Entry]) -> str:
    """Return one line for each of the first 32 entries, with its term and description."""
    return "\n".join(
        f"{entry.term} {describe_entry(entry)}" for entry in entries[:_MAX_DESCRIBED_ENTRIES]
    )
