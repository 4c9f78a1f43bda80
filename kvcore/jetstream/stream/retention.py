"""Stream limits, discard policies, purges and limit markers.

With discard policy `new`, which buckets use, a full stream rejects new messages. With `old`, it
removes its oldest messages, regardless of subject. The history limit always removes the oldest
message of the same subject. A write that only replaces that message, without growing the stream, is
accepted even when the stream is full.

Every purge removes messages below a sequence; `keep` and `seq` only determine that sequence.

When a subject's last message expires, a stream with `subject_delete_marker_ttl` stores a limit
marker to notify watchers. Expiring limit markers and KV purge markers leave no further marker.
"""

from kvcore.jetstream import errors
from kvcore.jetstream.errors import ApiError
from kvcore.jetstream.go_format import format_seconds
from kvcore.jetstream.stream import publish_headers
from kvcore.jetstream.stream.config import StreamConfig
from kvcore.jetstream.stream.messages import Messages
from kvcore.jetstream.stream.records import StoredMessage, compute_message_size
from kvcore.limits import SECOND_NS


def check_limits(
    config: StreamConfig,
    messages: Messages,
    subject: str,
    header: bytes | None,
    payload: bytes,
    *,
    is_rollup: bool,
) -> ApiError | None:
    """Return an error if the message would exceed a limit of a stream with discard `new`."""
    has_limits = config.max_msgs > 0 or config.max_bytes > 0 or config.discard_new_per_subject
    if config.discard != "new" or not has_limits:
        return None

    replaces = 0 < config.max_msgs_per_subject <= messages.count_for(subject)
    if replaces and config.discard_new_per_subject and not is_rollup:
        return errors.MAX_PER_SUBJECT
    if 0 < config.max_msgs <= len(messages) and not replaces:
        return errors.MAX_MESSAGES
    if config.max_bytes > 0:
        size = compute_message_size(subject, header, payload, in_file=config.storage == "file")
        if messages.bytes + size > config.max_bytes and not (
            replaces and messages.size_of(messages.first_for(subject)) >= size
        ):
            return errors.MAX_BYTES
    return None


def enforce(config: StreamConfig, messages: Messages, subject: str) -> list[int]:
    """Enforce the limits after a write to `subject`, and return the removed sequences."""
    removed = enforce_history(config.max_msgs_per_subject, messages, subject)
    if config.discard == "old":
        removed += enforce_totals(config, messages)
    return removed


def enforce_all(old: StreamConfig, config: StreamConfig, messages: Messages) -> list[int]:
    """Enforce the limits on all subjects after an update, and return the removed sequences."""
    removed = enforce_totals(config, messages) if config.discard == "old" else []
    depth = config.max_msgs_per_subject
    if depth > 0 and not 0 < old.max_msgs_per_subject <= depth:  # only a lower limit needs a scan
        for subject in messages.matching(()):
            removed += enforce_history(depth, messages, subject)
    return removed


def enforce_history(depth: int, messages: Messages, subject: str) -> list[int]:
    """Remove a subject's oldest messages beyond `depth`, and return their sequences."""
    removed: list[int] = []
    while 0 < depth < messages.count_for(subject):
        seq = messages.first_for(subject)
        messages.remove(seq)
        removed.append(seq)
    return removed


def enforce_totals(config: StreamConfig, messages: Messages) -> list[int]:
    """Remove the stream's oldest messages until it fits its limits; return their sequences."""
    removed: list[int] = []
    while (0 < config.max_msgs < len(messages)) or (0 < config.max_bytes < messages.bytes):
        seq = messages.first_seq
        messages.remove(seq)
        removed.append(seq)
    return removed


def purge(messages: Messages, pattern: str, keep: int, seq: int) -> list[int]:
    """Remove matching messages below `seq`, or all but the last `keep`; return their sequences.

    An empty `pattern` matches all subjects.
    """
    if seq == 1:
        return []
    filters = () if pattern in ("", ">") else (pattern,)
    if not filters and not keep and not seq:
        return messages.clear(messages.last_seq + 1)
    if not filters and seq > messages.last_seq:
        return messages.clear(seq)  # the next message gets this sequence

    if keep:
        matching = messages.sequences(filters)
        if keep >= len(matching):
            return []
        seq = matching[-keep]
    return messages.remove_below(filters, seq or messages.last_seq + 1)


def marker_seconds(config: StreamConfig) -> int:
    """Return the TTL of limit markers in seconds, or 0 if markers are disabled."""
    return config.subject_delete_marker_ttl // SECOND_NS


def leaves_marker(config: StreamConfig, messages: Messages, message: StoredMessage) -> bool:
    """Return whether an expiring message must be replaced by a limit marker.

    This applies to the last message of a subject, unless it is a marker itself.
    """
    if not marker_seconds(config) or messages.count_for(message.subject) != 1:
        return False
    if message.header is None:
        return True
    headers = publish_headers.read_headers(message.header)
    return (
        not headers.get(publish_headers.MARKER_REASON)
        and headers.get(publish_headers.KV_OPERATION) != b"PURGE"
    )


def build_marker_header(config: StreamConfig) -> bytes:
    """Build the header block of a limit marker, which has no payload."""
    ttl = format_seconds(marker_seconds(config))
    return (
        f"NATS/1.0\r\nNats-Marker-Reason: MaxAge\r\nNats-TTL: {ttl}\r\nNats-Rollup: sub\r\n\r\n"
    ).encode()
