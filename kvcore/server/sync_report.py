"""Report each log file's synced length, so that a power cut can be simulated on a real server.

Killing a process loses no written data, because the page cache survives. A power cut loses some or
all unsynced data. To simulate one, the parent process must know what was synced, so it passes a
path as `--synced-file`. After each fsync, and before the resulting acks, the server writes one
line at the start of that file:

    {"log.00000003": 81920, "rocksdb/db/000012.log": 4096}

Paths are relative to the store directory, and lengths are in bytes. The report needs no fsync of
its own, because it only has to survive the kill.

`truncate_unsynced` then truncates each log at a random point at or after its synced length. A log
missing from the report was created after the last fsync, so it may be truncated anywhere. Files
written as a whole (base files and SSTables) are durable before they are referenced.

A real power cut can also lose directory entries and leave garbage at the end of a file. Only the
simulator's disk models that.
"""

import json
import os
import re
from collections.abc import Mapping
from pathlib import Path
from random import Random
from threading import Lock

from kvcore.storage.files import File, FileSystem, open_file

_LOG = re.compile(r"log\.\d+|\d+\.log")  # the file engine's, and RocksDB's


class SyncReport:
    """The writer of the sync report, a single JSON line at the start of the file `path`."""

    def __init__(self, path: Path) -> None:
        self._file = open_file(path, os.O_CREAT)
        self._lock = Lock()  # syncs come from two threads
        # The lengths that an earlier process reported for its finished logs are still valid.
        self._lengths = _read_report(path)

    def record_sync(self, name: str, length: int) -> None:
        """Report that the first `length` bytes of a file are durable."""
        with self._lock:
            self._lengths[name] = length
            self._write_report()

    def has_entry(self, name: str) -> bool:
        """Return whether the report has an entry for this file."""
        return name in self._lengths

    def replace(self, prefix: str, lengths: Mapping[str, int]) -> None:
        """Replace the synced lengths of all files under the directory `prefix`."""
        with self._lock:
            others = {name: n for name, n in self._lengths.items() if not name.startswith(prefix)}
            self._lengths = others | {prefix + name: n for name, n in lengths.items()}
            self._write_report()

    def forget(self, name: str) -> None:
        """Omit a file from subsequent reports."""
        with self._lock:
            self._lengths.pop(name, None)

    def _write_report(self) -> None:
        self._file.overwrite(json.dumps(self._lengths).encode() + b"\n")


def _read_report(path: Path) -> dict[str, int]:
    line = path.read_bytes().partition(b"\n")[0]
    return dict(json.loads(line)) if line else {}


class _ReportedFile:
    """A file wrapper that reports its durable length after each fsync."""

    __slots__ = ("_file", "_length", "_name", "_report")

    def __init__(self, file: File, name: str, length: int, report: SyncReport) -> None:
        self._file = file
        self._name = name
        self._length = length
        self._report = report

    def write(self, data: bytes) -> None:
        """Append all of `data` to the file."""
        self._file.write(data)
        self._length += len(data)

    def extend(self, length: int) -> None:
        """Preallocate file space up to `length` bytes."""
        self._file.extend(length)

    def truncate(self, length: int) -> None:
        """Truncate the file to `length` bytes."""
        self._file.truncate(length)
        self._length = length

    def sync(self) -> None:
        """Run an fsync, and report the length that the file had when it began."""
        length = self._length
        self._file.sync()
        self._report.record_sync(self._name, length)

    def close(self) -> None:
        """Close the underlying file."""
        self._file.close()


class ReportedFiles:
    """A `storage.files.FileSystem` whose files report their syncs."""

    def __init__(self, fs: FileSystem, report: SyncReport) -> None:
        self._fs = fs
        self._report = report
        self.path = fs.path
        self.lock = fs.lock
        self.names = fs.names
        self.read = fs.read
        self.rewrite = fs.rewrite
        self.overwrite = fs.overwrite
        self.sync_directory = fs.sync_directory
        self.free_bytes = fs.free_bytes
        self.close = fs.close

    def create(self, name: str) -> File:
        """Create an empty file that reports its fsyncs."""
        self._report.forget(name)
        self._report_older(name)
        return _ReportedFile(self._fs.create(name), name, 0, self._report)

    def append(self, name: str, length: int) -> File:
        """Truncate an existing file to `length` bytes and open it for appending."""
        self._report_older(name)
        return _ReportedFile(self._fs.append(name, length), name, length, self._report)

    def _report_older(self, name: str) -> None:
        """Report unlisted older logs as durable: each was synced before the next was created."""
        for older in self._fs.names():
            if _LOG.fullmatch(older) and older < name and not self._report.has_entry(older):
                self._report.record_sync(older, Path(self._fs.path(older)).stat().st_size)

    def remove(self, name: str) -> None:
        """Remove a file and its entry in the report."""
        self._fs.remove(name)  # first, because a log that is not in the report counts as unsynced
        self._report.forget(name)


def truncate_unsynced(store_dir: str | Path, report: str | Path, rng: Random) -> int:
    """Simulate a power cut by truncating a dead server's logs, and return the bytes lost.

    `report` is the file that was passed as `--synced-file`. It is empty if the server was killed
    before its first fsync.
    """
    synced = _read_report(Path(report))
    lost = 0
    root = Path(store_dir)
    for path in sorted(root.rglob("*")):
        if path.is_file() and _LOG.fullmatch(path.name):
            written = path.read_bytes().rstrip(b"\0")  # strip preallocated space
            durable = synced.get(path.relative_to(root).as_posix(), 0)
            size = max(len(written), min(durable, path.stat().st_size))
            durable = min(durable, size)
            new_size = rng.randint(durable, size)
            os.truncate(path, new_size)
            lost += size - new_size
    return lost
