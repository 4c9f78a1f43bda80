"""Crash recovery for the file engine: select the log files and replay them.

Log files are numbered, and only the oldest is ever removed, so a store is the consecutive run that
ends with the newest file. A power cut can resurrect removed files. Those before a gap, or before
the oldest file that a record names as needed, are obsolete. If the run starts after that file, data
is missing and recovery fails. It also fails if the run ends before the sync marker (`marker.py`).

Replaying an obsolete file is harmless if all later ones follow, because the last write wins.
"""

from collections.abc import Iterator

from msgspec import Struct

from kvcore.storage.base import Batch, DamagedStoreError
from kvcore.storage.files import FileSystem
from kvcore.storage.marker import check_marker
from kvcore.storage.memory import MemoryStorage
from kvcore.storage.records import RecordReader
from kvcore.structs import FrozenStruct


def log_name(generation: int) -> str:
    """Return the name of the log file with this number."""
    return f"log.{generation:08d}"


class StoredFile(FrozenStruct):
    """The metadata of a rotated log file. `first_record` is the number of its first record."""

    name: str
    generation: int
    size: int
    first_record: int


class Recovery(Struct):
    """A replay of the log files into `live`, tracking which file last wrote each key.

    `older` lists the files before the last. The last file has `end` valid bytes (0 if it must be
    recreated), of which `synced_bytes` are known to be durable.
    """

    fs: FileSystem
    live: MemoryStorage
    generation_by_key: dict[bytes, int]
    older: list[StoredFile] = []
    obsolete_files: list[str] = []
    generation: int = 1  # of the last log
    first_record: int = 1  # of the last log
    records: int = 0
    end: int = 0
    synced_bytes: int = 0
    dropped: str = ""
    marker_warning: str = ""
    _oldest: int = 0  # the oldest log file that a record names as still needed

    def run(self) -> None:
        """Replay all log files.

        Raises:
            DamagedStoreError: A file is corrupt or missing.
            OSError: A file can't be read.
        """
        names = self.fs.names()
        logs = _generations(names)
        self.generation = first = max(logs, default=1)
        while first - 1 in logs:
            first -= 1
        for generation in range(first, self.generation + 1):
            if generation in logs:
                self._read_log(generation, is_first=generation == first)

        last = self.fs.path(log_name(self.generation))
        if first > max(self._oldest, 1):
            missing = self.fs.path(log_name(first - 1))
            raise DamagedStoreError(f"{missing} is missing, or {last} has lost its end")
        self.marker_warning = check_marker(self.fs, self.records, f"{last} or its successor")

        # Forget deleted keys, or compaction would treat them as live and copy their tombstones.
        for key in [key for key in self.generation_by_key if self.live.get(key) is None]:
            del self.generation_by_key[key]

        self.older = [file for file in self.older if file.generation >= self._oldest]
        kept = [file.name for file in self.older]
        if self.generation in logs:
            kept.append(log_name(self.generation))
        self.obsolete_files = [
            name for name in map(log_name, logs) if name in names and name not in kept
        ]

    def _read_log(self, generation: int, *, is_first: bool) -> None:
        name, is_last = log_name(generation), generation == self.generation
        data = self.fs.read(name)
        reader = RecordReader(self.fs.path(name), data, torn_allowed=is_last)
        header = reader.header(generation)
        if header is not None:
            # Compaction may have removed earlier files. The header says how many records they held.
            if is_first:
                self.records = header.records_before
            elif header.records_before != self.records:
                raise reader.corruption_error(0, f"it doesn't continue from record {self.records}")

        first_record = self.records + 1
        for batch in reader.batches(first_record) if header is not None else ():
            self._apply(batch, generation)
            self.records += 1
        self._oldest = max(self._oldest, reader.oldest)

        if is_last:
            self.first_record, self.end, self.synced_bytes = (
                first_record,
                reader.end,
                reader.synced_bytes,
            )
        else:
            self.older.append(StoredFile(name, generation, len(data), first_record))

        written = len(data.rstrip(b"\0"))  # ignore preallocated zeros; see `File.extend`
        if reader.end < written:
            self.dropped = (
                f"{reader.path}: the last {written - reader.end} bytes, from byte "
                f"{reader.end} on, belong to a write that never became durable; dropped"
            )

    def _apply(self, batch: Batch, generation: int) -> None:
        self.live.write(batch)
        self.generation_by_key.update(dict.fromkeys([key for key, _ in batch.writes], generation))


def salvage_logs(fs: FileSystem) -> Iterator[Batch]:
    """Yield every readable batch of a damaged store, in order. They need not form a prefix."""
    for name in map(log_name, _generations(fs.names())):
        yield from RecordReader(name, fs.read(name), torn_allowed=True).salvage_batches()


def _generations(names: list[str]) -> list[int]:
    """Return the numbers of the log files, ascending."""
    suffixes = [name.removeprefix("log.") for name in names if name.startswith("log.")]
    return sorted(int(number) for number in suffixes if number.isdecimal())
