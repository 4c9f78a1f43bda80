"""Validation and wildcard matching of NATS subjects.

A subject is a sequence of dot-separated tokens, such as `$KV.bucket.key`. In a pattern, `*` matches
exactly one token, and a final `>` matches one or more. A bucket is `$KV.bucket.>`, and a watch on
some of its keys might use `$KV.bucket.orders.*`.

A wildcard must be a whole token, so `a.b>` and `a*` are literals. A published subject is always
literal: in `a.*`, the `*` is an ordinary token. No pattern matches a subject with an empty token
(`a..b`, `a.`).

`matches` tokenizes both arguments on every call. For many subjects, use `compile_matcher`, which
compiles literals and prefixes ending in `>` to string comparisons. The prefix test is exact because
stored subjects have no empty tokens.

Only patterns have a limit on tokens, so every key that can be put can also be named in a request.
Stores may hold patterns from before that limit, so a list is never compared pair by pair.
"""

import re
from collections.abc import Callable, Container, Sequence
from typing import TypeAlias

from kvcore import limits

_SPACE = re.compile(r"[ \t\n\f\r]")
_WILDCARD = re.compile(r"\.[*>]\.")


def tokens(subject: str) -> list[str]:
    """Split a subject at its dots, keeping empty tokens."""
    return subject.split(".")


def is_well_formed(subject: str) -> bool:
    """Return whether a pattern has no empty tokens, and `>` only as the last token."""
    parts = subject.split(".")
    return "" not in parts and (">" not in parts or parts.index(">") == len(parts) - 1)


def is_valid_subject(subject: str) -> bool:
    """Return whether a subject is well-formed and has no whitespace. Wildcards are allowed."""
    return is_well_formed(subject) and _SPACE.search(subject) is None


def has_wildcard(subject: str) -> bool:
    """Return whether any token is `*` or `>`."""
    if "*" not in subject and ">" not in subject:
        return False
    padded = f".{subject}."
    return ".*." in padded or ".>." in padded


def is_too_deep(subject: str) -> bool:
    """Return whether a subject has wildcards and more tokens than a client may use with them."""
    return subject.count(".") >= limits.MAX_PATTERN_TOKENS and has_wildcard(subject)


def is_valid_literal(subject: str) -> bool:
    """Return whether a subject is valid and has no wildcards."""
    parts = subject.split(".")
    return (
        "" not in parts and "*" not in parts and ">" not in parts and _SPACE.search(subject) is None
    )


def matches(pattern: str, subject: str) -> bool:
    """Return whether a well-formed pattern matches a published subject, treated as a literal."""
    parts = subject.split(".")
    return _matches_tokens(pattern.split(".", len(parts)), parts)


def _matches_tokens(pattern_tokens: list[str], parts: list[str]) -> bool:
    if "" in parts:
        return False
    for position, expected in enumerate(pattern_tokens):
        if expected == ">":
            return len(parts) > position
        if position == len(parts) or expected not in ("*", parts[position]):
            return False
    return len(pattern_tokens) == len(parts)


def overlaps(a: str, b: str) -> bool:
    """Return whether some subject matches both patterns."""
    most = min(len(a), len(b)) + 1  # the shorter one has no more tokens than this
    left, right = a.split(".", most), b.split(".", most)
    for left_token, right_token in zip(left, right, strict=False):
        if ">" in (left_token, right_token):
            return True
        if left_token != right_token and "*" not in (left_token, right_token):
            return False
    return len(left) == len(right)


def first_overlap(patterns: Sequence[str], others: Sequence[str]) -> tuple[str, str] | None:
    """Return the first overlapping pair with one pattern from each list, or None."""
    for pattern, mask in zip(patterns, _compare(patterns, others), strict=True):
        if pattern in others and not has_wildcard(pattern):
            return pattern, pattern
        if mask:
            return pattern, next(other for bit, other in enumerate(others) if mask >> bit & 1)
    return None


def any_overlap(patterns: Sequence[str], others: Sequence[str]) -> bool:
    """Return whether the lists overlap. Pass the shorter one first."""
    return any(_compare(others, patterns))


def list_overlapping(patterns: Sequence[str]) -> list[str]:
    """Return the patterns that overlap a later one."""
    masks = _compare(patterns, patterns)
    return [pattern for bit, pattern in enumerate(patterns) if masks[bit] >> (bit + 1)]


def list_covered(patterns: Sequence[str]) -> list[str]:
    """Return the patterns that are a subset of another one, or equal to it."""
    masks = _compare(patterns, patterns, as_subset=True)
    return [pattern for bit, pattern in enumerate(patterns) if masks[bit] != 1 << bit]


def _compare(
    patterns: Sequence[str], others: Sequence[str], *, as_subset: bool = False
) -> list[int]:
    """Return a bit mask for each pattern: the `others` that it overlaps, or is a subset of.

    Each token of a pattern narrows down its candidates with one lookup, however many they are.
    """
    equal: dict[str, int] = {}
    for bit, other in enumerate(others):
        equal[other] = equal.get(other, 0) | 1 << bit
    everything = sum(equal.values())
    wildcards = sum(mask for other, mask in equal.items() if has_wildcard(other))

    # Literals are compared whole, so no token after the deepest wildcard pattern matters. Nor does
    # one after the deepest of the `others`.
    depth = 1 + max((p.count(".") for p in (*patterns, *equal) if has_wildcard(p)), default=0)
    depth = min(depth, 1 + max((other.count(".") for other in equal), default=0))
    columns = _list_columns(equal, depth, as_subset=as_subset)

    masks = []
    for pattern in patterns:  # one at a time: split, they take 20 times their size
        found = equal.get(pattern, 0)
        candidates = (everything if has_wildcard(pattern) else wildcards) & ~found
        parts = pattern.split(".", depth) if candidates else []
        for token, (by_token, longer, tails, stars) in zip([*parts, None], columns, strict=False):
            if token is None:
                found |= candidates & ~longer
            elif token == ">":
                found |= candidates & by_token.get(">", 0)
                break
            else:
                found |= candidates & tails
                if not (candidates := candidates & (by_token.get(token, 0) | stars) & ~tails):
                    break
        masks.append(found)
    return masks


def _list_columns(
    masks: dict[str, int], depth: int, *, as_subset: bool
) -> list[tuple[dict[str, int], int, int, int]]:
    """Return the patterns' masks at each position: by token, of any token, of `>` and of `*`."""
    rows = [(pattern.split(".", depth), mask) for pattern, mask in masks.items()]
    columns = []
    for position in range(depth + 1):
        rows = [row for row in rows if position < len(row[0])]
        by_token: dict[str, int] = {}
        for parts, mask in rows:
            by_token[parts[position]] = by_token.get(parts[position], 0) | mask
        longer = sum(by_token.values())
        columns.append((by_token, longer, by_token.get(">", 0), by_token.get("*", 0)))
        if not as_subset:  # a wildcard in the pattern also overlaps any literal
            by_token["*"] = by_token[">"] = longer
    return columns


def is_subset(pattern: str, of: str) -> bool:
    """Return whether every subject that matches `pattern` also matches `of`."""
    inner, outer = pattern.split("."), of.split(".")
    for position, expected in enumerate(outer):
        if expected == ">":
            return len(inner) > position
        if (
            position == len(inner)
            or inner[position] == ">"
            or expected not in ("*", inner[position])
        ):
            return False
    return len(inner) == len(outer)


_AFTER_DOT = chr(ord(".") + 1)

Matcher: TypeAlias = Callable[[str], bool]


def is_literal(pattern: str) -> bool:
    """Return whether a pattern has no wildcard tokens."""
    return not has_wildcard(pattern)


def bounds(pattern: str) -> tuple[str, str | None]:
    """Return the string range `[start, end)` that contains all matches of a wildcard pattern.

    `start` is the literal prefix, including its final dot. An `end` of None is unbounded.
    """
    wildcard = _WILDCARD.search(f".{pattern}.")
    prefix = pattern[: wildcard.start()] if wildcard else f"{pattern}."
    return prefix, f"{prefix[:-1]}{_AFTER_DOT}" if prefix else None


def matches_whole_range(pattern: str) -> bool:
    """Return whether a pattern matches all subjects in its `bounds`: `>` or `prefix.>`."""
    return pattern == ">" or bool(_literal_prefix(pattern))


def compile_matcher(filters: Sequence[str]) -> Matcher:
    """Compile filters into a predicate on literal subjects. An empty list matches everything."""
    if not filters or ">" in filters:
        return _match_all
    if len(filters) == 1:
        return _compile_pattern(filters[0])
    return _compile_filters(filters)


def _match_all(_subject: str) -> bool:
    return True


def _compile_pattern(pattern: str) -> Matcher:
    if is_literal(pattern):
        return lambda subject: subject == pattern
    prefix = _literal_prefix(pattern)
    if prefix:
        return lambda subject: subject.startswith(prefix)
    pattern_tokens = pattern.split(".")

    # Most subjects lack the last literal token, and a substring test is faster than a split.
    text = pattern.partition(">")[0].rstrip(".*").rpartition(".")[2]
    return lambda subject: text in subject and _matches_tokens(pattern_tokens, subject.split("."))


def _compile_by_shape(patterns: Sequence[str]) -> list[Matcher]:
    """Return one matcher per group of patterns with wildcards in the same positions."""
    groups: dict[tuple[int, bool, tuple[int, ...]], dict[tuple[str, ...], str]] = {}
    others: list[Matcher] = []
    for pattern in patterns:
        tokens = pattern.split(".")
        if ">" in tokens[:-1]:
            others.append(_compile_pattern(pattern))
            continue
        positions = tuple(
            position for position, token in enumerate(tokens) if token not in ("*", ">")
        )
        group = groups.setdefault((len(tokens), tokens[-1] == ">", positions), {})
        group[tuple(tokens[position] for position in positions)] = pattern
    for (length, is_open, positions), literal_tokens in groups.items():
        if len(literal_tokens) == 1:
            others += map(_compile_pattern, literal_tokens.values())
        else:
            others.append(_compile_group(length, positions, literal_tokens, is_open=is_open))
    return others


def _compile_group(
    length: int,
    positions: Sequence[int],
    literal_tokens: Container[tuple[str, ...]],
    *,
    is_open: bool,
) -> Matcher:
    def matches(subject: str) -> bool:
        parts = subject.split(".")
        if len(parts) != length and not (is_open and len(parts) > length):
            return False
        return tuple([parts[position] for position in positions]) in literal_tokens

    return matches


def _literal_prefix(pattern: str) -> str:
    """Return `a.b.` for `a.b.>`, or "" unless the pattern is a literal prefix plus `>`."""
    prefix = pattern.removesuffix(">")
    is_prefix = prefix != pattern and prefix.endswith(".") and is_literal(prefix[:-1])
    return prefix if is_prefix else ""


def _compile_filters(filters: Sequence[str]) -> Matcher:
    """Compile several filters into dict lookups, so that hundreds cost about as much as one."""
    literals = {pattern: None for pattern in filters if is_literal(pattern)}
    prefixes = {_literal_prefix(pattern): None for pattern in filters if _literal_prefix(pattern)}
    rest = _compile_by_shape(
        [pattern for pattern in filters if not (is_literal(pattern) or _literal_prefix(pattern))]
    )

    longest = max(map(len, prefixes), default=0)

    def matches(subject: str) -> bool:
        if subject in literals:
            return True
        end = subject.find(".", 0, longest) + 1 if prefixes else 0
        while end:
            if subject[:end] in prefixes:
                return True
            end = subject.find(".", end, longest) + 1
        return any(is_match(subject) for is_match in rest)

    return matches
