"""A write buffer that gives read-your-writes within one event-loop iteration.

A server passes its writes to the driver as one batch per iteration, but each command must see the
effects of the previous ones. An `Overlay` buffers the writes in a dict and serves reads from there
first. `take` returns the batch, which the driver writes before the next event. State machines use
this class under the alias `Records`.

A view includes the buffered writes, so it reflects exactly the state machine's applied index.
"""

from collections.abc import Iterator
from typing import TypeAlias

from kvcore.storage.base import Batch, Reader, Storage, View


class Layer:
    """Buffered writes and range deletions, layered over another reader."""

    __slots__ = ("_below", "_ranges", "_writes")

    def __init__(
        self,
        below: Reader,
        writes: dict[bytes, bytes | None],
        ranges: list[tuple[bytes, bytes]],
    ) -> None:
        self._below = below
        self._writes = writes
        self._ranges = ranges

    def get(self, key: bytes) -> bytes | None:
        """Return a key's buffered value, falling back to the underlying reader."""
        if key in self._writes:
            return self._writes[key]
        return None if self._ranges and self._is_range_deleted(key) else self._below.get(key)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the merged pairs in `[start, end)` in key order. Don't write during the scan."""
        buffered_keys = sorted(key for key in self._writes if start <= key < end)
        position = 0
        for key, value in self._below.scan(start, end):
            while position < len(buffered_keys) and buffered_keys[position] < key:
                yield from self._buffered_pair(buffered_keys[position])
                position += 1
            if position < len(buffered_keys) and buffered_keys[position] == key:
                yield from self._buffered_pair(key)
                position += 1
            elif not self._is_range_deleted(key):
                yield key, value

        for key in buffered_keys[position:]:
            yield from self._buffered_pair(key)

    def _buffered_pair(self, key: bytes) -> Iterator[tuple[bytes, bytes]]:
        value = self._writes[key]
        if value is not None:
            yield key, value

    def _is_range_deleted(self, key: bytes) -> bool:
        return any(start <= key < end for start, end in self._ranges)


class OverlayView(Layer):
    """A point-in-time view of an overlay, including its buffered writes. It must be closed."""

    __slots__ = ("_open_views", "_view")

    def __init__(
        self,
        view: View,
        writes: dict[bytes, bytes | None],
        ranges: list[tuple[bytes, bytes]],
        open_views: set[View],
    ) -> None:
        super().__init__(view, writes, ranges)
        self._view = view
        self._open_views = open_views
        open_views.add(view)

    def close(self) -> None:
        """Close the underlying storage view."""
        self._view.close()
        self._open_views.discard(self._view)


class Overlay(Layer):
    """A store with the current event-loop iteration's writes buffered on top."""

    __slots__ = ("_storage", "open_views")

    def __init__(self, storage: Storage) -> None:
        super().__init__(storage, {}, [])
        self._storage = storage
        self.open_views: set[View] = set()  # lets a fault run detect a leak

    def put(self, key: bytes, value: bytes) -> None:
        """Set a key."""
        self._writes[key] = value

    def delete(self, key: bytes) -> None:
        """Delete a key, present or not."""
        if key in self._writes and self._below.get(key) is None:
            del self._writes[key]  # the key never reached the store, so skip both writes
        else:
            self._writes[key] = None

    def delete_range(self, start: bytes, end: bytes) -> None:
        """Delete every key of `[start, end)`."""
        # Drop earlier writes in the range, because a batch applies its writes after its ranges.
        for key in [key for key in self._writes if start <= key < end]:
            del self._writes[key]
        self._ranges.append((start, end))

    def take(self) -> Batch:
        """Return and clear the buffered batch. The caller must write it before the next read."""
        batch = Batch(list(self._writes.items()), self._ranges)
        self._writes = {}
        self._ranges = []
        return batch

    def view(self) -> OverlayView:
        """Return a point-in-time view, including buffered writes. The caller must close it."""
        view = self._storage.view()
        return OverlayView(view, dict(self._writes), list(self._ranges), self.open_views)


Records: TypeAlias = Overlay
