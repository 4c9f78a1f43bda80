"""Direct gets: reads that return stored messages as NATS messages instead of JSON (ADR-31).

A reply has the message's own headers, followed by its stream, subject, sequence and timestamp. In a
batch, each message carries the number remaining, and status 204 marks the end. Errors are status
lines too. A large batch is generated over several event-loop iterations, and skips messages that
are removed in the meantime.

A stream that allows direct gets serves them itself. If it is unavailable, its first mirror with
`mirror_direct` does. The leader confirms its leadership before it replies (`find_read_stream`),
unless the bucket allows reads from any replica (`node/streams/follower_reads.py`).
"""

from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from kvcore import limits
from kvcore.jetstream.actions import Action, Reply, ReplyBatch
from kvcore.jetstream.api.cluster_info import ClusterView
from kvcore.jetstream.api.error_boundary import ErrorBoundary
from kvcore.jetstream.api.request import Catalog
from kvcore.jetstream.errors import BAD_REQUEST, ConfigError
from kvcore.jetstream.go_format import rfc3339
from kvcore.jetstream.request_limits import read_request
from kvcore.jetstream.stream.config import StreamConfig
from kvcore.jetstream.stream.records import StoredMessage
from kvcore.jetstream.stream.stream import Stream
from kvcore.jetstream.validation import Int64, StrictStruct, validate
from kvcore.limits import Nanos
from kvcore.nats.subject import has_wildcard
from kvcore.structs import Uint64


class GetRequest(StrictStruct):
    """The body of a get request. 0, "" and None mean that a field is not set."""

    seq: Uint64 = 0
    last_by_subj: str = ""
    next_by_subj: str = ""
    multi_last: tuple[str, ...] = ()
    batch: Int64 = 0
    max_bytes: Int64 = 0
    start_time: Nanos | None = None
    up_to_seq: Uint64 = 0
    up_to_time: Nanos | None = None
    no_hdr: bool = False

    @property
    def is_empty(self) -> bool:
        """Whether the request selects no sequence, subject or start time."""
        selector = self.seq or self.last_by_subj or self.next_by_subj or self.multi_last
        return not selector and self.start_time is None

    @property
    def is_contradictory(self) -> bool:
        """Whether the request combines mutually exclusive selectors."""
        starts = (self.seq > 0) + bool(self.last_by_subj) + (self.start_time is not None)
        return starts > 1 or bool(self.last_by_subj and self.next_by_subj)


def parse(payload: bytes, *, strict: bool = False) -> GetRequest:
    """Parse a get request, or raise `ConfigError`. `strict` rejects unknown fields."""
    fields = {
        name: value
        for name, value in read_request(payload).items()
        if strict or name in GetRequest.__struct_fields__
    }
    return validate(fields, GetRequest, times=("start_time", "up_to_time"))


def direct_get(stream: Stream, reply: str, payload: bytes) -> Reply | ReplyBatch:
    """Handle `$JS.API.DIRECT.GET.<stream>`."""
    if not payload:
        return _build_status(reply, "408 Empty Request")
    try:
        request = parse(payload)
    except ConfigError as rejection:
        return _build_rejection(reply, rejection)

    if request.is_empty:
        return _build_status(reply, "408 Empty Request")
    contradictory = (
        request.is_contradictory
        or bool(request.last_by_subj and (request.batch > 0 or request.multi_last))
        or bool(request.next_by_subj and request.multi_last)
        or bool(request.up_to_seq and request.up_to_time is not None)
        or sum(map(has_wildcard, request.multi_last)) > limits.MAX_PATTERNS
    )
    if contradictory:
        return _build_status(reply, "408 Bad Request")

    if request.multi_last:
        return ReplyBatch(_read_multi_last(stream, reply, request), reply, len(payload))
    if request.batch:
        return ReplyBatch(_read_batch(stream, reply, request), reply, len(payload))
    message = find(stream, request)
    if message is None:
        return _build_status(reply, "404 Message Not Found")
    return _build_reply(stream.config.name, reply, message, no_header=request.no_hdr)


def direct_get_last(stream: Stream, reply: str, subject: str, payload: bytes) -> Reply:
    """Handle `$JS.API.DIRECT.GET.<stream>.<subject>`: reply with the subject's last message."""
    no_header = False
    if payload:
        try:
            request = parse(payload)
        except ConfigError as rejection:
            return _build_rejection(reply, rejection)
        if not request.is_empty or request.batch or request.up_to_seq or request.up_to_time:
            return _build_status(reply, "408 Bad Request")
        no_header = request.no_hdr

    message = stream.last_message(subject)
    if message is None:
        return _build_status(reply, "404 Message Not Found")
    return _build_reply(stream.config.name, reply, message, no_header=no_header)


def find(stream: Stream, request: GetRequest) -> StoredMessage | None:
    """Return the message selected by a non-batch get request, or None."""
    if request.last_by_subj:
        return stream.last_message(request.last_by_subj)
    seq = request.seq
    if request.start_time is not None:
        seq = stream.messages.seq_at_time(request.start_time)
    if request.next_by_subj:
        seq = stream.messages.next_seq((request.next_by_subj,), seq)
    return stream.messages.get(seq) if seq else None


def _read_batch(stream: Stream, reply: str, request: GetRequest) -> Iterator[Reply | None]:
    """Yield the replies to a batch get. Searching lazily keeps queued requests small."""
    filters = (request.next_by_subj,) if request.next_by_subj else ()
    seq = request.seq
    if request.start_time is not None:
        seq = stream.messages.seq_at_time(request.start_time)
    seqs: list[int] = []
    for chunk in stream.messages.walk(filters, seq):
        if seqs:
            yield None
        seqs += chunk
    if request.batch < 0:
        yield Reply(reply, b"", _encode_end_of_batch(len(seqs), 0))
    elif not seqs:
        yield _build_status(reply, "404 Message Not Found")
    else:
        yield from _generate_replies(stream, reply, request, seqs, None)


def _read_multi_last(stream: Stream, reply: str, request: GetRequest) -> Iterator[Reply | None]:
    """Yield the last message of each matching subject, as of the end of the subject search."""
    messages, filters, initial_last_seq = stream.messages, request.multi_last, stream.last_seq
    names: dict[str, None] = {}
    for index, chunk in enumerate(messages.walk_matching(filters)):
        if index:
            yield None
        names.update(dict.fromkeys(chunk))
    for seq in messages.sequences(filters, initial_last_seq + 1):
        names[messages.subject_of(seq) or ""] = None
    up_to = request.up_to_seq or stream.last_seq
    if request.up_to_time is not None:
        # Exclude the first message at or after that time.
        up_to = messages.seq_at_time(request.up_to_time) - 1
    seqs: list[int] = []
    if stream.first_seq <= up_to <= stream.last_seq:
        newest = filter(None, (messages.last_until(name, up_to) for name in names))
        seqs = sorted(islice(newest, limits.MAX_BATCH_GET_MESSAGES + 1))
    if not seqs:
        yield _build_status(reply, "404 No Results")
    elif len(seqs) > limits.MAX_BATCH_GET_MESSAGES:
        yield _build_status(reply, "413 Too Many Results")
    else:
        seqs = [seq for seq in seqs if seq >= request.seq]
        yield from _generate_replies(stream, reply, request, seqs, up_to)


def _generate_replies(
    stream: Stream, reply: str, request: GetRequest, seqs: list[int], up_to: int | None
) -> Iterator[Reply]:
    """Yield a batch's messages and its end-of-batch status. `up_to` is set for `multi_last`."""
    name, initial_last_seq = stream.config.name, stream.last_seq
    no_header = request.no_hdr and up_to is None
    progress = _Progress(len(seqs), 0)
    byte_budget = request.max_bytes or limits.MAX_PENDING_OUTPUT_BYTES
    for seq in seqs[: request.batch] if request.batch else seqs:
        message = stream.messages.get(seq)
        if message is None:
            continue
        after = progress if no_header else progress._replace(pending=progress.pending - 1)
        yield _build_reply(name, reply, message, no_header=no_header, progress=after)
        progress = after._replace(last=seq)
        byte_budget -= len(message.subject) + len(message.header or b"") + len(message.payload)
        if byte_budget <= 0:
            break
    if up_to is not None:
        end = _encode_end_of_batch(progress.pending, progress.last).removesuffix(b"\r\n")
        yield Reply(reply, b"", b"%bNats-UpTo-Sequence: %d\r\n\r\n" % (end, up_to))
        return
    if stream.last_seq > initial_last_seq:
        filters = (request.next_by_subj,) if request.next_by_subj else ()
        progress = progress._replace(
            pending=len(stream.messages.sequences(filters, progress.last + 1))
        )
    yield Reply(reply, b"", _encode_end_of_batch(progress.pending, progress.last))


class _Progress(NamedTuple):
    """A batch's progress: the number of messages remaining and the last sequence sent."""

    pending: int
    last: int


def _build_status(reply: str, status: str) -> Reply:
    return Reply(reply, b"", f"NATS/1.0 {status}\r\n\r\n".encode())


def _build_rejection(reply: str, rejection: ConfigError) -> Reply:
    is_over_limit = rejection.error.err_code == BAD_REQUEST.err_code
    text = f"Bad Request - {rejection}" if is_over_limit else "Malformed Request"
    return _build_status(reply, f"408 {text}")


def _build_internal_error(reply: str) -> Reply:
    return _build_status(reply, "500 Internal Server Error")


def _encode_end_of_batch(pending: int, last: int) -> bytes:
    return b"NATS/1.0 204 EOB\r\nNats-Num-Pending: %d\r\nNats-Last-Sequence: %d\r\n\r\n" % (
        pending,
        last,
    )


def _build_reply(
    name: str,
    reply: str,
    message: StoredMessage,
    *,
    no_header: bool = False,
    progress: _Progress | None = None,
) -> Reply:
    """Build a direct get reply: the stored message, with metadata headers appended."""
    if no_header:
        return Reply(reply, message.payload)
    stored_header = message.header
    block = stored_header.removesuffix(b"\r\n") if stored_header else b"NATS/1.0\r\n"
    metadata = (
        f"Nats-Stream: {name}\r\nNats-Subject: {message.subject}\r\n"
        f"Nats-Sequence: {message.seq}\r\nNats-Time-Stamp: {rfc3339(message.time)}\r\n"
    )
    if progress is not None:
        metadata += (
            f"Nats-Num-Pending: {progress.pending}\r\nNats-Last-Sequence: {progress.last}\r\n"
        )
    return Reply(
        reply, message.payload, block + f"{metadata}\r\n".encode("utf-8", "surrogateescape")
    )


_DIRECT_GET_PREFIX = "$JS.API.DIRECT.GET."
_MSG_GET_PREFIX = "$JS.API.STREAM.MSG.GET."


def is_direct(subject: str) -> bool:
    """Return whether the subject is a direct get request."""
    return subject.startswith(_DIRECT_GET_PREFIX)


def _is_direct_mirror_of(origin: str, config: StreamConfig) -> bool:
    return config.mirror_direct and (config.mirror or {}).get("name") == origin


class DirectGets:
    """The direct get handler for the streams on one server."""

    def __init__(self, catalog: Catalog, boundary: ErrorBoundary) -> None:
        self._boundary = boundary
        self._catalog = catalog

    def subscriptions(self, stream: Stream) -> list[str]:
        """Return a stream's direct get subjects. A configuration update can change them."""
        direct = f"{_DIRECT_GET_PREFIX}{stream.config.name}"
        return [direct, f"{direct}.>"] if stream.config.allow_direct else []

    def origin_subscriptions(self, stream: Stream) -> list[str]:
        """Return the origin's direct get subjects, which a mirror serves as a fallback."""
        config = stream.config
        if config.mirror is None or not config.mirror_direct:
            return []
        direct = f"{_DIRECT_GET_PREFIX}{config.mirror['name']}"
        return [direct, f"{direct}.>"]

    def is_serving_for_origin(self, name: str) -> bool:
        """Return whether the named mirror currently serves direct gets for its origin."""
        stream = self._catalog.stream(name)
        if stream is None or stream.config.mirror is None:
            return False
        return self._find_responder(str(stream.config.mirror["name"])) is stream

    def _find_responder(self, name: str) -> Stream | None:
        """Return the local stream that serves direct gets for `name`: itself or a mirror."""
        catalog = self._catalog
        stream = catalog.stream(name)
        if stream is not None and stream.config.allow_direct:
            return stream
        if catalog.cluster is not None:
            return self._find_fallback_mirror(name, catalog.cluster)
        for other in sorted(catalog.names()):
            mirror = catalog.stream(other)
            if mirror is not None and _is_direct_mirror_of(name, mirror.config):
                return mirror
        return None

    def _find_fallback_mirror(self, name: str, cluster: ClusterView) -> Stream | None:
        """Return the local mirror that serves direct gets for a stream not led here.

        Returns:
            None if the stream's own leader, or a mirror on another server, serves them.
        """
        assignments = cluster.streams()
        if (
            name in assignments
            and assignments[name].config.allow_direct
            and cluster.leader_of(name)
        ):
            return None
        for other in sorted(assignments):
            if _is_direct_mirror_of(name, assignments[other].config) and cluster.leader_of(other):
                return self._catalog.stream(other)
        return None

    def find_read_stream(self, subject: str) -> Stream | None:
        """Return the stream that a get request reads, or None for other requests.

        To avoid a stale read, that stream's leader must confirm its leadership before it replies.
        """
        if subject.startswith(_DIRECT_GET_PREFIX):
            return self._find_responder(subject.removeprefix(_DIRECT_GET_PREFIX).partition(".")[0])
        if subject.startswith(_MSG_GET_PREFIX):
            return self._catalog.stream(subject.removeprefix(_MSG_GET_PREFIX))
        return None

    def answer(self, stream: Stream, subject: str, reply: str, payload: bytes) -> list[Action]:
        """Serve a direct get from the given replica, whether leader or follower."""
        if not reply:
            return []
        key = subject.removeprefix(_DIRECT_GET_PREFIX).partition(".")[2]
        with self._boundary:
            if key:
                return [direct_get_last(stream, reply, key, payload)]
            action = direct_get(stream, reply, payload)
            if isinstance(action, Reply):
                return [action]
            parts = self._boundary.guard(action.parts, partial(_build_internal_error, reply))
            return [replace(action, parts=parts)]
        # Reached only if the error boundary reported and suppressed an exception.
        return [_build_internal_error(reply)]

    def handle(self, subject: str, reply: str, payload: bytes) -> list[Action]:
        """Serve a direct get from a stream that this server leads."""
        stream = self._find_responder(subject.removeprefix(_DIRECT_GET_PREFIX).partition(".")[0])
        return [] if stream is None else self.answer(stream, subject, reply, payload)
