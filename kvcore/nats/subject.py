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
"""

import re
from collections.abc import Callable, Container, Sequence
from itertools import chain
from typing import TypeAlias

_SPACE = re.compile(r"[ \t\n\f\r]")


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
    parts = subject.split(".")
    return "*" in parts or ">" in parts


def is_valid_literal(subject: str) -> bool:
    """Return whether a subject is valid and has no wildcards."""
    parts = subject.split(".")
    return (
        "" not in parts and "*" not in parts and ">" not in parts and _SPACE.search(subject) is None
    )


def matches(pattern: str, subject: str) -> bool:
    """Return whether a well-formed pattern matches a published subject, treated as a literal."""
    parts = subject.split(".")
    if "" in parts:
        return False
    pattern_tokens = pattern.split(".")
    for position, expected in enumerate(pattern_tokens):
        if expected == ">":
            return len(parts) > position
        if position == len(parts) or expected not in ("*", parts[position]):
            return False
    return len(pattern_tokens) == len(parts)


def overlaps(a: str, b: str) -> bool:
    """Return whether some subject matches both patterns."""
    left, right = a.split("."), b.split(".")
    for left_token, right_token in zip(left, right, strict=False):
        if ">" in (left_token, right_token):
            return True
        if left_token != right_token and "*" not in (left_token, right_token):
            return False
    return len(left) == len(right)


def first_overlap(patterns: Sequence[str], others: Sequence[str]) -> tuple[str, str] | None:
    """Return the first overlapping pair with one pattern from each list, or None."""
    if not any_overlap(patterns, others):
        return None
    for pattern in patterns:
        if pattern in others and not has_wildcard(pattern):
            return pattern, pattern
        for other in others:
            if overlaps(pattern, other):
                return pattern, other
    raise AssertionError("any_overlap reported an overlap, but no pair overlaps")


def any_overlap(patterns: Sequence[str], others: Sequence[str]) -> bool:
    """Return whether the lists overlap, grouping by token to avoid comparing every pair."""
    pending = [
        ([pattern.split(".") for pattern in patterns], [other.split(".") for other in others], 0)
    ]
    while pending:
        left, right, position = pending.pop()
        left_groups, right_groups = (
            _group_by_token(left, position),
            _group_by_token(right, position),
        )
        if None in left_groups and None in right_groups:
            return True
        left_groups.pop(None, None), right_groups.pop(None, None)
        if left_groups and right_groups and (">" in left_groups or ">" in right_groups):
            return True
        for token, group in left_groups.items():
            if token == "*":
                candidates = list(chain.from_iterable(right_groups.values()))
            else:
                candidates = right_groups.get(token, []) + right_groups.get("*", [])
            if candidates:
                pending.append((group, candidates, position + 1))
    return False


def _group_by_token(patterns: list[list[str]], position: int) -> dict[str | None, list[list[str]]]:
    """Group patterns by their token at `position`; shorter patterns go under None."""
    groups: dict[str | None, list[list[str]]] = {}
    for tokens in patterns:
        groups.setdefault(tokens[position] if position < len(tokens) else None, []).append(tokens)
    return groups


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
    if "*" not in pattern and ">" not in pattern:
        return True
    return not any(token in ("*", ">") for token in pattern.split("."))


def bounds(pattern: str) -> tuple[str, str | None]:
    """Return the string range `[start, end)` that contains all matches of a wildcard pattern.

    `start` is the literal prefix, including its final dot. An `end` of None is unbounded.
    """
    tokens = pattern.split(".")
    first = next(
        (position for position, token in enumerate(tokens) if token in ("*", ">")), len(tokens)
    )
    prefix = "".join(f"{token}." for token in tokens[:first])
    return prefix, f"{prefix[:-1]}{_AFTER_DOT}" if prefix else None


def ranges(filters: Sequence[str]) -> list[tuple[str, str | None]]:
    """Return the sorted `bounds` of the wildcard filters, omitting nested ranges."""
    disjoint: list[tuple[str, str | None]] = []
    for start, end in sorted({bounds(pattern) for pattern in filters if not is_literal(pattern)}):
        if not disjoint or not start.startswith(disjoint[-1][0]):
            disjoint.append((start, end))
    return disjoint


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
    return lambda subject: matches(pattern, subject)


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
    for (count, is_open, positions), literal_tokens in groups.items():
        if len(literal_tokens) == 1:
            others += map(_compile_pattern, literal_tokens.values())
        else:
            others.append(_compile_group(count, positions, literal_tokens, is_open=is_open))
    return others


def _compile_group(
    count: int,
    positions: Sequence[int],
    literal_tokens: Container[tuple[str, ...]],
    *,
    is_open: bool,
) -> Matcher:
    def matches(subject: str) -> bool:
        parts = subject.split(".")
        if len(parts) != count and not (is_open and len(parts) > count):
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

    def matches(subject: str) -> bool:
        if subject in literals:
            return True
        end = subject.find(".") + 1 if prefixes else 0
        while end:
            if subject[:end] in prefixes:
                return True
            end = subject.find(".", end) + 1
        return any(is_match(subject) for is_match in rest)

    return matches
