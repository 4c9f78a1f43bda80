"""The sequences that a consumer has yet to deliver.

Overwriting a key removes its old message from the middle of every backlog. In a single array, that
would move all later sequences, so a backlog is split into short chunks. Arrays take 8 bytes per
sequence, and unlike lists they add no work for the garbage collector.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice

CHUNK_LENGTH = 256
_SCAN_RATIO = 16  # removing one sequence costs about as much as scanning this many
_SHRINK_INTERVAL = 32  # a chunk frees its unused memory after this many removals


class Backlog:
    """A queue of ascending sequences that supports removal at any position."""

    __slots__ = ("_chunks", "_floors", "count")

    def __init__(self) -> None:
        self._chunks: list[array[int]] = []  # none is empty
        self._floors = array("Q")  # the sequence that each chunk began with
        self.count = 0

    def __iter__(self) -> Iterator[int]:
        return chain.from_iterable(self._chunks)

    def append(self, seq: int) -> None:
        """Add a sequence that is higher than all that were added before."""
        if not self._chunks or len(self._chunks[-1]) >= CHUNK_LENGTH:
            self._chunks.append(array("Q"))
            self._floors.append(seq)
        self._chunks[-1].append(seq)
        self.count += 1

    def extend(self, seqs: Sequence[int]) -> None:
        """Add ascending sequences that are higher than all that were added before."""
        for start in range(0, len(seqs), CHUNK_LENGTH):
            self._chunks.append(array("Q", seqs[start : start + CHUNK_LENGTH]))
            self._floors.append(seqs[start])
        self.count += len(seqs)

    def peek(self, count: int) -> list[int]:
        """Return up to `count` of the lowest sequences."""
        return list(islice(self, count))

    def drop_first(self) -> None:
        """Remove the lowest sequence."""
        self._delete(0, 0)

    def drop_removed(
        self, removed: Sequence[int], select_stored: Callable[[Iterable[int]], list[int]]
    ) -> None:
        """Drop the sequences of removed messages, in any order. Some may not be in the backlog."""
        if _SCAN_RATIO * len(removed) < self.count:
            for seq in removed:
                self._discard(seq)
        elif self.count:
            kept = select_stored(self)
            self._chunks, self._floors, self.count = [], array("Q"), 0
            self.extend(kept)

    def _discard(self, seq: int) -> None:
        index = bisect_right(self._floors, seq) - 1
        if index < 0:
            return
        chunk = self._chunks[index]
        position = bisect_left(chunk, seq)
        if position < len(chunk) and chunk[position] == seq:
            self._delete(index, position)

    def _delete(self, index: int, position: int) -> None:
        chunk = self._chunks[index]
        del chunk[position]
        self.count -= 1
        if not chunk:
            del self._chunks[index], self._floors[index]
        elif len(chunk) % _SHRINK_INTERVAL == 0:
            self._chunks[index] = chunk[:]  # deleting single items never shrinks an array
