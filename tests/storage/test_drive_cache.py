"""Durability on a model of macOS, as its manual pages fsync(2) and fcntl(2) describe it.

An fsync moves data only to the drive's cache, which is written out in any order. `F_FULLFSYNC` also
flushes the whole cache. No test here cuts the power of a real Mac.
"""

import errno
import os
import sys
from contextlib import closing, suppress
from unittest.mock import Mock

import pytest

from kvcore import doctor
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Batch, DamagedStoreError, StorageError
from kvcore.storage.files import OsFileSystem
from tests.support.require import require
from tests.support.stores import TINY_FLOOR_BYTES, contents, rocks_store
from tests.support.wait import eventually

fcntl = pytest.importorskip("fcntl")


class MacDrive:
    """Tracks which state of the files below `root` is in the cache, and which is durable."""

    def __init__(self, root):
        self.root = root
        self.cache = {}  # by path: a file's bytes, or a directory's children
        self.durable = {}
        self.fsync = Mock(side_effect=self._cache_descriptor)
        self.full_fsync = Mock(side_effect=self._flush)

    def cache_paths(self, paths):
        for path in paths:
            with suppress(FileNotFoundError):  # RocksDB has just replaced it
                self.cache[path] = list(path.iterdir()) if path.is_dir() else path.read_bytes()

    def cut_power(self, target, source=None):
        """Copy what is durable to `target`, except for files that have since been deleted."""
        source = source or self.root
        if source.is_dir():
            target.mkdir()
            for child in self.durable.get(source, []):
                self.cut_power(target / child.name, child)
        elif source.exists():
            target.write_bytes(self.durable.get(source, b""))
        return target

    def _cache_descriptor(self, fd):
        for path in [self.root, *self.root.rglob("*")]:
            with suppress(FileNotFoundError):
                if os.path.samestat(path.stat(), os.fstat(fd)):
                    self.cache_paths([path])

    def _flush(self, fd, command):
        assert command == fcntl.F_FULLFSYNC
        self._cache_descriptor(fd)
        # RocksDB fsyncs these by itself. For its WALs, see `open_rocks`.
        database = self.root.glob("*/db/*")
        self.cache_paths([*self.root.glob("*/db"), *(it for it in database if it.suffix != ".log")])
        self.durable = dict(self.cache)


@pytest.fixture
def drive(tmp_path, monkeypatch):
    (root := tmp_path / "drive").mkdir()
    drive = MacDrive(root)
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", drive.full_fsync)
    monkeypatch.setattr(os, "fsync", drive.fsync)
    return drive


def open_file_engine(root, _drive=None):
    return AppendFile(OsFileSystem(root / "store"), TINY_FLOOR_BYTES)


def open_rocks(root, drive=None):
    store = rocks_store(root / "store", 10**6)
    if drive:
        store._db = Mock(wraps=store._db)
        store._db.flush_wal.side_effect = lambda sync: drive.cache_paths(root.glob("*/db/*.log"))
    return store


@pytest.fixture(params=[open_file_engine, open_rocks], ids=["file", "rocksdb"])
def open_store(request):
    return request.param


def put(store, key, value=b"value"):
    store.write(Batch([(key, value)]))
    store.sync()


def recover(open_store, drive):
    """Return the store's contents after a power cut."""
    image = drive.root.with_name(f"image-{len(list(drive.root.parent.iterdir()))}")
    with closing(open_store(drive.cut_power(image))) as store:
        return contents(store)


def test_synced_writes_survive_a_power_cut(drive, open_store):
    """The values are large enough for the file engine to start new logs."""
    expected = {}
    with closing(open_store(drive.root, drive)) as store:
        for key in b"a", b"b", b"c", b"d":
            expected[key] = key * (TINY_FLOOR_BYTES // 3)
            put(store, key, expected[key])
            assert recover(open_store, drive) == expected


def test_writes_survive_a_power_cut_after_closing_and_after_reopening(drive, open_store):
    with closing(open_store(drive.root, drive)) as store:
        store.write(Batch([(b"key", b"value")]))
    assert recover(open_store, drive) == {b"key": b"value"}
    with closing(open_store(drive.root, drive)):
        assert recover(open_store, drive) == {b"key": b"value"}


def test_rocksdb_flushes_and_compactions_become_durable_without_another_write(drive):
    with closing(open_rocks(drive.root, drive)) as store:
        for value in b"flushed", b"compacted":
            put(store, b"key", value)
            store._rotate_wal()
            eventually(lambda: store.run_maintenance() is None, what="the end of the maintenance")
            assert [path.stat().st_size for path in drive.root.glob("*/db/*.log")] == [0]
            assert len(list(drive.root.glob("*/db/*.sst"))) == 1
            assert recover(open_rocks, drive) == {b"key": value}


@pytest.mark.parametrize("step", ["flush", "close", "open"])
def test_rocksdb_detects_a_wal_that_was_deleted_before_its_table_was_durable(
    drive, monkeypatch, step
):
    require("rocksdb")
    from kvcore.storage import rocks

    durable_before = []

    def note_durable_before(call):
        def wrapper(*args, **options):
            durable_before.append(drive.durable)
            return call(*args, **options)

        return wrapper

    store = open_rocks(drive.root, drive)
    put(store, b"key")
    if step == "open":
        store._db.cancel_all_background(wait=True)
        store._failure = StorageError("killed")  # so that closing syncs nothing
        with suppress(StorageError):
            store.close()
        monkeypatch.setattr(rocks, "Rdict", note_durable_before(rocks.Rdict))
        store = open_rocks(drive.root)
    else:
        method = getattr(store._db, step)
        method.side_effect = note_durable_before(method._mock_wraps)
    if step == "flush":
        store._rotate_wal()
    store.close()

    drive.durable = durable_before[-1]
    with pytest.raises(DamagedStoreError, match=r"only 0 of 1 synced writes|No such file"):
        recover(open_rocks, drive)


@pytest.mark.parametrize("code", ["ENOTSUP", "ENOTTY", "EINVAL"])
def test_file_system_without_full_fsync_gets_fsync(drive, open_store, code):
    drive.full_fsync.side_effect = OSError(getattr(errno, code), code)
    with closing(open_store(drive.root, drive)) as store:
        put(store, b"key")
        assert drive.fsync.call_count == drive.full_fsync.call_count
        assert any(b"value" in data for data in drive.cache.values())


@pytest.mark.parametrize("is_supported", [True, False], ids=["F_FULLFSYNC", "fsync"])
@pytest.mark.parametrize("code", ["EIO", "ENOSPC"])
def test_failed_sync_stops_the_store_and_is_not_retried(drive, open_store, code, is_supported):
    error = OSError(getattr(errno, code), code)
    with closing(open_store(drive.root, drive)) as store:
        drive.fsync.reset_mock()
        drive.full_fsync.reset_mock()
        drive.fsync.side_effect = error
        drive.full_fsync.side_effect = error if is_supported else OSError(errno.ENOTSUP, "")
        with pytest.raises(StorageError, match=code):
            put(store, b"key")
        with pytest.raises(StorageError, match="stopped after a failure"):
            store.sync()
    assert (drive.full_fsync.call_count, drive.fsync.call_count) == (1, 0 if is_supported else 1)


def test_doctor_times_the_same_sync_as_the_server(drive, monkeypatch):
    monkeypatch.chdir(drive.root)
    doctor._measure_fsync_ms()
    assert drive.full_fsync.call_count == doctor.SYNCS_COUNT
