"""A subject trie that finds the subscriptions matching a published subject.

The trie has one level per token. Each level branches on the literal token, `*` and the terminal
`>`. Matching `a.b` visits a few nodes on two levels, regardless of the number of subscriptions.

         root ── a ── b        {plain: s1}
          │      └─── *        {queues: q: s2, s3}
          └── >                {plain: s4}

Every plain subscription receives a message, but only one member of each queue group does, even if
the members used different patterns. The router picks that member, since this needs randomness.

Results are kept in a bounded cache. Many subjects occur only once and differ only in their last
token, such as keys and reply inboxes. If no pattern names that token, as with `$KV.b.>` and
`_INBOX.x.*`, they share one cache entry under their *stem*, the subject without its last token. A
literal subscription invalidates only its subject and stem; a wildcard clears the cache.

Matching is iterative, because an untrusted subject can have 2,000 tokens and overflow the stack.
"""

from typing import Generic, Protocol, TypeVar

from kvcore import limits
from kvcore.nats.subject import has_wildcard
from kvcore.structs import FrozenStruct


class Subscribed(Protocol):
    """The attributes of a subscription that the trie needs."""

    @property
    def subject(self) -> str:
        """The subject pattern, which may contain wildcards."""

    @property
    def queue(self) -> str:
        """The queue group's name, or "" for a plain subscription."""


S = TypeVar("S", bound=Subscribed)


class Match(FrozenStruct, Generic[S]):
    """The subscriptions matching a subject. Deliver to all of `plain` and one per queue group."""

    plain: tuple[S, ...]
    queues: tuple[tuple[S, ...], ...]

    def __bool__(self) -> bool:
        return bool(self.plain or self.queues)


class _Node(Generic[S]):
    """A trie node. Its dicts serve as insertion-ordered sets."""

    __slots__ = ("children", "plain", "queues")

    def __init__(self) -> None:
        self.children: dict[str, _Node[S]] = {}  # `*` and `>` are keys of their own
        self.plain: dict[S, None] | None = None
        self.queues: dict[str, dict[S, None]] | None = None

    def is_empty(self) -> bool:
        return not (self.children or self.plain or self.queues)

    def has_literal_children(self) -> bool:
        return len(self.children) > ("*" in self.children) + (">" in self.children)


class Interest(Generic[S]):
    """A trie of one server's subscriptions, indexed by subject."""

    __slots__ = ("_by_stem", "_cache", "_count", "_root")

    def __init__(self) -> None:
        self._root: _Node[S] = _Node()
        self._cache: dict[str, Match[S]] = {}
        # Cached matches that don't depend on the subject's last token, by stem.
        self._by_stem: dict[str, Match[S]] = {}
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def insert(self, sub: S) -> None:
        """Add a new subscription. Its subject must be well-formed."""
        node = self._root
        for token in sub.subject.split("."):
            assert token, "an empty token can't be subscribed to"
            child = node.children.get(token)
            if child is None:
                child = node.children[token] = _Node()
            node = child
        if sub.queue:
            if node.queues is None:
                node.queues = {}
            members = node.queues.setdefault(sub.queue, {})
        else:
            if node.plain is None:
                node.plain = {}
            members = node.plain
        assert sub not in members, "duplicate subscription"
        members[sub] = None
        self._count += 1
        self._invalidate_cache(sub.subject)

    def remove(self, sub: S) -> None:
        """Remove a subscription and prune the nodes that become empty."""
        tokens = sub.subject.split(".")
        path = [self._root]
        for token in tokens:
            path.append(path[-1].children[token])
        leaf = path[-1]
        if sub.queue:
            assert leaf.queues is not None, "unknown queue group"
            del leaf.queues[sub.queue][sub]
            if not leaf.queues[sub.queue]:
                del leaf.queues[sub.queue]
        else:
            assert leaf.plain is not None, "unknown subscription"
            del leaf.plain[sub]
        self._count -= 1
        for depth in range(len(tokens), 0, -1):
            if not path[depth].is_empty():
                break
            del path[depth - 1].children[tokens[depth - 1]]
        self._invalidate_cache(sub.subject)

    def match(self, subject: str) -> Match[S]:
        """Return the subscriptions that match a published subject, treated as a literal."""
        stem, _, last_token = subject.rpartition(".")
        matched = self._by_stem.get(stem) if stem and last_token else None
        if matched is None:
            matched = self._cache.get(subject)
            if matched is None:
                matched = self._match_and_cache(subject, stem)
        return matched

    def _match_and_cache(self, subject: str, stem: str) -> Match[S]:
        """Match a subject and cache the result under the subject or its stem."""
        if len(self._cache) + len(self._by_stem) >= limits.MAX_CACHED_SUBJECTS:
            self._cache.clear()
            self._by_stem.clear()
        matched, covers_stem = self._walk(subject)
        if covers_stem and stem:
            self._by_stem[stem] = matched
        else:
            self._cache[subject] = matched
        return matched

    def _invalidate_cache(self, pattern: str) -> None:
        if has_wildcard(pattern):
            self._cache.clear()
            self._by_stem.clear()
        else:
            self._cache.pop(pattern, None)
            self._by_stem.pop(pattern.rpartition(".")[0], None)

    def _walk(self, subject: str) -> tuple[Match[S], bool]:
        """Return the matches, and whether they are independent of the last token."""
        plain: list[S] = []
        queues: dict[str, list[S]] = {}
        tokens = subject.split(".")
        if "" in tokens:
            return Match((), ()), False
        frontier = [self._root]
        for token in tokens[:-1]:
            frontier = _advance_frontier(frontier, token, plain, queues)
        covers_stem = not any(node.has_literal_children() for node in frontier)
        for node in _advance_frontier(frontier, tokens[-1], plain, queues):
            _collect(node, plain, queues)
        matched = Match(tuple(plain), tuple(tuple(members) for members in queues.values()))
        return matched, covers_stem


def _advance_frontier(
    frontier: list[_Node[S]], token: str, plain: list[S], queues: dict[str, list[S]]
) -> list[_Node[S]]:
    """Advance the frontier by one token, collecting `>` subscriptions along the way."""
    next_frontier: list[_Node[S]] = []
    for node in frontier:
        tail = node.children.get(">")
        if tail is not None:
            _collect(tail, plain, queues)
        if token not in ("*", ">"):
            literal = node.children.get(token)
            if literal is not None:
                next_frontier.append(literal)
        star = node.children.get("*")
        if star is not None:
            next_frontier.append(star)
    return next_frontier


def _collect(node: _Node[S], plain: list[S], queues: dict[str, list[S]]) -> None:
    if node.plain:
        plain.extend(node.plain)
    if node.queues:
        for name, members in node.queues.items():
            queues.setdefault(name, []).extend(members)
