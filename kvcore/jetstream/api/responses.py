"""The JSON bodies of API responses.

Every response has a `type`, including errors, because the NATS CLI rejects a type that does not
match its request. Durations are integer nanoseconds, timestamps are RFC 3339, and an unset time is
year 1. Empty fields are omitted wherever nats-server omits them.
"""

from base64 import b64encode
from collections.abc import Iterable, Mapping

from kvcore import limits
from kvcore.jetstream.api.request import Catalog, ServerIdentity
from kvcore.jetstream.documents import write
from kvcore.jetstream.errors import ApiError
from kvcore.jetstream.go_format import rfc3339, time_left
from kvcore.jetstream.stream.config import API_LEVEL
from kvcore.jetstream.stream.records import StoredMessage
from kvcore.jetstream.stream.stream import Stream
from kvcore.limits import Nanos
from kvcore.nats.integers import cap_total

_TYPE_PREFIX = "io.nats.jetstream.api.v1."

# The zero-valued fields that accompany an error, by response type.
_ERROR_DEFAULTS: Mapping[str, Mapping[str, object]] = {
    "stream_info": {"total": 0, "offset": 0, "limit": 0},
    "stream_purge": {"purged": 0},
    "stream_names": {"total": 0, "offset": 0, "limit": 0, "streams": None},
    "stream_list": {"total": 0, "offset": 0, "limit": 0, "streams": []},
    "consumer_names": {"total": 0, "offset": 0, "limit": 0, "consumers": []},
    "consumer_pause": {"paused": False, "pause_until": "0001-01-01T00:00:00Z"},
    "consumer_list": {"total": 0, "offset": 0, "limit": 0, "consumers": []},
}


def encode_success(response_type: str, fields: Mapping[str, object]) -> bytes:
    """Encode a successful response of the given type, such as "stream_info"."""
    return write({"type": f"{_TYPE_PREFIX}{response_type}_response", **fields})


def encode_error(response_type: str, error: ApiError) -> bytes:
    """Encode an error response of the given type."""
    defaults = _ERROR_DEFAULTS.get(response_type, {})
    return write(
        {"type": f"{_TYPE_PREFIX}{response_type}_response", "error": error.to_json(), **defaults}
    )


def sum_usage(catalog: Catalog) -> dict[str, int]:
    """Sum the resource usage of the streams that this server leads."""
    fields = dict.fromkeys(_USAGE_FIELDS, 0)
    for name in catalog.names():
        stream = catalog.stream(name)
        if stream is None:
            continue
        in_memory = stream.config.storage == "memory"
        fields["streams"] += 1
        fields["consumers"] += len(catalog.consumers(name))
        reserved = max(0, stream.config.max_bytes)
        fields["reserved_memory" if in_memory else "reserved_storage"] += reserved
        fields["memory" if in_memory else "storage"] += stream.size_bytes
    return {name: cap_total(total) for name, total in fields.items()}


_USAGE_FIELDS = ("memory", "storage", "reserved_memory", "reserved_storage", "streams", "consumers")


def build_account_info(
    identity: ServerIdentity, usages: Iterable[Mapping[str, int]], total: int, errors: int
) -> dict[str, object]:
    """Build the `$JS.API.INFO` fields: total usage across servers, and the account's limits."""
    sums = dict.fromkeys(_USAGE_FIELDS, 0)
    for server_usage in usages:
        for name in _USAGE_FIELDS:
            sums[name] = cap_total(sums[name] + server_usage.get(name, 0))
    return {
        **sums,
        "limits": {
            "max_memory": identity.max_memory,
            "max_storage": identity.max_storage,
            "max_streams": -1,
            "max_consumers": -1,
            "max_ack_pending": -1,
            "memory_max_stream_bytes": -1,
            "storage_max_stream_bytes": -1,
            "max_bytes_required": False,
        },
        "api": {"level": API_LEVEL, "total": total, "errors": errors},
    }


def build_stream_created(stream: Stream, version: str, now: Nanos) -> dict[str, object]:
    """Build the fields of a STREAM.CREATE or STREAM.UPDATE response."""
    return {
        "config": stream.config.to_response_json(version),
        "created": rfc3339(stream.created),
        "state": stream.state(),
        "ts": rfc3339(now),
    }


def build_list_entry(stream: Stream, now: Nanos) -> dict[str, object]:
    """Build a stream's entry in a STREAM.LIST response."""
    return {
        "config": stream.config.to_json(),
        "created": rfc3339(stream.created),
        "state": stream.state(),
        "ts": rfc3339(now),
    }


def build_stream_info(
    stream: Stream,
    identity: ServerIdentity,
    now: Nanos,
    *,
    subjects_filter: str = "",
    offset: int = 0,
    deleted_details: bool = False,
    subject_counts: tuple[int, int] = (0, 0),
) -> dict[str, object]:
    """Build the fields of a STREAM.INFO response.

    `subjects_filter` adds a page of subjects, and `deleted_details` the deleted sequences. A caller
    that encodes the subjects itself passes `subject_counts` (total matches, subjects on this page)
    and gets an empty placeholder for them.
    """
    state = stream.state()
    total = limit = start = 0
    if subject_counts[0]:
        total, start = subject_counts[0], offset
        is_last = offset + subject_counts[1] >= total  # clients advance the offset by `limit`
        limit = limits.MAX_SUBJECTS_PER_PAGE if is_last else subject_counts[1]
        if subject_counts[1]:
            state["subjects"] = {}
    elif subjects_filter:
        counts = stream.messages.count_by_subject((subjects_filter,))
        total = len(counts)
        if total:
            limit, start = limits.MAX_SUBJECTS_PER_PAGE, offset
            page_counts = {
                subject: counts[subject] for subject in sorted(counts)[start : start + limit]
            }
            if page_counts:
                state["subjects"] = page_counts

    if deleted_details and (missing := stream.messages.list_deleted(limits.MAX_DELETED_DETAILS)):
        state["deleted"] = missing
    return {
        "total": total,
        "offset": start,
        "limit": limit,
        "config": stream.config.to_response_json(identity.version),
        "created": rfc3339(stream.created),
        "state": state,
        "cluster": {"leader": identity.name},
        "ts": rfc3339(now),
    }


def build_stored_message(message: StoredMessage, *, no_header: bool = False) -> dict[str, object]:
    """Build the fields of a STREAM.MSG.GET response, with headers and payload in base64."""
    fields: dict[str, object] = {"subject": message.subject, "seq": message.seq}
    if message.header and not no_header:
        fields["hdrs"] = b64encode(message.header).decode()
    if message.payload:
        fields["data"] = b64encode(message.payload).decode()
    fields["time"] = rfc3339(message.time)
    return {"message": fields}


def build_pause(until: Nanos, now: Nanos) -> dict[str, object]:
    """Build the fields of a CONSUMER.PAUSE response."""
    fields: dict[str, object] = {"paused": now < until, "pause_until": rfc3339(until)}
    if now < until:
        fields["pause_remaining"] = time_left(until, now)
    return fields


def paginate(items: list[str], offset: int, limit: int) -> tuple[list[str], dict[str, object]]:
    """Return the page that starts at `offset`, and its `total`, `offset` and `limit` fields."""
    start = min(max(offset, 0), len(items))
    paging: dict[str, object] = {"total": len(items), "offset": start, "limit": limit}
    return items[start : start + limit], paging
