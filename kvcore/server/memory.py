"""Detect that the stored messages are about to exhaust the memory that this process may use.

Memory is low when less is free than a margin, which grows with the stored data. The margin is for
network buffers, for indexes that double in size, and for the work of a purge or a restart.

It also lets writes resume after a purge. Python often keeps the freed memory for reuse, so no more
is free than before, but the margin has shrunk.
"""

import os
import platform
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

import psutil

from kvcore import limits
from kvcore.limits import MIB, Nanos
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Storage
from kvcore.storage.memory import MemoryStorage

_RECORD_BYTES = 400  # the approximate cost of a record's objects and index entries
_MIN_STEP_BYTES = 1 * MIB  # received, stored or freed between two measurements
_STEPS_COUNT = 32  # measurements on the way to the margin, which other servers may approach too
_INPUT_COPIES = 4  # of a message on its way to the disk, beyond those made when it arrives
_M_ARENA_MAX = -8  # malloc.h

# By the controller's name in /proc/self/cgroup, which version 2 leaves empty: the files with the
# limit and the usage, and the prefix of the totals in memory.stat.
_CGROUP_FILES = {
    "": ("memory.max", "memory.current", ""),
    "memory": ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_"),
}
# The usage includes these caches, which the kernel can evict. Version 1 doesn't report the last.
_CGROUP_CACHES = ("active_file", "inactive_file", "slab_reclaimable")


def limit_malloc_arenas() -> None:
    """Under `ulimit -v`, keep glibc from reserving 64 MiB for each thread, such as RocksDB's."""
    if sys.platform == "linux" and platform.libc_ver()[0] == "glibc":
        import resource

        if resource.getrlimit(resource.RLIMIT_AS)[0] != resource.RLIM_INFINITY:
            with suppress(ImportError):  # Python can be built without ctypes
                import ctypes

                ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)


def measure_free_bytes(root: Path = Path("/")) -> int:
    """Return how much more memory this process can get, under the tightest of its limits."""
    free = [sys.maxsize]
    for source in (_measure_machine(), _measure_cgroups(root)):
        # Only Linux has cgroups, and a sandbox may hide or empty their files. psutil raises
        # RuntimeError on a macOS that is newer than it knows.
        with suppress(OSError, ValueError, RuntimeError, psutil.Error):
            free.extend(source)
    return min(free)


def _measure_machine() -> Iterator[int]:
    yield psutil.virtual_memory().available
    if sys.platform == "linux":  # `ulimit -v` and `ulimit -d`
        process = psutil.Process()
        usage = process.memory_info()
        for kind, used in ((psutil.RLIMIT_AS, usage.vms), (psutil.RLIMIT_DATA, usage.data)):
            if (limit := process.rlimit(kind)[0]) != psutil.RLIM_INFINITY:
                yield limit - used


def _measure_cgroups(root: Path) -> Iterator[int]:
    """Yield the free bytes of each limited cgroup that contains this process."""
    for line in _read(root / "proc/self/cgroup").splitlines():
        _, controller, path = line.split(":", 2)
        if controller not in _CGROUP_FILES:
            continue
        limit_file, usage_file, prefix = _CGROUP_FILES[controller]
        own = PurePosixPath(path.lstrip("/"))
        # A container may be told the host's path for its cgroup, but sees it mounted at the top.
        for group in (own, *own.parents):
            folder = root / "sys/fs/cgroup" / controller / group
            with suppress(FileNotFoundError):
                if (limit := _read(folder / limit_file)) == "max":
                    continue
                used = int(_read(folder / usage_file))
                stat = dict(map(str.split, _read(folder / "memory.stat").splitlines()))
                cached = sum(int(stat.get(prefix + name, 0)) for name in _CGROUP_CACHES)
                yield int(limit) - used + cached


def _read(path: Path) -> str:
    return os.fsdecode(path.read_bytes()).strip()


class MemoryMonitor:
    """Compares the free memory with the size of those stores that keep their values in memory."""

    def __init__(
        self, stores: Iterable[Storage], measure: Callable[[], int] = measure_free_bytes
    ) -> None:
        self._stores = [each for each in stores if isinstance(each, AppendFile | MemoryStorage)]
        self._measure = measure
        self._measure_at: Nanos = 0
        self._peak_until: Nanos = 0
        self._peak_bytes = 0  # of unsynced input; it counts until `_peak_until`
        self._measured_bytes = 0  # stored and unsynced, at the last measurement
        self._spare_bytes = 0  # free beyond the margin, at the last measurement

    def is_low(self, now: Nanos, unsynced_bytes: int = 0) -> bool:
        """Return whether memory is low, with this much client input on its way to the disk.

        It measures rarely enough to be called for each write.
        """
        # A burst outlasts its fsync: its messages are then applied, and more are half received.
        if unsynced_bytes >= self._peak_bytes or now >= self._peak_until:
            self._peak_until, self._peak_bytes = now + limits.MEASURE_INTERVAL_NS, unsynced_bytes
        stored = 0
        for store in self._stores:
            stored += store.size_bytes + _RECORD_BYTES * len(store)
        total = stored + self._peak_bytes
        step = max(self._spare_bytes // _STEPS_COUNT, _MIN_STEP_BYTES)
        if now >= self._measure_at or abs(total - self._measured_bytes) >= step:
            self._measure_at, self._measured_bytes = now + limits.MEASURE_INTERVAL_NS, total
            # A small store needs less, so that a lesson works on a laptop that is short of memory.
            margin = min(stored, limits.MEMORY_MARGIN_BYTES + stored // 4)
            margin += _INPUT_COPIES * self._peak_bytes
            self._spare_bytes = self._measure() - margin if total >= _MIN_STEP_BYTES else 0
        return self._spare_bytes < 0
