"""Imitate the checks that the leader of a replicated nats-server stream runs before it proposes.

kvcore checks a write when it is applied, against the exact state. nats-server's leader can't know
which of its uncommitted writes will commit, so it rejects whatever might conflict with them or
exceed a limit. Only servers with `prechecks_writes` run these checks.
"""

from collections.abc import Iterable

from kvcore.jetstream import errors
from kvcore.jetstream.commands import Publish
from kvcore.jetstream.errors import ApiError
from kvcore.jetstream.stream import publish, publish_headers
from kvcore.jetstream.stream.config import StreamConfig
from kvcore.jetstream.stream.dedup import RecentIds
from kvcore.jetstream.stream.messages import Messages
from kvcore.jetstream.stream.publish_headers import NO_HEADERS, HeaderMap, decode_value
from kvcore.jetstream.stream.records import compute_message_size


def check(
    config: StreamConfig,
    messages: Messages,
    recent_ids: RecentIds,
    command: Publish,
    uncommitted: Iterable[Publish],
) -> ApiError | None:
    """Return the first reason not to propose a write after the `uncommitted` ones."""
    has_limits = config.discard == "new" and (config.max_msgs > 0 or config.max_bytes > 0)
    if not (command.header or has_limits):
        return None

    headers = publish_headers.read_headers(command.header) if command.header else NO_HEADERS
    if recent_ids.find(decode_value(headers.get(publish_headers.MSG_ID, b""))):
        return None  # only `apply` knows whether the duplicate window has passed

    writes = list(uncommitted)
    return (
        publish.check_before_dedup(config, messages, command, NO_HEADERS)
        or _check_conflicts(command.subject, headers, writes)
        # If an outdated revision were proposed, it would block valid writes.
        or publish.check_subject_sequence(messages, command.subject, headers)
        or (_check_limits(config, messages, [*writes, command]) if has_limits else None)
    )


def _check_conflicts(subject: str, headers: HeaderMap, writes: list[Publish]) -> ApiError | None:
    if msg_id := headers.get(publish_headers.MSG_ID):
        blocks = (write.header for write in writes if write.header and msg_id in write.header)
        for other in map(publish_headers.read_headers, blocks):
            if other.get(publish_headers.MSG_ID) == msg_id:
                return errors.MSG_ID_UNCOMMITTED
    if headers.get(publish_headers.EXPECTED_SUBJECT_SEQ):
        compared = decode_value(headers.get(publish_headers.EXPECTED_SUBJECT, b"")) or subject
        if any(write.subject == compared for write in writes):
            return errors.SUBJECT_UNCOMMITTED
    return None


def _check_limits(
    config: StreamConfig, messages: Messages, writes: list[Publish]
) -> ApiError | None:
    """Count every write in full, without credit for the messages that it replaces or purges."""
    if 0 < config.max_msgs < len(messages) + len(writes):
        return errors.MAX_MESSAGES
    in_file = config.storage == "file"
    sizes = (compute_message_size(w.subject, w.header, w.payload, in_file=in_file) for w in writes)
    return errors.MAX_BYTES if 0 < config.max_bytes < messages.bytes + sum(sizes) else None
