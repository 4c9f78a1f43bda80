"""Per-connection publish and subscribe permissions.

A user has allow and deny lists for publishing and for subscribing. A missing allow list allows
everything, and deny takes precedence. The semantics are those of nats-server:

    publish     the subject must be allowed and not denied
    subscribe   every subject that the pattern matches must be allowed. A fully denied pattern is
                rejected. A partly denied one (`SUB a.>` with `a.b` denied) is accepted, and the
                denied messages are filtered out
    queues      `foo workers` in a subscribe list applies only to the queue group `workers`
    responses   a responder may publish to the reply subject of a message it received, for a
                limited time and number of replies

`node/routing/request_permissions.py` checks what the server publishes on a client's behalf.

Permission templates, a JWT feature, are not supported.
"""

from collections.abc import Callable, Iterable
from typing import TypeVar

from kvcore import limits
from kvcore.limits import Nanos
from kvcore.nats.subject import has_wildcard, is_subset, is_valid_subject, matches, overlaps
from kvcore.structs import FrozenStruct

_Key = TypeVar("_Key")


class Rule(FrozenStruct):
    """Allow and deny lists of subject patterns. `allow=None` allows all; `()` allows none."""

    allow: tuple[str, ...] | None = None
    deny: tuple[str, ...] = ()


class Responses(FrozenStruct):
    """The limits on replies to one request: count and nanoseconds. 0 or less is unlimited."""

    count: int = 1
    time: Nanos = limits.RESPONSE_TIME_NS


class Permissions(FrozenStruct):
    """A user's permissions. `responses` is None unless `allow_responses` is configured."""

    publish: Rule = Rule()
    subscribe: Rule = Rule()
    responses: Responses | None = None


def is_valid_entry(entry: str, *, allows_queue: bool) -> bool:
    """Return whether a permission entry is a valid subject, with a queue group if allowed."""
    words = entry.split()
    if len(words) == 2 and allows_queue:
        return is_valid_subject(words[0]) and is_valid_subject(words[1])
    return is_valid_subject(entry)


def _matches_any(patterns: Iterable[str], subject: str) -> bool:
    """Return whether any pattern matches a published subject."""
    return any(matches(pattern, subject) for pattern in patterns)


def _covers(patterns: Iterable[str], subject: str) -> bool:
    """Return whether one of the patterns matches everything that `subject` matches."""
    return any(is_subset(subject, of=pattern) for pattern in patterns)


class _SubscribeList:
    """A subscribe allow or deny list, split into plain and queue group entries."""

    __slots__ = ("plain", "queued")

    def __init__(self, entries: Iterable[str]) -> None:
        words = [entry.split() for entry in entries]
        self.plain = [entry[0] for entry in words if len(entry) == 1]
        self.queued = [(entry[0], entry[1]) for entry in words if len(entry) == 2]

    def queues(self, subject: str) -> list[str]:
        return [queue for pattern, queue in self.queued if is_subset(subject, of=pattern)]


def _matches_queue(queue: str, names: Iterable[str]) -> bool:
    """Return whether a queue group matches any name. Names may have wildcards, like `v1.*`."""
    return any(queue == name or matches(name, queue) for name in names)


class PermissionChecker:
    """The permission checks of one connection, with bounded caches of their results."""

    __slots__ = (
        "_allow",
        "_clock",
        "_deny",
        "_may_publish",
        "_may_receive",
        "_permissions",
        "_replies",
    )

    def __init__(self, permissions: Permissions, clock: Callable[[], Nanos]) -> None:
        self._permissions = permissions
        self._clock = clock
        subscribe_rule = permissions.subscribe
        self._allow = None if not subscribe_rule.allow else _SubscribeList(subscribe_rule.allow)
        self._deny = _SubscribeList(subscribe_rule.deny)
        self._may_publish: dict[str, bool] = {}
        self._may_receive: dict[tuple[str, str], bool] = {}
        self._replies: dict[str, tuple[Nanos, int]] = {}  # subject -> (received at, replies sent)

    @property
    def permissions(self) -> Permissions:
        """The user's configured permissions."""
        return self._permissions

    def may_publish(self, subject: str) -> bool:
        """Return whether a publish is allowed, counting it against any response limit."""
        if self._is_granted(subject):
            return True
        if (grant := self._replies.get(subject)) is None:
            return False
        since, count = grant
        self._replies[subject] = (since, count + 1)
        if self._is_reply_allowed(since, count):
            return True
        del self._replies[subject]
        return False

    def may_subscribe(self, subject: str, queue: str) -> bool:
        """Return whether a subscription is allowed. `may_receive` may still filter messages."""
        if self._allow is not None:
            allowed = _covers(self._allow.plain, subject)
            if queue and (names := self._allow.queues(subject)):
                allowed = _matches_queue(queue, names)
            if not allowed:
                return False
        if _covers(self._deny.plain, subject):
            return False
        return not queue or not _matches_queue(queue, self._deny.queues(subject))

    def needs_filter(self, subject: str, queue: str) -> bool:
        """Return whether an allowed subscription could match denied subjects."""
        denied = self._deny.plain or self._deny.queued
        return bool(denied) and (bool(queue) or has_wildcard(subject))

    def may_receive(self, subject: str, queue: str) -> bool:
        """Return whether a message on this subject may be delivered to the client."""
        is_allowed = self._may_receive.get((subject, queue))
        if is_allowed is None:
            is_allowed = not _matches_any(self._deny.plain, subject)
            if is_allowed and queue:
                denied_queues = [
                    name for pattern, name in self._deny.queued if matches(pattern, subject)
                ]
                is_allowed = not _matches_queue(queue, denied_queues)
            _cache_result(self._may_receive, (subject, queue), value=is_allowed)
        return is_allowed

    def may_receive_all(self, subject: str) -> bool:
        """Return whether the client may receive every subject that this pattern matches."""
        allow = self._allow
        is_allowed = allow is None or _covers(allow.plain, subject) or bool(allow.queues(subject))
        return is_allowed and not any(overlaps(denied, subject) for denied in self._deny.plain)

    def may_publish_all(self, subject: str) -> bool:
        """Return whether the client may publish to the whole pattern, without counting a reply."""
        if not has_wildcard(subject):
            return self._is_granted(subject) or subject in self._replies
        rule = self._permissions.publish
        is_allowed = rule.allow is None or _covers(rule.allow, subject)
        return is_allowed and not any(overlaps(denied, subject) for denied in rule.deny)

    def allow_reply(self, reply: str) -> None:
        """Grant temporary permission to publish to a delivered message's reply subject."""
        if self._permissions.responses is None or not reply or self._is_granted(reply):
            return
        if len(self._replies) >= limits.MAX_RESPONSES:
            self._prune()
        self._replies[reply] = (self._clock(), 0)

    def _is_granted(self, subject: str) -> bool:
        is_allowed = self._may_publish.get(subject)
        if is_allowed is None:
            rule = self._permissions.publish
            is_allowed = rule.allow is None or _matches_any(rule.allow, subject)
            is_allowed = is_allowed and not _matches_any(rule.deny, subject)
            _cache_result(self._may_publish, subject, value=is_allowed)
        return is_allowed

    def _is_reply_allowed(self, since: Nanos, count: int) -> bool:
        bound = self._permissions.responses
        assert bound is not None
        is_late = bound.time > 0 and self._clock() - since > bound.time
        return not is_late and not 0 < bound.count <= count

    def _prune(self) -> None:
        """Drop expired reply permissions, and the oldest half if there are still too many."""
        live = [
            (reply, grant)
            for reply, grant in self._replies.items()
            if self._is_reply_allowed(*grant)
        ]
        if len(live) >= limits.MAX_RESPONSES:
            live = live[len(live) // 2 :]
        self._replies = dict(live)


def _cache_result(cache: dict[_Key, bool], key: _Key, *, value: bool) -> None:
    if len(cache) >= limits.MAX_CACHED_PERMISSIONS:
        cache.clear()
    cache[key] = value
