"""Power cuts for stores: file systems that lose power, and the check that a store survives them.

`check_power_cuts` writes, cuts the power at random points and compares what is left. Tests also run
it on stores with a known bug, which it must find.
"""

import shutil
import threading
from contextlib import suppress
from pathlib import Path
from random import Random

from kvcore.sim.hosts.disk import SimulatedDisk, damage_bytes
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Batch, StorageError
from kvcore.storage.files import OsFileSystem
from tests.support.require import require

ALL = (b"", b"\xff" * 9)
TINY_FLOOR_BYTES = 2000  # small enough that a store is compacted many times


def rocks_store(directory, flush_bytes=TINY_FLOOR_BYTES, report=None):
    """Open a RocksDB store, or skip the test if the package is missing."""
    require("rocksdb")
    from kvcore.storage.rocks import Rocks, ignore_sync_report

    return Rocks(directory, flush_bytes, report or ignore_sync_report)


def contents(reader):
    """Return all keys and values, checking that the scan is sorted and agrees with `get`."""
    pairs = list(reader.scan(*ALL))
    assert pairs == sorted(pairs)
    assert all(reader.get(key) == value for key, value in pairs)
    return dict(pairs)


def apply(model, batch):
    """Return the expected contents after applying a batch to the dictionary `model`."""
    model = {
        key: value
        for key, value in model.items()
        if not any(start <= key < end for start, end in batch.ranges)
    }
    for key, value in batch.writes:
        if value is None:
            model.pop(key, None)
        else:
            model[key] = value
    return model


def random_batch(rng, keys=40):
    def key():
        return b"%02d" % rng.randrange(keys)

    batch = Batch()
    if rng.random() < 0.1:
        batch.ranges.append((key(), key()))
    for _ in range(rng.randint(1, 4)):
        value = None if rng.random() < 0.2 else rng.randbytes(rng.randrange(60))
        batch.writes.append((key(), value))
    return batch


def write_while_syncing(store, batches):
    """Write random batches while another thread syncs, and return the expected contents."""
    rng, model = Random(3), {}
    done = threading.Event()
    problems = []

    def sync_all_the_time():
        try:
            while not done.is_set():
                store.sync()
        except Exception as error:  # noqa: BLE001 - asserted in the main thread
            problems.append(error)

    thread = threading.Thread(target=sync_all_the_time)
    thread.start()
    for _ in range(batches):
        batch = random_batch(rng)
        store.write(batch)
        model = apply(model, batch)
    done.set()
    thread.join()
    assert problems == []
    return model


def read_files(directory):
    """Return the contents of all files below a directory, by relative path."""
    paths = sorted(path for path in directory.rglob("*") if path.is_file())
    return {path.relative_to(directory).as_posix(): path.read_bytes() for path in paths}


def damage_path(path, kind, rng):
    """Damage a real file as `SimulatedDisk.damage_file` does."""
    data = damage_bytes(path.read_bytes(), kind, rng)
    if data is None:
        path.unlink()
    else:
        path.write_bytes(data)


class _FileSystemWrapper:
    """A file system that delegates every call."""

    def __init__(self, fs):
        self._fs = fs

    def __getattr__(self, name):
        return getattr(self._fs, name)


class _DelayedWriteFile:
    def __init__(self, file):
        self._file = file
        self._queue = []

    def write(self, data):
        self._queue.append(data)

    def extend(self, length):
        self._file.extend(length)

    def truncate(self, length):
        self._flush()
        self._file.truncate(length)

    def sync(self):
        self._file.sync()
        self._flush()

    def close(self):
        self._flush()
        self._file.close()

    def _flush(self):
        while self._queue:
            self._file.write(self._queue.pop(0))


class SyncsBeforeWriting(_FileSystemWrapper):
    """An injected bug: the fsync happens before the write that it should make durable."""

    def create(self, name):
        return _DelayedWriteFile(self._fs.create(name))

    def append(self, name, length):
        return _DelayedWriteFile(self._fs.append(name, length))


class RemovesBeforeSyncing(_FileSystemWrapper):
    """An injected bug: an old log is removed before its live records are durable elsewhere."""

    def create(self, name):
        file = self._fs.create(name)
        for old in self._fs.names():
            if old.startswith("log.") and old < name:
                self._fs.remove(old)
        return file

    def remove(self, name):
        if name in self._fs.names():
            self._fs.remove(name)


class _TrackedFile:
    """A file that tracks its synced and written lengths."""

    def __init__(self, file, name, length, file_lengths):
        self._file, self._name, self._file_lengths = file, name, file_lengths
        self._length = length
        file_lengths[name] = (file_lengths.get(name, (0, 0))[0], length)

    def _set_length(self, length):
        self._length = length
        self._file_lengths[self._name] = (self._file_lengths[self._name][0], length)

    def write(self, data):
        self._file.write(data)
        self._set_length(self._length + len(data))

    def extend(self, length):
        self._file.extend(length)

    def truncate(self, length):
        self._file.truncate(length)
        self._set_length(length)

    def sync(self):
        self._file.sync()
        self._file_lengths[self._name] = (self._length, self._length)

    def close(self):
        file, self._file = self._file, None
        if file is not None:
            file.close()


def copy_open_store(source, target):
    """Copy a store as a kill would leave it. On Windows, RocksDB's lock file can't be read."""
    return shutil.copytree(source, target, ignore=lambda _folder, _names: ["LOCK"])


class PowerCutDirectory(_FileSystemWrapper):
    """Real files whose unsynced tails are randomly truncated or zeroed by a power cut."""

    def __init__(self, directory, rng):
        super().__init__(OsFileSystem(directory))
        self._directory = Path(directory)
        self._rng = rng
        self._lengths = {}
        self._opened = []

    def _track(self, file, name, length):
        self._opened.append(_TrackedFile(file, name, length, self._lengths))
        return self._opened[-1]

    def create(self, name):
        self._lengths.pop(name, None)
        return self._track(self._fs.create(name), name, 0)

    def append(self, name, length):
        return self._track(self._fs.append(name, length), name, length)

    def power_cut(self):
        self._fs.close()
        while self._opened:
            self._opened.pop().close()
        for path in self._directory.iterdir():
            size = path.stat().st_size
            synced, written = self._lengths.get(path.name, (size, size))
            with path.open("r+b") as file:
                file.truncate(self._rng.randint(min(synced, written), written))
                file.truncate(self._rng.choice((file.seek(0, 2), size)))


class RocksPowerCuts:
    """RocksDB on real files. A power cut leaves a copy with shortened, perhaps damaged, logs."""

    def __init__(self, directory, rng, open_store=rocks_store):
        self._directory = Path(directory)
        self._rng = rng
        self._open = open_store
        self._restart_count = 0
        self._lengths = {}
        self._store = None

    def open(self):
        self._store = self._open(self._current_directory(), report=self._on_sync_report)
        return self._store

    def power_cut(self):
        """Copy the store's files as a power cut would leave them. `open` then opens the copy."""
        self._store._db.cancel_all_background(wait=True)  # keep the files from changing
        before, lengths = self._current_directory(), dict(self._lengths)
        self._restart_count += 1
        copy_open_store(before, self._current_directory())
        with suppress(StorageError):
            self._store.close()
        for path in sorted((self._current_directory() / "db").glob("*.log")):
            synced = lengths.get(f"db/{path.name}", 0)
            self._tear_tail(path, synced)

    def _tear_tail(self, path, synced):
        size = path.stat().st_size
        left = self._rng.randint(min(synced, size), size)
        garbage_end = self._rng.randint(left, size) if self._rng.random() < 0.5 else left
        with path.open("r+b") as file:
            file.truncate(left)
            file.seek(left)
            file.write(self._rng.choice([bytes, self._rng.randbytes])(garbage_end - left))

    def _current_directory(self):
        return self._directory / f"life-{self._restart_count}"

    def _on_sync_report(self, lengths):
        self._lengths = lengths


def check_power_cuts(disk, rng, wrap_fs=lambda fs: fs, restarts=4, batches=120):
    """Run `check_store` on the file engine. `wrap_fs` may wrap its file system to inject a bug."""
    return check_store(
        lambda: AppendFile(wrap_fs(disk), TINY_FLOOR_BYTES), disk, rng, restarts, batches
    )


def check_store(open_store, disk, rng, restarts=4, batches=120):
    """Cut the power at random points, and assert that a prefix with all synced batches survives.

    Returns:
        The numbers of unsynced batches lost and of compactions started. A run without either
        proves little.
    """
    states = [{}]  # after each batch that may have survived
    store = open_store()
    lost = compactions = 0
    for _ in range(restarts):
        synced_count = len(states) - 1
        for _ in range(rng.randrange(batches)):
            batch = random_batch(rng)
            store.write(batch)
            states.append(apply(states[-1], batch))
            if rng.random() < 0.3:
                store.sync()
                synced_count = len(states) - 1
        assert contents(store) == states[-1]
        compactions += getattr(store, "generation", 1) - 1
        disk.power_cut()
        store = open_store()
        recovered = contents(store)
        matches = [at for at in range(synced_count, len(states)) if states[at] == recovered]
        assert matches, (
            f"the recovered state is not a prefix with the {synced_count} synced batches"
        )
        lost += len(states) - 1 - matches[-1]
        del states[matches[-1] + 1 :]
        if isinstance(store, AppendFile):
            assert len(store) == len(recovered)
            assert store.size_bytes == sum(len(k) + len(v) for k, v in recovered.items())
    store.close()
    return lost, compactions


def simulated(seed):
    """Return a simulated disk and its random generator."""
    rng = Random(seed)
    return SimulatedDisk(rng), rng
