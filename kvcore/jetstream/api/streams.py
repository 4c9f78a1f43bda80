"""API handlers for `$JS.API.INFO` and `$JS.API.STREAM.…`.

Reads are served from applied state. Changes become Raft proposals, although malformed requests are
rejected immediately. In a cluster, the meta leader gathers stream state from the stream leaders.

STREAM.INFO can list a stream's subjects with their message counts. Encoding 100,000 subjects would
block the event loop for about 100 ms, so the list is encoded over several iterations
(`encode_subject_page`). The counts are therefore not a consistent snapshot.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from itertools import accumulate

from kvcore import limits
from kvcore.jetstream.actions import Action, Gather, ProposeMeta, ProposeStream, Reply, ReplyBatch
from kvcore.jetstream.api import direct_get, responses
from kvcore.jetstream.api.request import (
    Call,
    Context,
    Fields,
    FilteredPageRequest,
    PageRequest,
    is_empty,
    require_empty,
)
from kvcore.jetstream.commands import (
    CreateStream,
    DeleteMessage,
    DeleteStream,
    Purge,
    UpdateStream,
)
from kvcore.jetstream.documents import write
from kvcore.jetstream.errors import (
    BAD_REQUEST,
    NO_BUCKET_RESTORE,
    NO_BUCKET_SNAPSHOT,
    NO_MESSAGE_FOUND,
    NO_RESTORE,
    NO_SNAPSHOT,
    STREAM_MISMATCH,
    ConfigError,
    invalid_config,
)
from kvcore.jetstream.request_limits import read_request
from kvcore.jetstream.stream.config import from_json
from kvcore.jetstream.stream.config_rules import NAME_RULE, require_engine
from kvcore.jetstream.stream.source_rules import check_source_count
from kvcore.jetstream.stream.stream import Stream
from kvcore.jetstream.validation import (
    NonNegativeInt64,
    StrictStruct,
    invalid_field,
    parse_request,
)
from kvcore.limits import Nanos
from kvcore.nats import subject as subjects
from kvcore.nats.subject import compile_matcher


class _InfoRequest(PageRequest):
    subjects_filter: str = ""
    deleted_details: bool = False


class _PurgeRequest(StrictStruct):
    filter: str = ""
    keep: NonNegativeInt64 = 0
    seq: NonNegativeInt64 = 0


class _DeleteMessageRequest(StrictStruct):
    seq: NonNegativeInt64 = 0
    no_erase: bool = False


def account_info(context: Context, call: Call) -> Fields | Action:
    """Handle `$JS.API.INFO`. Like nats-server, ignore the payload."""
    if context.catalog.cluster is not None:
        return Gather(call.response_type, call.reply, (), {})
    return responses.build_account_info(
        context.identity, [responses.sum_usage(context.catalog)], context.total, context.errors
    )


def create(context: Context, call: Call) -> Action:
    """Handle STREAM.CREATE."""
    document = read_request(call.payload)
    _require_name(call, document.get("name"))
    require_engine(context.identity.engines, document)
    check_source_count(from_json(call.payload))
    return ProposeMeta(CreateStream(call.payload, call.reply, call.now))


def reject_backup(_context: Context, call: Call) -> Fields:
    """Reject STREAM.SNAPSHOT and STREAM.RESTORE, and point to `kvcore copy` for a bucket."""
    is_bucket = call.names[0].startswith("KV_")
    if call.response_type == "stream_snapshot":
        raise ConfigError(NO_BUCKET_SNAPSHOT if is_bucket else NO_SNAPSHOT)
    raise ConfigError(NO_BUCKET_RESTORE if is_bucket else NO_RESTORE)


def update(context: Context, call: Call) -> Action:
    """Handle STREAM.UPDATE."""
    name = read_request(call.payload).get("name")
    if not name:
        raise ConfigError(invalid_config(NAME_RULE))
    _require_name(call, name)
    context.require(call.names[0])
    check_source_count(from_json(call.payload))
    return ProposeMeta(UpdateStream(call.payload, call.reply, call.now))


def _require_name(call: Call, name: object) -> None:
    """Raise `ConfigError` unless the body and the subject name the same stream."""
    if name is not None and not isinstance(name, str):
        raise invalid_field("name", "a string")
    if name != call.names[0]:
        raise ConfigError(STREAM_MISMATCH)


def delete(context: Context, call: Call) -> Action:
    """Handle STREAM.DELETE."""
    require_empty(call.payload)
    context.require(call.names[0])
    return ProposeMeta(DeleteStream(call.names[0], call.reply, call.now))


def info(context: Context, call: Call) -> Fields | Action:
    """Handle STREAM.INFO. Like nats-server, ignore a payload that does not look like JSON."""
    body = call.payload if call.payload.lstrip()[:1] in (b"{", b"[") else b""
    request = parse_request(body, _InfoRequest)
    stream, pattern = context.stream(call.names[0]), request.subjects_filter
    offset, is_detailed = max(request.offset, 0), request.deleted_details

    def build_fields(subject_counts: tuple[int, int] = (0, 0)) -> dict[str, object]:
        fields = responses.build_stream_info(
            stream,
            context.identity,
            call.now,
            subjects_filter="" if is_paged else pattern,
            offset=offset,
            deleted_details=is_detailed,
            subject_counts=subject_counts,
        )
        name = call.names[0]
        return {**fields, **context.group(name), **context.catalog.origins(name)}

    is_paged = bool(pattern) and needs_chunking(stream, pattern)
    if not is_paged:
        return build_fields()
    chunks = encode_subject_page(
        stream,
        pattern,
        offset,
        lambda subject_counts: responses.encode_success(
            call.response_type, build_fields(subject_counts)
        ),
    )
    parts = (None if text is None else Reply(call.reply, text) for text in chunks)
    return ReplyBatch(parts, call.reply, len(call.payload))


def names(context: Context, call: Call) -> Fields:
    """Handle STREAM.NAMES, optionally filtered by subject."""
    stream_names, paging = _page_stream_names(context, call, limits.MAX_NAMES_PER_PAGE)
    return {**paging, "streams": stream_names or None}


def list_streams(context: Context, call: Call) -> Fields | Action:
    """Handle STREAM.LIST, optionally filtered by subject."""
    stream_names, paging = _page_stream_names(context, call, limits.MAX_INFOS_PER_PAGE)
    if context.catalog.cluster is not None:
        return Gather(call.response_type, call.reply, tuple(stream_names), paging)
    return {
        **paging,
        "streams": [describe_stream(context, name, call.now) for name in stream_names],
    }


def describe_stream(context: Context, name: str, now: Nanos) -> Fields:
    """Build a stream's STREAM.LIST entry, including its cluster and source details."""
    fields = responses.build_list_entry(context.stream(name), now)
    return {**fields, **context.group(name), **context.catalog.origins(name)}


def _page_stream_names(
    context: Context, call: Call, limit: int
) -> tuple[list[str], dict[str, object]]:
    request = parse_request(call.payload, FilteredPageRequest)
    subject_filter = request.subject
    stream_names = [
        name
        for name, config in sorted(context.configs().items())
        if not subject_filter
        or any(subjects.overlaps(subject, subject_filter) for subject in config.subjects)
    ]
    return responses.paginate(stream_names, request.offset, limit)


def purge(context: Context, call: Call) -> Action:
    """Handle STREAM.PURGE."""
    request = parse_request(call.payload, _PurgeRequest)
    keep, seq = request.keep, request.seq
    if keep and seq:
        raise ConfigError(BAD_REQUEST)
    context.stream(call.names[0])
    command = Purge(request.filter, keep, seq, call.reply, call.now)
    return ProposeStream(call.names[0], command)


def message_delete(context: Context, call: Call) -> Action:
    """Handle STREAM.MSG.DELETE."""
    if is_empty(call.payload):
        raise ConfigError(BAD_REQUEST)
    request = parse_request(call.payload, _DeleteMessageRequest)
    context.stream(call.names[0])
    command = DeleteMessage(request.seq, request.no_erase, call.reply, call.now)
    return ProposeStream(call.names[0], command)


def message_get(context: Context, call: Call) -> Fields:
    """Handle STREAM.MSG.GET, which returns one message as JSON."""
    if not call.payload.strip():
        raise ConfigError(BAD_REQUEST)
    request = direct_get.parse(call.payload, strict=True)
    batched = request.batch > 0 or request.max_bytes > 0 or request.multi_last
    if batched or request.is_empty or request.is_contradictory:
        raise ConfigError(BAD_REQUEST)

    message = direct_get.find(context.stream(call.names[0]), request)
    if message is None:
        raise ConfigError(NO_MESSAGE_FOUND)
    return responses.build_stored_message(message, no_header=request.no_hdr)


_SUBJECT_OVERHEAD_BYTES = 8  # estimated size of a subject's count and JSON punctuation
_SUBJECTS_PLACEHOLDER = b'"subjects":{}'  # cannot occur inside a JSON string


def needs_chunking(stream: Stream, pattern: str) -> bool:
    """Return whether a subject list may be too large to encode in one event-loop iteration."""
    is_large = stream.size_bytes > limits.MAX_SUBJECTS_PAGE_BYTES  # the size includes the subjects
    return is_large or stream.messages.count_candidates((pattern,)) > limits.MAX_SEARCHED_PER_STEP


def encode_subject_page(
    stream: Stream, pattern: str, offset: int, finish: Callable[[tuple[int, int]], bytes]
) -> Iterator[bytes | None]:
    """Encode a STREAM.INFO subject page, yielding None after each chunk and then the response.

    `finish` takes (total matches, subjects on this page) and encodes the rest of the response.
    """
    candidates, matches = stream.messages.find_candidates((pattern,)), compile_matcher((pattern,))
    end = offset + limits.MAX_SUBJECTS_PER_PAGE
    total = page_count = 0
    byte_budget = limits.MAX_SUBJECTS_PAGE_BYTES
    chunks: list[bytes] = []

    for start in range(0, len(candidates), limits.MAX_SEARCHED_PER_STEP):
        counts = {
            subject: count
            for subject in candidates[start : start + limits.MAX_SEARCHED_PER_STEP]
            if matches(subject) and (count := stream.messages.count_for(subject))
        }
        page = list(counts.items())[max(offset - total, 0) : max(end - total, 0)]
        total += len(counts)

        sizes = [
            len(subject.encode("utf-8", "surrogatepass")) + _SUBJECT_OVERHEAD_BYTES
            for subject, _ in page
        ]
        fit_count = bisect_right(list(accumulate(sizes)), byte_budget)
        if fit_count < len(page):
            end = 0  # the others are on the next page
        page = page[:fit_count]
        byte_budget -= sum(sizes)
        page_count += len(page)

        if page:
            # Strip the braces, so that the chunks can be joined into one JSON object.
            chunks.append(write(dict(page))[1:-1])
        yield None

    before, subjects_json, after = finish((total, page_count)).partition(_SUBJECTS_PLACEHOLDER)
    if subjects_json:
        subjects_json = b'"subjects":{%b}' % b",".join(chunks)
    yield b"".join((before, subjects_json, after))
