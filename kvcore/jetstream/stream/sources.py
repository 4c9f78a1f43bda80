"""Mirrors and sources: copy messages from other streams, called origins.

A mirror preserves the origin's sequences, subjects and timestamps. A stream with sources merges the
copied messages with its own, so it assigns new sequences and records the origin in a header:

    Nats-Stream-Source: origin 7 a.> x.> a.k 1f3c08aa
                        name, sequence, filters, targets, original subject, incarnation

Multiple filters or targets are separated by form feeds. A mirror's position is its own last
sequence. Each source has a position record:

    S o key  sequence u64 | the origin's incarnation

The key is a digest of name, filters and targets, so a modified source starts over, while one that
is removed and added again resumes. The incarnation changes when the origin is deleted and
recreated, or when a memory stream restarts empty.

The leader reads the origin one `OriginBatch` at a time and proposes the messages to its own log.
Before a proposal is applied, the mirror may be promoted, a limit may reject an earlier copy, or
another leader may propose the same message. Each `Copy` therefore names its predecessor's sequence
and is applied only at that position, which prevents both duplicates and silent gaps.
"""

from collections.abc import Iterable
from hashlib import sha256
from typing import cast

from kvcore.jetstream.commands import Copy
from kvcore.jetstream.go_format import parse_rfc3339
from kvcore.jetstream.stream.config import JsonObject, StreamConfig
from kvcore.jetstream.stream.messages import Messages
from kvcore.jetstream.stream.records import StoredMessage, decode_stamped, encode_stamped
from kvcore.jetstream.stream.subject_transform import Transform
from kvcore.limits import (
    MAX_COPIES_PER_ITERATION,
    MAX_COPIES_PER_ITERATION_BYTES,
    MAX_COPY_SCAN_SEQUENCES,
    MAX_SEQUENCE,
    MAX_SOURCE_LABEL_BYTES,
    MAX_TIME_NS,
    Nanos,
)
from kvcore.nats import headers
from kvcore.nats.subject import compile_matcher
from kvcore.storage import keys
from kvcore.storage.overlay import Records
from kvcore.structs import FrozenStruct

SOURCE_HEADER = "Nats-Stream-Source"
_CONDITION_HEADERS = (  # already checked by the origin, and meaningless in the copy
    "Nats-Expected-Stream",
    "Nats-Expected-Last-Sequence",
    "Nats-Expected-Last-Subject-Sequence",
    "Nats-Expected-Last-Subject-Sequence-Subject",
    "Nats-Expected-Last-Msg-Id",
    "Nats-Batch-Id",
    "Nats-Batch-Sequence",
    "Nats-Batch-Commit",
)


class Origin(FrozenStruct):
    """An upstream stream that a mirror or source copies from.

    `key` is "" for a mirror. Empty `filters` match all subjects. An empty target keeps the subject.
    """

    name: str
    key: str
    filters: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()
    start_seq: int = 0
    start_time: Nanos | None = None

    def parse_transforms(self) -> tuple[Transform, ...]:
        """Return the transforms of the filters that have a target."""
        pairs = zip(self.filters, self.targets, strict=False)
        return tuple(filter(None, (Transform.parse(*pair) for pair in pairs)))

    def header(self, block: bytes | None, seq: int, original: str, incarnation: str) -> bytes:
        """Build the header block for the local copy of an origin's message."""
        if block is not None and b"\r\nNats-" in block:
            block = headers.without(block, _CONDITION_HEADERS)
        if not self.key:
            return block or b""

        if block is not None and headers.find(block, SOURCE_HEADER.encode()) is not None:
            block = headers.without(block, (SOURCE_HEADER,))
        filters = "\f".join(self.filters) or ">"
        targets = "\f".join(target or ">" for target in self.targets) or ">"
        label = f"{filters} {targets}"
        if len(label.encode("utf-8", "surrogateescape")) > MAX_SOURCE_LABEL_BYTES:
            label = "> >"  # every copy would store it, and only people read it
        value = f"{self.name} {seq} {label} {original} {incarnation}"
        return headers.with_header(block, SOURCE_HEADER, value)


def origins_of(config: StreamConfig) -> tuple[Origin, ...]:
    """Return the upstream streams named by the `mirror` or `sources` setting."""
    if config.mirror is not None:
        return (_parse_origin(config.mirror, is_mirror=True),)
    return tuple(_parse_origin(source, is_mirror=False) for source in config.sources)


def _parse_origin(document: JsonObject, *, is_mirror: bool) -> Origin:
    name = str(document.get("name", ""))
    pairs = cast("list[dict[str, str]]", document.get("subject_transforms") or [])
    filters = tuple(pair.get("src") or ">" for pair in pairs)
    targets = tuple(pair.get("dest") or "" for pair in pairs)
    if not pairs and document.get("filter_subject"):
        filters = (str(document["filter_subject"]),)

    key = "" if is_mirror else digest(name, *filters, "", *targets)
    start = document.get("opt_start_time")
    start_time = parse_rfc3339(str(start)) if start else None
    if start_time is not None:  # RFC 3339 covers more years than the 64 bits in a peer frame
        start_time = min(max(start_time, 0), MAX_TIME_NS)
    return Origin(
        name, key, filters, targets,
        min(cast("int", document.get("opt_start_seq") or 0), MAX_SEQUENCE),
        start_time,
    )  # fmt: skip


def digest(*parts: object) -> str:
    """Hash the arguments to 16 hexadecimal digits."""
    text = "\n".join(map(str, parts))
    return sha256(text.encode("utf-8", "surrogatepass")).hexdigest()[:16]


class SourcePositions:
    """The last sequence copied from each of a stream's sources, including removed ones."""

    __slots__ = ("_by_key", "_prefix", "_records")

    def __init__(self, gid: int, records: Records) -> None:
        self._records = records
        self._prefix = keys.state(gid) + b"o"
        self._by_key: dict[str, tuple[str, int]] = {}

    def restore(self) -> None:
        """Load the source positions from storage."""
        end = self._prefix[:-1] + b"p"
        for key, record in self._records.scan(self._prefix, end):
            seq, incarnation = decode_stamped(record)
            self._by_key[key[len(self._prefix) :].decode()] = (incarnation.decode(), seq)

    def get(self, key: str, incarnation: str) -> int:
        """Return the last sequence copied from this incarnation of a source, or 0."""
        stored_incarnation, seq = self._by_key.get(key, ("", 0))
        return seq if stored_incarnation == incarnation else 0

    def last(self, key: str) -> tuple[str, int]:
        """Return the incarnation and sequence last copied from a source, or ("", 0)."""
        return self._by_key.get(key, ("", 0))

    def set(self, key: str, incarnation: str, seq: int) -> None:
        """Record the last sequence copied from a source."""
        self._by_key[key] = (incarnation, seq)
        self._records.put(self._prefix + key.encode(), encode_stamped(seq, incarnation.encode()))


class OriginBatch(FrozenStruct):
    """A batch of an origin stream's messages that follow sequence `after`.

    `ahead` is the next sequence to scan. `lag` estimates the matching messages from there onward.
    """

    incarnation: str
    after: int
    ahead: int
    last_seq: int
    lag: int
    messages: tuple[StoredMessage, ...]

    @property
    def is_empty(self) -> bool:
        """Whether the batch has no messages and the origin has none left to scan."""
        return not self.messages and self.ahead > self.last_seq

    def lag_at(self, position: int) -> int:
        """Return the number of messages left to copy after origin sequence `position`."""
        return self.lag + sum(message.seq > position for message in self.messages)


def read_origin_batch(  # noqa: PLR0917 - shared by local and remote origins
    messages: Messages,
    filters: tuple[str, ...],
    incarnation: str,
    after: int,
    ahead: int,
    most: int = MAX_COPIES_PER_ITERATION,
) -> OriginBatch:
    """Read the next batch of matching messages from an origin, starting at sequence `ahead`.

    `incarnation` and `after`, the last sequence copied, only label the batch.
    """
    matches_filters = compile_matcher(filters)
    start = max(ahead, messages.first_seq)
    batch: list[StoredMessage] = []
    size = 0
    for seq in range(start, min(start + MAX_COPY_SCAN_SEQUENCES, messages.last_seq + 1)):
        subject = messages.subject_of(seq)
        if subject is not None and matches_filters(subject):
            message = messages.get(seq)
            assert message is not None
            size += len(subject) + len(message.payload) + len(message.header or b"")
            # Take the first message even if it is over the limit, or copying would stall on it.
            if batch and size > MAX_COPIES_PER_ITERATION_BYTES:
                break
            batch.append(message)
        ahead = seq + 1
        if len(batch) >= most:
            break

    if ahead <= messages.last_seq:  # skip a gap, which may be too large to scan
        ahead = messages.next_seq((), ahead) or messages.last_seq + 1

    # The sequence range overestimates the lag if it has gaps or messages that don't match. An exact
    # count needs a search, so it is limited to small streams.
    lag = max(messages.last_seq + 1 - max(ahead, messages.first_seq), 0)
    if lag and len(messages) <= MAX_COPY_SCAN_SEQUENCES:
        lag = len(messages.sequences(filters, ahead))
    lag = min(lag, len(messages))
    return OriginBatch(incarnation, after, ahead, messages.last_seq, lag, tuple(batch))


def find_start_seq(origin: Origin, messages: Messages) -> int:
    """Return the origin sequence at which a new mirror or source starts."""
    if origin.start_seq:
        return origin.start_seq
    return 1 if origin.start_time is None else messages.seq_at_time(origin.start_time)


def build_copy_command(
    origin: Origin,
    transforms: Iterable[Transform],
    message: StoredMessage,
    *,
    after: int,
    incarnation: str,
    now: Nanos,
) -> Copy:
    """Build the command that stores an origin's message in the local stream."""
    results = (transform.apply(message.subject) for transform in transforms)
    return Copy(
        origin.key, incarnation, after, message.seq, next(filter(None, results), message.subject),
        origin.header(message.header, message.seq, message.subject, incarnation),
        message.payload, message.time, now,
    )  # fmt: skip
