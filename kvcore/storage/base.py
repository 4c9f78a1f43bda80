"""The interface and durability contract of all storage engines.

**After a crash, the store holds a prefix of the written batches that includes every synced one.**
Batches are atomic, so a message and its applied index always survive together. They survive in
order, so no record outlives one that it depends on. Only `sync` guarantees durability, so a write
must not be acknowledged before it returns.

A server reads directly but passes its writes to the driver as effects, so that tests can inject a
crash between any write and its fsync.

Writes invalidate iterators. To read across writes, take a `View`, a cheap point-in-time snapshot.
Close it afterward, since the engine retains old values for it. There are no read-write
transactions.
"""

from collections.abc import Iterator
from typing import Protocol, TypeAlias

from msgspec import Struct

from kvcore.limits import Nanos

Write: TypeAlias = tuple[bytes, bytes | None]  # key and value; None deletes the key


class Batch(Struct):
    """Writes that are applied atomically and in order.

    `ranges` holds half-open key ranges `[start, end)`, which are deleted before `writes` apply.
    """

    writes: list[Write] = []
    ranges: list[tuple[bytes, bytes]] = []

    def __bool__(self) -> bool:
        return bool(self.writes or self.ranges)


class Reader(Protocol):
    """Read access to a store whose keys are ordered bytewise."""

    def get(self, key: bytes) -> bytes | None:
        """Return a key's value, which may be empty, or None if the key is absent."""

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the pairs in `[start, end)` in key order. Only a view's scan survives writes."""


class View(Reader, Protocol):
    """A point-in-time snapshot of a store, unaffected by later writes."""

    def close(self) -> None:
        """Release the old values retained for this view. Later reads are an error."""


class Storage(Reader, Protocol):
    """A storage engine. `write` makes a batch visible to reads; only `sync` makes it durable.

    Both raise `StorageError` on an I/O error. Data may have been lost by then, so all later writes
    and syncs fail too: fsync is never retried. A full disk is recoverable: `sync` raises
    `DiskFullError` until space is freed. `sync` may run concurrently in another thread.
    """

    def view(self) -> View:
        """Return a point-in-time view of the store. The caller must close it."""

    def write(self, batch: Batch) -> None:
        """Apply a batch atomically and make it visible to reads."""

    def sync(self) -> None:
        """Return once everything written before the call is durable."""

    def available_bytes(self) -> int:
        """Return the bytes available for client data, at most `limits.MAX_DISK_REPORT_BYTES`.

        Some extra space is held back for the server's own writes. A negative result means that
        writes must wait for free space.
        """

    def run_maintenance(self) -> Nanos | None:
        """Do a few milliseconds of background work, such as compaction, shortly after a write.

        Returns:
            The delay in nanoseconds before the next call, or None to wait for the next write.
        """

    def close(self) -> None:
        """Sync, then release files and locks."""


class StorageError(Exception):
    """The store can't be opened, read or written. The message suggests a remedy."""


class DiskFullError(StorageError):
    """The disk is full. Writes are queued in memory, readable but not yet durable."""


class DamagedStoreError(StorageError):
    """Synced data is missing or corrupt.

    The message suggests no remedy, because the safe one depends on whether the server has peers.
    """
