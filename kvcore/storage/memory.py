"""The `memory` engine: a dict with a sorted key index and copy-on-write views.

A view starts as an empty undo table. Before a write changes a key, it saves the old value in each
open view that doesn't have one yet. A view reads its table first and the store second. Views are
therefore free to create, and cost writers one saved value per changed key while open.

The `file` engine also serves its reads from this class.
"""

from collections.abc import Iterator, Sequence

from kvcore.limits import MAX_DISK_REPORT_BYTES, Nanos
from kvcore.storage.base import Batch, StorageError
from kvcore.storage.ordered import SortedKeys

SLICE_KEYS = 256  # the number of keys that a scan reads ahead


class MemoryView:
    """A point-in-time view of a `MemoryStorage`, unaffected by later writes."""

    __slots__ = ("_open", "_saved", "_saved_keys", "_store")

    def __init__(self, store: "MemoryStorage") -> None:
        self._store = store
        self._saved: dict[bytes, bytes | None] = {}  # None: the key was absent
        self._saved_keys = SortedKeys(b"")
        self._open = True

    def save(self, key: bytes, old: bytes | None) -> None:
        """Save a key's old value. The store calls this before changing the key."""
        if key not in self._saved:
            self._saved[key] = old
            self._saved_keys.add(key)

    def get(self, key: bytes) -> bytes | None:
        """Return the value that the key had when the view was taken."""
        self._check_open()
        return self._saved[key] if key in self._saved else self._store.get(key)

    def scan(self, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes]]:
        """Yield the view's key-value pairs in `[start, end)` in key order."""
        while items := self._read_batch(start, end):
            for key, value in items:
                if value is not None:
                    yield key, value
            # Appending a zero byte gives the smallest key that sorts after the last one.
            start = items[-1][0] + b"\x00"

    def close(self) -> None:
        """Release the saved values. Idempotent."""
        if self._open:
            self._open = False
            self._store.release_view(self)
            self._saved.clear()

    def _read_batch(self, start: bytes, end: bytes | None) -> list[tuple[bytes, bytes | None]]:
        """Return the next batch of pairs, merging the store's keys with the saved ones."""
        self._check_open()
        current_keys = self._store.first_keys(start, end, SLICE_KEYS)
        saved_keys = self._saved_keys.first(start, end, SLICE_KEYS)
        merged_keys = sorted(dict.fromkeys(current_keys + saved_keys))[:SLICE_KEYS]
        return [(key, self.get(key)) for key in merged_keys]

    def _check_open(self) -> None:
        if not self._open:
            raise StorageError("this view is closed")


class MemoryStorage:
    """An in-memory `Storage` engine with no durability."""

    __slots__ = ("_keys", "_values", "_views", "size_bytes")

    def __init__(self) -> None:
        self.size_bytes = 0  # of all keys and values
        self._values: dict[bytes, bytes] = {}
        self._keys = SortedKeys(b"")
        self._views: list[MemoryView] = []

    def __len__(self) -> int:
        return len(self._values)

    def get(self, key: bytes) -> bytes | None:
        """Return a key's value, or None if it is absent."""
        return self._values.get(key)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the pairs in `[start, end)` in key order. Use a view to scan across writes."""
        while keys := self._keys.first(start, end, SLICE_KEYS):
            for key in keys:
                yield key, self._values[key]
            start = keys[-1] + b"\x00"

    def first_keys(self, start: bytes, end: bytes | None, count: int) -> list[bytes]:
        """Return the first `count` keys in `[start, end)`."""
        return self._keys.first(start, end, count)

    def keys_in(self, ranges: Sequence[tuple[bytes, bytes]]) -> list[bytes]:
        """Return all keys in the given half-open ranges."""
        return [key for start, end in ranges for key in self._keys.between(start, end)]

    def view(self) -> MemoryView:
        """Return a point-in-time view of the store. The caller must close it."""
        view = MemoryView(self)
        self._views.append(view)
        return view

    def release_view(self, view: MemoryView) -> None:
        """Stop keeping old values for a view; its `close` calls this."""
        self._views.remove(view)

    def write(self, batch: Batch) -> None:
        """Delete the batch's ranges, then apply its writes in order."""
        values, keys, views = self._values, self._keys, self._views
        size = self.size_bytes

        for start, end in batch.ranges:
            emptied = keys.take_range(start, end)
            old_values = list(map(values.pop, emptied))
            size -= sum(map(len, emptied)) + sum(map(len, old_values))
            for view in views:
                for key, old in zip(emptied, old_values, strict=True):
                    view.save(key, old)

        # Collect deleted keys, because removing many from the sorted index at once is faster.
        deleted: list[bytes] = []  # deleted, and still in `keys`
        for key, value in batch.writes:
            before = values.get(key)
            for view in views:
                view.save(key, before)
            if before is not None:
                size -= len(before)
            if value is not None:
                size += len(value)
                if before is None:
                    size += len(key)
                    # This key may be in `deleted`, and the index must not hold it twice.
                    keys.remove_all(deleted)
                    deleted.clear()
                    keys.add(key)
                values[key] = value
            elif before is not None:
                size -= len(key)
                deleted.append(key)
                del values[key]

        keys.remove_all(deleted)
        self.size_bytes = size

    def sync(self) -> None:
        """Do nothing: memory storage is not durable."""

    def available_bytes(self) -> int:
        """Return the maximum, since memory storage uses no disk space."""
        return MAX_DISK_REPORT_BYTES

    def run_maintenance(self) -> Nanos | None:
        """Do nothing: memory storage needs no compaction."""
        return None

    def close(self) -> None:
        """Do nothing: there are no files or locks to release."""
