"""A simulated disk that can lose unsynced data in a power cut.

A write goes to the operating system's page cache, and an fsync flushes it to the disk. A power cut
loses the cache. Killing a process does not, so tests that kill processes cannot detect a missing
fsync. This file system models the cache and the disk separately. After a power cut:

- A file keeps all synced bytes and a prefix of the rest. That prefix may end in zeros or garbage,
  because pages are written in any order.
- Preallocated space reads as zeros. An unsynced change of its size either survives or is lost.
- Each create or remove since the last directory fsync either survives or is lost.
- A file that is overwritten in place has its old contents, its new ones, or a mix of both.

A seeded random generator decides what survives. `fail` injects an I/O error. As on Linux, the data
of a failed fsync is lost even if the next fsync succeeds. `damage` and `damage_file` corrupt
stored bytes. A write that exceeds `capacity` stores as much as fits and then fails.

An fsync is instantaneous here; `process.py` adds its latency.
"""

from errno import ENOSPC
from random import Random
from typing import Literal, TypeAlias, get_args

from msgspec import Struct

from kvcore.storage.base import StorageError

DamageKind: TypeAlias = Literal["truncate", "zero", "flip", "delete"]
DAMAGE_KINDS: tuple[DamageKind, ...] = get_args(DamageKind)


class _Inode(Struct):
    """A file's contents in the page cache (`cache`) and on the disk (`disk`).

    `lost` is the byte range of a failed fsync. It stays readable, but no later fsync persists it.
    """

    cache: bytearray = bytearray()
    disk: bytearray = bytearray()
    lost: tuple[int, int] = (0, 0)
    clean: int = 0  # length of the prefix that is identical in `cache` and `disk`
    padded_length: int = 0  # preallocation: zeros follow the written bytes up to this length
    synced_padded_length: int = 0
    reserved_length: int = 0  # writes up to this length need no free space
    is_overwritten: bool = False

    @property
    def used_bytes(self) -> int:
        """The disk space that the file occupies."""
        return max(len(self.cache), self.reserved_length)


_DirectoryChange: TypeAlias = tuple[str, _Inode | None]  # name and new content; None: removed


class DiskFile:
    """A `storage.files.File` on a simulated disk."""

    __slots__ = ("_disk", "_inode", "_power_cuts_at_open")

    def __init__(self, disk: "SimulatedDisk", inode: _Inode) -> None:
        self._disk = disk
        self._inode = inode
        self._power_cuts_at_open = disk.power_cuts

    def write(self, data: bytes) -> None:
        """Append to the file in the page cache."""
        self._check_handle()
        error = self._disk.pop_failure("write")
        if error is not None:
            self._inode.cache += data[: len(data) // 2]  # a partial write, as on a full disk
            raise error
        free = self._writable_bytes()
        if free is not None and len(data) > free:
            self._inode.cache += data[:free]
            raise OSError(ENOSPC, "No space left on device")
        self._inode.cache += data
        self._disk.written_bytes += len(data)

    def extend(self, length: int) -> None:
        """Preallocate the file up to `length` bytes; do nothing if the disk lacks the space."""
        self._check_handle()
        inode, free = self._inode, self._writable_bytes()
        if free is None or length - len(inode.cache) <= free:
            inode.padded_length = max(inode.padded_length, length)
            inode.reserved_length = max(inode.reserved_length, length)

    def _writable_bytes(self) -> int | None:
        free = self._disk.free_bytes()
        return None if free is None else free + self._inode.used_bytes - len(self._inode.cache)

    def truncate(self, length: int) -> None:
        """Truncate the file. The next fsync makes the new length durable."""
        self._check_handle()
        _truncate_inode(self._inode, length)

    def sync(self) -> None:
        """Flush the file from the page cache to the disk (fsync)."""
        self._check_handle()
        inode = self._inode
        error = self._disk.pop_failure("sync")
        if error is not None:
            inode.lost = (len(inode.disk), len(inode.cache))
            raise error
        start, end = inode.lost
        clean_length = min(inode.clean, start) if end > start else inode.clean
        del inode.disk[clean_length:]  # copy only the dirty bytes
        inode.disk += inode.cache[clean_length:]
        if end > start:
            inode.disk[start:end] = bytes(end - start)
        inode.clean = start if end > start else len(inode.cache)
        inode.synced_padded_length = inode.padded_length
        self._disk.syncs += 1

    def close(self) -> None:
        """Do nothing: closing a file does not sync it."""

    def _check_handle(self) -> None:
        assert self._power_cuts_at_open == self._disk.power_cuts, (
            "file handle used after a power cut"
        )


class SimulatedDisk:
    """A `storage.files.FileSystem` with a simulated page cache."""

    def __init__(self, rng: Random, name: str = "disk") -> None:
        self.power_cuts = 0
        self.syncs = 0  # file and directory fsyncs
        self.written_bytes = 0
        self.capacity: int | None = None  # total bytes; None for unlimited
        self._rng = rng
        self._name = name
        self._locked = False
        self._cached: dict[str, _Inode] = {}
        self._durable: dict[str, _Inode] = {}
        self._pending: list[_DirectoryChange] = []  # unsynced directory changes
        self._failures: dict[str, OSError] = {}

    def path(self, name: str) -> str:
        """Return a pseudo-path for error messages."""
        return f"{self._name}:{name}"

    def lock(self) -> None:
        """Lock the disk until `close` or a power cut.

        Raises:
            StorageError: The disk is already locked.
        """
        if self._locked:
            raise StorageError(f"{self._name} is in use by another server")
        self._locked = True

    def names(self) -> list[str]:
        """Return the sorted names of all files."""
        return sorted(self._cached)

    def read(self, name: str) -> bytes:
        """Return a file's contents, including unsynced data."""
        inode = self._inode(name)
        return bytes(inode.cache).ljust(inode.padded_length, b"\0")

    def create(self, name: str) -> DiskFile:
        """Create a file. Its directory entry is durable after `sync_directory`."""
        self._raise_failure("create")
        inode = _Inode()
        self._change_directory((name, inode))
        return DiskFile(self, inode)

    def append(self, name: str, length: int) -> DiskFile:
        """Truncate a file to `length` bytes and open it for appending, without an fsync."""
        inode = self._inode(name)
        _truncate_inode(inode, length)
        return DiskFile(self, inode)

    def rewrite(self, name: str, start: int, data: bytes) -> None:
        """Rewrite identical bytes, so that the next fsync persists data that a failed one lost."""
        inode = self._inode(name)
        assert inode.cache[start : start + len(data)] == data, "a rewrite must not change data"
        if start <= inode.lost[0] and inode.lost[1] <= start + len(data):
            inode.lost = (0, 0)

    def overwrite(self, name: str, data: bytes) -> None:
        """Replace the start of a file in the page cache, creating the file if needed."""
        if name not in self._cached:
            self._cached[name] = self._durable[name] = _Inode()  # a power cut may leave it empty
        inode = self._cached[name]
        inode.cache[: len(data)], inode.is_overwritten = data, True

    def remove(self, name: str) -> None:
        """Remove a file. A power cut before `sync_directory` may bring it back."""
        self._inode(name)
        self._change_directory((name, None))

    def sync_directory(self) -> None:
        """Make all directory entries durable, but not the files' contents."""
        self._raise_failure("sync")
        self._durable = dict(self._cached)
        self._pending = []
        self.syncs += 1

    def free_bytes(self) -> int | None:
        """Return the free space in bytes (never negative), or None if capacity is unlimited."""
        return None if self.capacity is None else max(0, self.capacity - self.used_bytes())

    def used_bytes(self) -> int:
        """Return the total size of all files in bytes."""
        return sum(inode.used_bytes for inode in self._cached.values())

    def fill(self, free_bytes: int) -> None:
        """Let only `free_bytes` more be written, even into preallocated space.

        This is the worst case: on a copy-on-write file system, preallocation guarantees nothing.
        """
        for inode in self._cached.values():
            inode.reserved_length = 0
        self.capacity = self.used_bytes() + free_bytes

    def close(self) -> None:
        """Unlock the disk."""
        self._locked = False

    def power_cut(self) -> None:
        """Discard a random part of the unsynced data and invalidate all open file handles."""
        self.power_cuts += 1
        for change in self._pending:
            if self._rng.random() < 0.5:
                _apply_change(self._durable, change)
        for inode in self._durable.values():
            inode.disk = bytearray(self._draw_surviving_data(inode))
            inode.cache, inode.lost = bytearray(inode.disk), (0, 0)
            inode.clean = len(inode.cache)
            _recover_padding(inode)
        self._cached = dict(self._durable)
        self._pending = []
        self._failures = {}
        self._locked = False

    def fail(self, call: str, error: OSError) -> None:
        """Make the next `write`, `sync` or `create` raise `error`."""
        self._failures[call] = error

    def repair(self) -> bool:
        """Cancel pending injected errors and the capacity limit. Return whether there were any."""
        was_faulty = bool(self._failures) or self.capacity is not None
        self._failures = {}
        self.capacity = None
        return was_faulty

    def damage(self, name: str, offset: int, mask: int = 0x01) -> None:
        """Flip the `mask` bits of one byte, both on the disk and in the page cache."""
        inode = self._inode(name)
        if len(inode.cache) <= offset < inode.padded_length:
            raise ValueError(f"byte {offset} of {name} is preallocated and holds no data")
        inode.cache[offset] ^= mask
        if offset < len(inode.disk):
            inode.disk[offset] ^= mask

    def damage_file(self, name: str, kind: DamageKind, rng: Random) -> None:
        """Apply `damage_bytes` to a file that is not open, on the disk and in the page cache."""
        data = damage_bytes(self.read(name), kind, rng)
        inode = None if data is None else _Inode(bytearray(data), bytearray(data))
        self._pending = [change for change in self._pending if change[0] != name]
        for names in (self._cached, self._durable):
            _apply_change(names, (name, inode))

    def damage_random_file(self, rng: Random) -> tuple[str, DamageKind]:
        """Damage one file, usually a log, and return its name and the kind of damage."""
        names = self.names()
        name = rng.choices(names, [4 if name.startswith("log.") else 1 for name in names])[0]
        kind = rng.choice(DAMAGE_KINDS)
        self.damage_file(name, kind, rng)
        return name, kind

    def pop_failure(self, call: str) -> OSError | None:
        """Remove and return the injected error for this call, if there is one."""
        return self._failures.pop(call, None)

    def _draw_surviving_data(self, inode: _Inode) -> bytes:
        """Return the synced data plus a random, possibly torn, prefix of the unsynced data."""
        cache, disk, rng = bytes(inode.cache), bytes(inode.disk), self._rng
        if inode.is_overwritten:
            # A separate generator, so that this file does not affect which data a seed loses.
            torn = cache[: len(cache) // 2] + disk[len(cache) // 2 :]
            return Random(cache).choice((disk, cache, cache, torn))
        if not cache.startswith(disk):  # truncated, or lost by a failed fsync
            return disk
        rest = cache[len(disk) : rng.randint(len(disk), len(cache))]
        damaged = rng.randint(0, len(rest)) if rng.random() < 0.5 else 0
        tail = bytes(damaged) if rng.random() < 0.5 else rng.randbytes(damaged)
        return disk + rest[: len(rest) - damaged] + tail

    def _inode(self, name: str) -> _Inode:
        if name not in self._cached:
            raise FileNotFoundError(2, "no such file", self.path(name))
        return self._cached[name]

    def _change_directory(self, change: _DirectoryChange) -> None:
        _apply_change(self._cached, change)
        self._pending.append(change)

    def _raise_failure(self, call: str) -> None:
        error = self.pop_failure(call)
        if error is not None:
            raise error


def damage_bytes(data: bytes, kind: DamageKind, rng: Random) -> bytes | None:
    """Return a file's contents after damage at a random place, or None if it is deleted."""
    if kind == "delete":
        return None
    written = len(data.rstrip(b"\0"))  # damage to preallocated space would test nothing
    if not written:
        return data[: len(data) // 2]
    start = rng.randrange(written)
    if kind == "flip":
        return data[:start] + bytes([data[start] ^ 1 << rng.randrange(8)]) + data[start + 1 :]
    start = rng.choice((0, start, start, max(start, written - 100)))
    if kind == "truncate":
        return data[:start]
    end = rng.choice((rng.randint(start + 1, written), written))
    return data[:start] + bytes(end - start) + data[end:]


def _recover_padding(inode: _Inode) -> None:
    # Use a separate generator, so that preallocation does not affect which data a seed loses.
    length = Random(len(inode.disk)).choice((inode.padded_length, inode.synced_padded_length))
    inode.padded_length = inode.synced_padded_length = length
    inode.reserved_length = min(inode.reserved_length, length)


def _truncate_inode(inode: _Inode, length: int) -> None:
    del inode.cache[length:]
    inode.cache += bytes(length - len(inode.cache))  # padding can complete a record that ends in 0
    inode.padded_length = inode.reserved_length = 0
    inode.clean = min(inode.clean, length)
    inode.lost = (min(inode.lost[0], length), min(inode.lost[1], length))


def _apply_change(names: dict[str, _Inode], change: _DirectoryChange) -> None:
    name, inode = change
    if inode is None:
        names.pop(name, None)
    else:
        names[name] = inode
