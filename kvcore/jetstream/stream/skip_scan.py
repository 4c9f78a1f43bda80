"""Skip scan: find the ranges of a sorted subject index in which wildcard filters can match.

Subjects that begin with the same tokens are adjacent, so the index can be searched like a trie.
For `*.price`, one seek finds the first token `apple`. Of all subjects under `apple.`, only
`apple.price` can match, so the next seek skips the rest of that group.

A seek costs more than matching a subject, so small groups are not skipped. They are returned whole,
in blocks that double in size until a large group appears. The ranges therefore contain every match,
but also other subjects, and the caller must still apply the filters.
"""

import re
from collections.abc import Iterable
from operator import itemgetter
from typing import TypeAlias

from kvcore.storage.ordered import SortedKeys

MIN_GROUP_SUBJECTS = 32  # read by each seek; a smaller group is not worth skipping

_STAR_TOKEN = re.compile(r"(?<![^.])\*(?![^.])")
_TAIL_TOKEN = re.compile(r"(?<![^.])>(?![^.])")

SubjectRange: TypeAlias = tuple[str, str | None]  # `[start, end)`; an end of None is unbounded


def find_ranges(
    names: SortedKeys[str], patterns: Iterable[str], max_seeks: int
) -> tuple[list[SubjectRange], int]:
    """Return sorted, disjoint ranges that contain all matches, and the number of seeks used.

    Whatever remains after `max_seeks` is included, so with 0 the ranges are the literal prefixes.
    """
    ranges: list[SubjectRange] = []
    seeks = 0
    for pattern in patterns:
        head, *tail = _TAIL_TOKEN.split(pattern, maxsplit=1)
        literals = _STAR_TOKEN.split(head)  # `a.*.b.*` becomes ["a.", ".b.", ""]

        # Each entry is a subject's text up to the end of a `*`, and the index of the next literal.
        pending = [("", 0)]
        while pending:
            text, index = pending.pop()
            start = prefix = text + literals[index]
            has_star = index + 1 < len(literals)
            end: str | None = f"{prefix}\0"  # without further wildcards, only `prefix` matches
            if has_star or tail:
                end = _skip_group(prefix) if prefix else None

            stride = 1  # a longer block counts as several seeks
            while has_star and seeks + stride <= max_seeks:
                seeks += stride
                block = names.first(start, end, stride * MIN_GROUP_SUBJECTS)
                if len(block) < stride * MIN_GROUP_SUBJECTS:
                    break
                group = block[0][: block[0].find(".", len(prefix)) + 1]  # "" if no token follows
                if group and block[MIN_GROUP_SUBJECTS - 1].startswith(group):
                    pending.append((group[:-1], index + 1))
                    start, stride = _skip_group(group), 1
                else:
                    ranges.append((start, block[-1]))
                    start, stride = block[-1], 2 * stride

            if names.first(start, end, 1):
                ranges.append((start, end))
    return _merge(ranges), seeks


def _skip_group(group: str) -> str:
    """Return the first string after all that begin with `group`, which ends in a dot."""
    return f"{group[:-1]}/"  # "/" is the character after "."


def _merge(ranges: list[SubjectRange]) -> list[SubjectRange]:
    merged: list[SubjectRange] = []
    for start, end in sorted(ranges, key=itemgetter(0)):
        last_start, last_end = merged[-1] if merged else ("", "")
        if last_end is None:
            break
        if not merged or start > last_end:
            merged.append((start, end))
        else:
            merged[-1] = last_start, None if end is None else max(end, last_end)
    return merged
