"""The leader's part of a stream's limit on consumers.

A client replaces its watch's consumer after a failover, and the old one must not cost it its place.
So at the limit, the leader proposes the deletion of a leftover consumer ahead of the creation.

Every replica checks `max_consumers` when it applies a creation. Only the leader checks the default
limit: a check at apply time would drop consumers from a log of release 0.1.0, which had no limit.
"""

from collections.abc import Callable, Iterable

from kvcore import limits
from kvcore.jetstream.commands import CreateConsumer, DeleteConsumer
from kvcore.jetstream.consumer.registry import Consumers


def plan_admission(
    command: CreateConsumer,
    consumers: Consumers,
    proposals: Iterable[object],
    has_interest: Callable[[str], bool],
) -> list[str] | None:
    """Return the consumers to delete before a creation, or None if the default limit rejects it."""
    stream = consumers.stream
    names = _list_future_names(stream.consumers, proposals)
    is_explicit = stream.config.max_consumers > 0
    limit = stream.config.max_consumers if is_explicit else limits.DEFAULT_CONSUMERS_COUNT
    excess = len(names) + 1 - limit
    if excess <= 0 or command.action == "update" or command.name in names:
        return []
    leftovers, obsolete_count = [], 0
    for watch in consumers.list_ordered():
        if watch.name not in names:
            continue
        if has_interest(watch.config.deliver_subject):
            obsolete_count += watch.is_obsolete  # perhaps of a connection that is about to time out
        elif watch.may_be_left_over:
            leftovers.append(watch)
    if not is_explicit and len(leftovers) + obsolete_count < excess:
        return None
    leftovers.sort(key=lambda watch: not watch.has_sent_gap)  # the others' clients may yet return
    return [watch.name for watch in leftovers[:excess]]


def _list_future_names(current: Iterable[str], proposals: Iterable[object]) -> dict[str, None]:
    """Return the consumers that exist once all proposals have succeeded."""
    names = dict.fromkeys(current)
    for proposal in proposals:
        if isinstance(proposal, CreateConsumer):
            names[proposal.name] = None
        elif isinstance(proposal, DeleteConsumer):
            names.pop(proposal.name, None)
    return names
