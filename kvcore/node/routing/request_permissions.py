"""Check permissions for the subjects that a request makes the server publish to.

Without this check, a client could bypass its permissions through a reply subject, a consumer's
deliver subject or a stream's republish destination. Such a subject is allowed if:

    the client may publish to it, or
    the client may subscribe to it, and no stream or API endpoint subscribes to it

The second case covers inboxes, which most clients may subscribe to but not publish to. It excludes
internal subscribers because a reply sent to a bucket's subject would be a write, and one sent to
the API would be another request. A republish destination always needs publish permission.

The server's own messages are not checked, so only a client that may publish anywhere can direct
them to the API.

The check precedes the API, which doesn't deal with permissions. It must read a request exactly as
the API will, so it uses the same parsers, and treats a wildcard in an API subject as a pattern.

nats-server checks none of these subjects; see docs/differences.md.
"""

from collections.abc import Callable

from kvcore.jetstream.documents import read_object
from kvcore.jetstream.errors import ConfigError
from kvcore.jetstream.stream.subject_transform import Transform
from kvcore.nats.ops import Pub
from kvcore.nats.permissions import PermissionChecker
from kvcore.nats.session import Session
from kvcore.nats.subject import has_wildcard, overlaps

_API = "$JS.API."


def is_permitted(session: Session, op: Pub, is_served: Callable[[str], bool]) -> bool:
    """Return whether a PUB is allowed. If not, send the client a permissions error.

    `is_served` reports whether a stream or the API subscribes to a subject.
    """
    if not session.may_publish(op):
        return False
    rights = session.rights
    if rights is None:
        return True
    if op.reply and not _may_deliver_to(rights, op.reply, is_served):
        return session.deny_reply(op.reply)
    if op.subject.startswith(_API) and (subject := _find_denied_subject(rights, op, is_served)):
        return session.deny_publish(subject)
    return True


def _find_denied_subject(
    rights: PermissionChecker, op: Pub, is_served: Callable[[str], bool]
) -> str:
    """Return a subject in an API request that the client may not use, or ""."""
    if has_wildcard(op.subject) and not rights.may_publish_all(op.subject):
        return op.subject
    try:
        request = read_object(op.payload)
    except ConfigError:
        return ""  # the API rejects it too
    config, republish = request.get("config"), request.get("republish")
    deliver = config.get("deliver_subject") if isinstance(config, dict) else None
    if deliver and isinstance(deliver, str) and not _may_deliver_to(rights, deliver, is_served):
        return deliver
    transform = Transform.from_config(republish) if isinstance(republish, dict) else None
    if transform is not None and not _may_publish_to(rights, transform.target_pattern):
        return transform.target_pattern
    return ""


def _may_publish_to(rights: PermissionChecker, subject: str) -> bool:
    return rights.may_publish_all(">" if overlaps(subject, f"{_API}>") else subject)


def _may_deliver_to(
    rights: PermissionChecker, subject: str, is_served: Callable[[str], bool]
) -> bool:
    if _may_publish_to(rights, subject):
        return True
    # The API may have no subscriber now, during an election, but have one when the reply is sent.
    return rights.may_receive_all(subject) and not (subject.startswith(_API) or is_served(subject))
