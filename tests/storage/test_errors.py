"""Store errors: locking, permissions, and fail-stop behavior after I/O failures."""

import errno
import os
import stat
import subprocess
import sys
import tempfile
from pathlib import Path
from random import Random

import pytest

from kvcore.sim.hosts.disk import SimulatedDisk
from kvcore.storage import files
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Batch, StorageError
from kvcore.storage.files import OsFileSystem
from tests.support.stores import contents

FULL = OSError(errno.ENOSPC, "No space left on device")
BROKEN = OSError(errno.EIO, "Input/output error")
posix_only = pytest.mark.skipif(sys.platform == "win32", reason="needs file modes or symlinks")


def write_and_sync(store):
    store.write(Batch([(b"lost", b"2")]))
    store.sync()


def test_lock_excludes_same_and_other_processes(tmp_path):
    store = AppendFile(OsFileSystem(tmp_path))
    with pytest.raises(StorageError, match="in use by another server"):
        AppendFile(OsFileSystem(tmp_path))
    program = (
        "import sys\nfrom kvcore.storage.appendfile import AppendFile\n"
        "from kvcore.storage.base import StorageError\n"
        "from kvcore.storage.files import OsFileSystem\n"
        "try: AppendFile(OsFileSystem(sys.argv[1]))\n"
        "except StorageError as error: sys.exit(str(error))\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", program, str(tmp_path)], capture_output=True, text=True, check=False
    )
    assert done.returncode == 1
    assert "in use by another server" in done.stderr
    store.close()
    AppendFile(OsFileSystem(tmp_path)).close()


def test_lock_ends_with_its_process(tmp_path):
    program = (
        "import os, sys\nfrom kvcore.storage.files import OsFileSystem\n"
        "files = OsFileSystem(sys.argv[1])\nfiles.lock()\nos._exit(0)\n"
    )
    subprocess.run([sys.executable, "-c", program, str(tmp_path)], check=True)
    AppendFile(OsFileSystem(tmp_path)).close()


def test_power_cut_releases_simulated_lock():
    disk = SimulatedDisk(Random(1))
    AppendFile(disk)
    with pytest.raises(StorageError, match="in use"):
        AppendFile(disk)
    disk.power_cut()
    AppendFile(disk)


@posix_only
def test_store_permissions_are_owner_only(tmp_path):
    directory = tmp_path / "new" / "store"
    AppendFile(OsFileSystem(directory)).close()
    assert stat.S_IMODE(directory.stat().st_mode) == 0o700
    for path in directory.iterdir():
        assert stat.S_IMODE(path.stat().st_mode) == 0o600


@posix_only
def test_rejects_symlinked_directory(tmp_path):
    (tmp_path / "real").mkdir()
    (tmp_path / "link").symlink_to(tmp_path / "real")
    with pytest.raises(StorageError, match="symbolic link"):
        OsFileSystem(tmp_path / "link")


@posix_only
def test_rejects_symlinked_log(tmp_path):
    AppendFile(OsFileSystem(tmp_path / "store")).close()
    log = tmp_path / "store" / "log.00000001"
    log.rename(tmp_path / "elsewhere")
    log.symlink_to(tmp_path / "elsewhere")
    with pytest.raises(StorageError):
        AppendFile(OsFileSystem(tmp_path / "store"))


def test_rejects_file_as_directory(tmp_path):
    (tmp_path / "file").write_text("")
    with pytest.raises(StorageError, match="can't create the store directory"):
        OsFileSystem(tmp_path / "file")


@posix_only
def test_rejects_read_only_directory():
    """Root ignores permissions, so the test switches to the user `nobody`."""
    with tempfile.TemporaryDirectory() as made:
        directory = Path(made)
        directory.chmod(0o555)
        before = os.geteuid()
        if before == 0:
            os.seteuid(65534)
        try:
            with pytest.raises(StorageError, match="can't write to the store directory"):
                AppendFile(OsFileSystem(directory))
            with pytest.raises(StorageError, match="can't create the store directory"):
                OsFileSystem(directory / "below")
        finally:
            if before == 0:
                os.seteuid(before)
            directory.chmod(0o700)


@pytest.mark.parametrize(
    ("call", "error"),
    [("write", BROKEN), ("sync", BROKEN), ("sync", FULL)],
    ids=["EIO on write", "EIO on sync", "ENOSPC on sync"],
)
def test_io_error_stops_store_and_preserves_synced_data(call, error):
    disk = SimulatedDisk(Random(1))
    store = AppendFile(disk)
    store.write(Batch([(b"safe", b"1")]))
    store.sync()
    disk.fail(call, error)
    with pytest.raises(StorageError, match=error.strerror):
        write_and_sync(store)
    for again in (store.sync, lambda: store.write(Batch([(b"more", b"3")]))):
        with pytest.raises(StorageError, match=f"stopped after a failure.*{error.strerror}"):
            again()
    syncs = disk.syncs
    store.close()
    assert disk.syncs == syncs  # a failed sync is never tried again
    disk.power_cut()
    assert contents(AppendFile(disk)) == {b"safe": b"1"}


def test_retried_fsync_succeeds_without_persisting_data():
    """This is why the store never retries a failed fsync."""
    disk = SimulatedDisk(Random(1))
    file = disk.create("f")
    file.sync()
    disk.sync_directory()
    file.write(b"promised")
    disk.fail("sync", BROKEN)
    with pytest.raises(OSError, match="Input/output"):
        file.sync()
    file.sync()
    assert disk.read("f") == b"promised"
    disk.power_cut()
    assert disk.read("f") == bytes(8)


@pytest.mark.skipif(sys.platform == "darwin", reason="macOS syncs by another call")
@pytest.mark.parametrize(
    ("function", "error"),
    [("write", BROKEN), ("fdatasync", BROKEN)],
    ids=["EIO on write", "EIO on sync"],
)
def test_os_errors_stop_store(tmp_path, monkeypatch, function, error):
    store = AppendFile(OsFileSystem(tmp_path))

    def refuse(*_args):
        raise error

    with monkeypatch.context() as patched:
        patched.setattr(files.os, function, refuse, raising=False)
        with pytest.raises(StorageError, match=error.strerror):
            write_and_sync(store)
    with pytest.raises(StorageError, match="stopped after a failure"):
        store.write(Batch([(b"k", b"v")]))
    store.close()


def test_restart_rewrites_data_from_failed_fsync():
    """The pages are marked clean but never reached the disk, so fsync alone would skip them."""
    disk = SimulatedDisk(Random(1))
    store = AppendFile(disk)
    store.write(Batch([(b"safe", b"1")]))
    store.sync()
    store.write(Batch([(b"doubtful", b"2")]))
    disk.fail("sync", BROKEN)
    with pytest.raises(StorageError):
        store.sync()
    store.close()  # the process ends; the power stays on
    store = AppendFile(disk)
    shown = contents(store)
    assert shown == {b"safe": b"1", b"doubtful": b"2"}
    disk.power_cut()
    assert contents(AppendFile(disk)) == shown


def test_full_disk_at_startup_is_reported_and_releases_lock():
    disk = SimulatedDisk(Random(1))
    disk.fail("create", FULL)
    with pytest.raises(StorageError, match="No space left"):
        AppendFile(disk)
    AppendFile(disk).close()


def test_close_is_idempotent_and_rejects_writes(tmp_path):
    store = AppendFile(OsFileSystem(tmp_path))
    store.close()
    store.close()
    with pytest.raises(StorageError, match="closed"):
        store.write(Batch([(b"k", b"v")]))


def test_short_write_is_continued(tmp_path, monkeypatch):
    store = AppendFile(OsFileSystem(tmp_path))
    real = os.write
    monkeypatch.setattr(files.os, "write", lambda fd, data: real(fd, data[:10]))
    store.write(Batch([(b"k", b"v" * 100)]))
    monkeypatch.undo()
    store.close()
    store = AppendFile(OsFileSystem(tmp_path))
    assert contents(store) == {b"k": b"v" * 100}
    store.close()
