"""An emulated power cut never truncates bytes that the store has recorded as synced.

Each test copies the store and its sync report at the moments when a kill is most dangerous,
truncates the copy as far as the report allows, and opens it.
"""

import os
import shutil
from contextlib import closing
from random import Random
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from kvcore.server.sync_report import ReportedFiles, SyncReport, truncate_unsynced
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Batch
from kvcore.storage.files import OsFileSystem
from tests.support.require import require
from tests.support.stores import rocks_store


class WorstCase(Random):
    """Makes a power cut lose every unsynced byte."""

    def randint(self, low, _high):
        return low


class Listing(list):
    """A result of `os.scandir`."""

    def __enter__(self):
        return self

    def __exit__(self, *_error):
        pass


class CrashImages(SyncReport):
    """A sync report that saves the result of a power cut before and after each update."""

    def __init__(self, root):
        super().__init__(root / "report")
        self.root = root
        self.store = root / "store"
        self.images = []

    def save_image(self):
        image = shutil.copytree(self.store, self.root / f"image-{len(self.images)}")
        truncate_unsynced(image, self.root / "report", WorstCase())
        self.images.append(image)

    def _write_report(self):
        self.save_image()
        super()._write_report()
        self.save_image()


@pytest.fixture
def report(tmp_path):
    return CrashImages(tmp_path)


@pytest.fixture
def rocks(report):
    require("rocksdb")
    store = rocks_store(report.store, 10**6, lambda lengths: report.replace("", lengths))
    with closing(store):
        yield store


def read_key(store):
    with closing(store):
        return store.get(b"key")


def test_rocksdb_opens_after_power_cut_during_report(report, rocks):
    rocks.write(Batch([(b"key", b"value")]))
    rocks.sync()
    assert [read_key(rocks_store(image)) for image in report.images[-2:]] == [None, b"value"]


def test_rocksdb_report_ignores_sizes_in_directory_listings(report, rocks, monkeypatch):
    """A model of Windows, whose listing keeps the size that an open file had earlier."""
    listing = [
        SimpleNamespace(name=path.name, path=str(path), stat=Mock(return_value=path.stat()))
        for path in report.store.glob("db/*")
    ]
    rocks.write(Batch([(b"key", b"value")]))
    with monkeypatch.context() as patched:
        patched.setattr(report, "save_image", lambda: None)
        patched.setattr(os, "scandir", lambda _path: Listing(listing))
        rocks.sync()
    report.save_image()
    assert read_key(rocks_store(report.images[-1])) == b"value"


def test_rocksdb_opens_after_write_concurrent_with_sync(report, rocks, monkeypatch):
    measure_logs = rocks._lengths

    def measure_then_write():
        lengths = measure_logs()
        rocks.write(Batch([(b"key", b"concurrent")]))
        return lengths

    rocks.write(Batch([(b"key", b"synced")]))
    monkeypatch.setattr(rocks, "_lengths", measure_then_write)
    rocks.sync()
    report.save_image()
    assert read_key(rocks_store(report.images[-1])) == b"synced"


def test_file_engine_opens_after_power_cut_during_report_or_compaction(report):
    removed = []

    class Files(OsFileSystem):
        def free_bytes(self):
            return None  # no reserve file, which would be copied into each image

        def remove(self, name):
            report.replace("rocksdb/", {})  # the other engine reports from another thread
            removed.append(name)
            super().remove(name)

    values = [bytes([number]) * 200 for number in range(1, 9)]
    with closing(AppendFile(ReportedFiles(Files(report.store), report), 512)) as store:
        for value in values:
            store.write(Batch([(b"key", value)]))
            store.sync()
    assert removed
    recovered = [read_key(AppendFile(OsFileSystem(image))) or b"" for image in report.images]
    assert recovered == sorted(recovered)
    assert set(recovered) == {b"", *values}
