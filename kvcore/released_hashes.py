"""Recognize a course file that is unchanged from any release.

Only such a file is known to hold no work. A manifest shows that a file was copied, but the learner
may have answered in the original.
"""

from collections.abc import Iterable
from functools import cache
from pathlib import Path

RELEASED_HASHES = Path(__file__).with_suffix(".txt")  # the start of each released file's hash
HASH_CHARACTERS = 16


def is_released(hashes: Iterable[str]) -> bool:
    """Return whether a course file had one of these hashes in a release."""
    return any(it[:HASH_CHARACTERS] in _read_prefixes() for it in hashes)


@cache
def _read_prefixes() -> frozenset[str]:
    return frozenset(RELEASED_HASHES.read_text("ascii").split())
