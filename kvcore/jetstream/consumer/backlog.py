"""The sequences that a consumer has yet to deliver.

A thousand watches can each have every key of a bucket pending, so a backlog is compressed, much
like a Roaring bitmap. Only its head, the next sequences to deliver, is a plain array. The rest is
split into chunks, which store offsets from their first sequence. A chunk is a bitmap, with one bit
for each sequence in its range. If the pending sequences are far apart, or while the chunk is being
filled, it is instead an array with two bytes for each of them.

Overwriting a key removes its old message from the middle of every backlog, so chunks are short.
Unlike lists, integers and arrays add no work for the garbage collector.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import accumulate, chain, islice
from typing import TypeAlias

CHUNK_LENGTH = 1024
_OFFSET_BITS = 16  # the item size of `array("H")`
_MAX_OFFSET = 0xFFFF
_SCAN_RATIO = 16  # removing one sequence costs about as much as scanning this many
_SHRINK_INTERVAL = 31  # one removal in this many frees a chunk's unused memory
_ONE = ord("1")

_Chunk: TypeAlias = "array[int] | int"


def _pack(floor: int, seqs: Sequence[int]) -> _Chunk:
    """Return the smaller form of a chunk."""
    last = seqs[-1]
    span = last - floor + 1
    if span == len(seqs):
        return (1 << span) - 1
    if span > _OFFSET_BITS * len(seqs):
        return array("H", [seq - floor for seq in seqs])

    digits = bytearray(b"0" * span)  # setting an integer's bits would copy it each time
    for seq in seqs:
        digits[last - seq] = _ONE
    return int(digits, 2)


def _unpack(floor: int, chunk: _Chunk) -> Iterator[int]:
    if not isinstance(chunk, int):
        return (floor + offset for offset in chunk)

    # Split after each set bit. The lengths are then the gaps, and no loop visits the zeros.
    gaps = map(len, f"{chunk:b}"[::-1].replace("1", "\n").splitlines(keepends=True))
    return islice(accumulate(gaps, initial=floor - 1), 1, None)


def _shrink(chunk: _Chunk) -> _Chunk:
    if not isinstance(chunk, int):
        return chunk[:]  # deleting single items never shrinks an array
    is_sparse = chunk.bit_length() > _OFFSET_BITS * chunk.bit_count()
    return array("H", _unpack(0, chunk)) if is_sparse else chunk


def _remove(items: "array[int]", item: int) -> bool:
    position = bisect_left(items, item)
    is_found = position < len(items) and items[position] == item
    if is_found:
        del items[position]
    return is_found


class Backlog:
    """A queue of ascending sequences that supports removal at any position."""

    __slots__ = ("_chunks", "_floors", "_head", "count")

    def __init__(self) -> None:
        self._clear()

    def _clear(self) -> None:
        self._head = array("Q")
        self._chunks: list[_Chunk] = []  # none is empty
        self._floors = array("Q")  # the sequence that each chunk began with
        self.count = 0

    def __iter__(self) -> Iterator[int]:
        if not self._chunks:  # much faster for a watch that keeps up
            return iter(self._head)
        return chain(self._head, chain.from_iterable(map(_unpack, self._floors, self._chunks)))

    def iter_down_from(self, last: int) -> Iterator[int]:
        """Iterate over the sequences up to `last`, descending. Only appends may interleave."""
        for index in reversed(range(-1, bisect_right(self._floors, last))):
            seqs = self._head if index < 0 else [*_unpack(self._floors[index], self._chunks[index])]
            yield from reversed(seqs[: bisect_right(seqs, last)])

    def append(self, seq: int) -> None:
        """Add a sequence that is higher than all that were added before."""
        self.count += 1
        if not self._chunks:
            if self.count <= CHUNK_LENGTH:
                self._head.append(seq)
                return
        elif not isinstance(chunk := self._chunks[-1], int):
            offset = seq - self._floors[-1]
            if len(chunk) < CHUNK_LENGTH and offset <= _MAX_OFFSET:
                chunk.append(offset)
                return
            self._chunks[-1] = _pack(0, chunk)
        self._chunks.append(array("H", (0,)))
        self._floors.append(seq)

    def extend(self, seqs: Sequence[int]) -> None:
        """Add ascending sequences that are higher than all that were added before."""
        start = 0
        while start < len(seqs):
            floor = seqs[start]
            end = min(start + CHUNK_LENGTH, bisect_right(seqs, floor + _MAX_OFFSET))
            self._chunks.append(_pack(floor, seqs[start:end]))
            self._floors.append(floor)
            start = end
        self.count += len(seqs)

    def peek(self, count: int) -> Sequence[int]:
        """Return up to `count` of the lowest sequences."""
        while self._chunks and len(self._head) < count:
            self._head += array("Q", [*_unpack(self._floors.pop(0), self._chunks.pop(0))])
        return self._head[:count]

    def drop_first(self) -> None:
        """Remove the lowest sequence, which `peek` must have returned."""
        del self._head[0]
        self.count -= 1
        if not self.count:
            self._head = array("Q")  # free its memory

    def drop_removed(
        self, removed: Sequence[int], select_stored: Callable[[Iterable[int]], list[int]]
    ) -> None:
        """Drop the sequences of removed messages, in any order. Some may not be in the backlog."""
        if _SCAN_RATIO * len(removed) < self.count:
            for seq in removed:
                self._discard(seq)
        elif self.count and len(kept := select_stored(self)) < self.count:
            self._clear()
            self.extend(kept)

    def _discard(self, seq: int) -> None:
        index = bisect_right(self._floors, seq) - 1
        if index < 0:
            self.count -= _remove(self._head, seq)
            return

        chunk, offset = self._chunks[index], seq - self._floors[index]
        if not isinstance(chunk, int):
            self.count -= _remove(chunk, offset)
        elif chunk >> offset & 1:
            chunk = self._chunks[index] = chunk ^ (1 << offset)
            self.count -= 1

        if not chunk:
            del self._chunks[index], self._floors[index]
        elif seq % _SHRINK_INTERVAL == 0:
            self._chunks[index] = _shrink(chunk)
