"""A subject trie that finds the subscriptions matching a published subject.

A node branches on the next token: a literal, `*` or the terminal `>`. Matching `a.b` visits a few
nodes on two levels, regardless of the number of subscriptions. Tokens without a branch between them
share a node (a radix tree), so a subject of any depth adds at most three nodes.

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

from operator import itemgetter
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
    """A trie node. Its dicts serve as insertion-ordered sets.

    `edge` holds the tokens between its parent and it, and the first of them is its key there.
    """

    __slots__ = ("children", "edge", "plain", "queues")

    def __init__(self, edge: str) -> None:
        self.edge = edge
        self.children: dict[str, _Node[S]] = {}  # `>` never shares a node
        self.plain: dict[S, None] | None = None
        self.queues: dict[str, dict[S, None]] | None = None

    def is_empty(self) -> bool:
        return not (self.children or self.plain or self.queues)

    def has_literal_children(self) -> bool:
        return len(self.children) > ("*" in self.children) + (">" in self.children)

    def add_child(self, tokens: list[str], start: int) -> "tuple[_Node[S], int]":
        """Return the next node for `tokens[start:]` and where it ends, creating it if necessary."""
        key = tokens[start]
        child = self.children.get(key)
        if child is None:
            end = len(tokens) - (tokens[-1] == ">" and key != ">")
            child = self.children[key] = _Node(".".join(tokens[start:end]))
            return child, end

        edge, shared = child.edge.split("."), 1
        most = min(len(edge), len(tokens) - start)
        while shared < most and edge[shared] == tokens[start + shared]:
            shared += 1
        if shared < len(edge):
            lower = child
            lower.edge = ".".join(edge[shared:])
            child = self.children[key] = _Node(".".join(edge[:shared]))
            child.children[edge[shared]] = lower
        return child, start + shared

    def prune_child(self, key: str) -> None:
        """Remove a child that has become empty, or merge it with its own only child."""
        child = self.children[key]
        if child.is_empty():
            del self.children[key]
        elif len(child.children) == 1 and not (child.plain or child.queues):
            (lower,) = child.children.values()
            if lower.edge != ">":
                lower.edge = f"{child.edge}.{lower.edge}"
                self.children[key] = lower


class Interest(Generic[S]):
    """A trie of one server's subscriptions, indexed by subject."""

    __slots__ = ("_by_stem", "_cache", "_count", "_root")

    def __init__(self) -> None:
        self._root: _Node[S] = _Node("")
        self._cache: dict[str, Match[S]] = {}
        # Cached matches that don't depend on the subject's last token, by stem.
        self._by_stem: dict[str, Match[S]] = {}
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def insert(self, sub: S) -> None:
        """Add a new subscription. Its subject must be well-formed."""
        tokens = sub.subject.split(".")
        assert "" not in tokens, "an empty token can't be subscribed to"
        node, depth = self._root, 0
        while depth < len(tokens):
            node, depth = node.add_child(tokens, depth)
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
        path: list[tuple[_Node[S], str]] = []
        leaf, depth = self._root, 0
        while depth < len(tokens):
            path.append((leaf, tokens[depth]))
            leaf = leaf.children[tokens[depth]]
            depth += leaf.edge.count(".") + 1
        if sub.queue:
            assert leaf.queues is not None, "unknown queue group"
            del leaf.queues[sub.queue][sub]
            if not leaf.queues[sub.queue]:
                del leaf.queues[sub.queue]
        else:
            assert leaf.plain is not None, "unknown subscription"
            del leaf.plain[sub]
        self._count -= 1
        for parent, key in reversed(path):
            parent.prune_child(key)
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
        tokens = subject.split(".")
        if "" in tokens:
            return Match((), ()), False

        found: list[tuple[int, _Node[S]]] = []
        covers_stem = True
        last = len(tokens) - 1
        pending = [(self._root, 0)]  # nodes that match the tokens before this depth
        while pending:
            node, depth = pending.pop()
            if depth > last:
                found.append((depth, node))
                continue
            if ">" in node.children:
                found.append((depth, node.children[">"]))
            if depth == last and node.has_literal_children():
                covers_stem = False

            token = tokens[depth]
            for key in ("*",) if token in ("*", ">") else ("*", token):
                if (child := node.children.get(key)) is None:
                    continue
                edge = child.edge.split(".", last + 1 - depth)
                end = depth + len(edge)
                mismatch = _find_mismatch(edge, tokens, depth)
                if mismatch == end:
                    pending.append((child, end))
                if mismatch >= last == end - 1 and edge[-1] != "*":
                    covers_stem = False
        return _collect(found), covers_stem


def _find_mismatch(edge: list[str], tokens: list[str], position: int) -> int:
    """Return where an edge that starts at `position` ends or stops matching the tokens."""
    for expected in edge:
        if position == len(tokens) or expected not in ("*", tokens[position]):
            break
        position += 1
    return position


def _collect(found: list[tuple[int, _Node[S]]]) -> Match[S]:
    """Return the subscriptions of (depth, node) pairs, those nearest to the root first."""
    plain: list[S] = []
    queues: dict[str, list[S]] = {}
    for _, node in sorted(found, key=itemgetter(0)):
        if node.plain:
            plain.extend(node.plain)
        if node.queues:
            for name, members in node.queues.items():
                queues.setdefault(name, []).extend(members)
    return Match(tuple(plain), tuple(map(tuple, queues.values())))
