"""A sorted key index to accompany a dict. Stores use it for keys, and streams for subjects.

Inserting into one sorted list moves half of it, and a balanced tree is slow in Python. This index
is a list of short sorted chunks, so an insertion moves a few kilobytes at most. Adding or removing
a key takes about a microsecond at any size, and each key costs 8 bytes.

`_floors[i]` is at most the smallest key of chunk i, and greater than every key of the previous
chunk. It may be stale, which is harmless. `_floors[0]` is the smallest possible key, so every key
maps to a chunk.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator, Sequence
from typing import Generic, TypeVar

CHUNK_KEYS = 512
_REBUILD_THRESHOLD = 16  # rebuild only to remove more than 16 keys and at least 1/16 of all keys

Key = TypeVar("Key", str, bytes)


class SortedKeys(Generic[Key]):
    """A sorted set of str or bytes keys with range queries. Pass the empty key as `least`."""

    __slots__ = ("_chunks", "_floors", "_least")

    def __init__(self, least: Key) -> None:
        self._least: Key = least
        self._chunks: list[list[Key]] = [[]]
        self._floors: list[Key] = [least]

    def __len__(self) -> int:
        return sum(map(len, self._chunks))

    def add(self, key: Key) -> None:
        """Add a key that is not present."""
        index = bisect_right(self._floors, key) - 1
        chunk = self._chunks[index]
        if not chunk or key > chunk[-1]:
            if len(chunk) >= CHUNK_KEYS:  # ascending keys leave full chunks behind them
                self._chunks.insert(index + 1, [key])
                self._floors.insert(index + 1, key)
            else:
                chunk.append(key)
            return

        insort(chunk, key)
        if len(chunk) > CHUNK_KEYS:
            half = CHUNK_KEYS // 2
            self._chunks.insert(index + 1, chunk[half:])
            self._floors.insert(index + 1, chunk[half])
            del chunk[half:]

    def remove(self, key: Key) -> None:
        """Remove a key that is present."""
        index = bisect_right(self._floors, key) - 1
        chunk = self._chunks[index]
        position = bisect_left(chunk, key)
        assert chunk[position] == key, "removed a key that is not there"
        del chunk[position]
        if len(chunk) < CHUNK_KEYS // 4:
            self._shrink(index)

    def remove_all(self, keys: Sequence[Key]) -> None:
        """Remove distinct keys that are present, rebuilding the index if there are many."""
        if len(keys) <= _REBUILD_THRESHOLD or _REBUILD_THRESHOLD * len(keys) < len(self):
            for key in keys:
                self.remove(key)
            return

        removed = frozenset(keys)
        remaining = [key for chunk in self._chunks for key in chunk if key not in removed]
        chunk_starts = range(0, len(remaining), CHUNK_KEYS) or range(1)
        self._chunks = [remaining[index : index + CHUNK_KEYS] for index in chunk_starts]
        self._floors = [self._least] + [chunk[0] for chunk in self._chunks[1:]]

    def take_range(self, start: Key, end: Key) -> list[Key]:
        """Remove and return the keys of `[start, end)`, ascending."""
        taken: list[Key] = []
        index = bisect_right(self._floors, start) - 1
        while index < len(self._chunks):
            chunk = self._chunks[index]
            low, high = bisect_left(chunk, start), bisect_left(chunk, end)
            taken += chunk[low:high]
            del chunk[low:high]
            if chunk and chunk[-1] >= end:
                break
            if not chunk and len(self._chunks) > 1:
                self._drop(index)
            else:
                index += 1
        return taken

    def first(self, start: Key, end: Key | None, count: int) -> list[Key]:
        """Return the first `count` keys in `[start, end)`. An `end` of None is unbounded."""
        keys: list[Key] = []
        index = bisect_right(self._floors, start) - 1
        while index < len(self._chunks) and len(keys) < count:
            chunk = self._chunks[index]
            low = bisect_left(chunk, start)
            high = len(chunk) if end is None else bisect_left(chunk, end)
            keys += chunk[low : min(high, low + count - len(keys))]
            if high < len(chunk):
                break
            index += 1
        return keys

    def between(self, start: Key, end: Key | None) -> list[Key]:
        """Return all keys in `[start, end)`, ascending."""
        keys: list[Key] = []
        for chunk, low, high in self._chunk_slices(start, end):
            keys += chunk if high - low == len(chunk) else chunk[low:high]
        return keys

    def count(self, start: Key, end: Key | None) -> int:
        """Count the keys in `[start, end)` without iterating over them."""
        return sum(high - low for _, low, high in self._chunk_slices(start, end))

    def _chunk_slices(self, start: Key, end: Key | None) -> Iterator[tuple[list[Key], int, int]]:
        """Yield each chunk that overlaps `[start, end)`, with the slice bounds of the overlap."""
        index = bisect_right(self._floors, start) - 1
        last = len(self._chunks) - 1 if end is None else bisect_left(self._floors, end) - 1
        for position in range(index, max(last, index) + 1):
            chunk = self._chunks[position]
            low = bisect_left(chunk, start) if position == index else 0
            high = len(chunk) if end is None or position < last else bisect_left(chunk, end)
            yield chunk, low, max(low, high)

    def _shrink(self, index: int) -> None:
        """Merge an undersized chunk with the next one, or drop it if it is empty."""
        chunk = self._chunks[index]
        if not chunk and len(self._chunks) > 1:
            self._drop(index)
        elif index + 1 < len(self._chunks):
            after = self._chunks[index + 1]
            if len(chunk) + len(after) <= CHUNK_KEYS // 2:
                chunk += after
                self._drop(index + 1)

    def _drop(self, index: int) -> None:
        del self._chunks[index]
        del self._floors[index]
        self._floors[0] = self._least
