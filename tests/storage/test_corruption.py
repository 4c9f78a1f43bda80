"""Log recovery drops a torn tail and reports corruption of synced data."""

from random import Random
from zlib import crc32

import pytest

from kvcore import limits
from kvcore.sim.hosts.disk import SimulatedDisk
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Batch, StorageError
from kvcore.storage.files import HAS_FALLOCATE, OsFileSystem
from kvcore.storage.marker import MARKER
from kvcore.storage.records import encode_batch, encode_record
from tests.support.stores import TINY_FLOOR_BYTES, contents

LOG = "log.00000001"


def write_log(directory, values, sync_each=True):
    """Write one record per value, and return the offsets of the record boundaries."""
    store = AppendFile(OsFileSystem(directory))
    bounds = [store.file_bytes]
    for number, value in enumerate(values):
        store.write(Batch([(b"%d" % number, value)]))
        bounds.append(store.file_bytes)
        if sync_each:
            store.sync()
    marker = (directory / MARKER).read_bytes()
    store.close()
    (directory / MARKER).write_bytes(marker)  # as if the power failed before the last fsync
    return bounds


def cut(directory, name, size):
    with (directory / name).open("r+b") as file:
        file.truncate(size)


def flip(directory, name, at):
    data = bytearray((directory / name).read_bytes())
    data[at] ^= 0x10
    (directory / name).write_bytes(data)


def test_torn_record_is_dropped_and_log_stays_writable(tmp_path):
    bounds = write_log(tmp_path, [b"first", b"second", b"third"], sync_each=False)
    whole = (tmp_path / LOG).read_bytes()
    marker = (tmp_path / MARKER).read_bytes()
    for size in range(bounds[2], bounds[3]):
        (tmp_path / MARKER).write_bytes(marker)
        (tmp_path / LOG).write_bytes(whole[:size])
        store = AppendFile(OsFileSystem(tmp_path))
        assert contents(store) == {b"0": b"first", b"1": b"second"}
        assert bool(store.dropped) == (size > bounds[2])
        store.write(Batch([(b"2", b"again")]))
        store.close()
        store = AppendFile(OsFileSystem(tmp_path))
        assert contents(store)[b"2"] == b"again"
        assert store.dropped == ""
        store.close()


def test_preallocated_zeros_are_not_reported_as_loss(tmp_path):
    store = AppendFile(OsFileSystem(tmp_path))
    store.write(Batch([(b"k", b"ends in zeros\0\0")]))
    store.sync()
    left = (tmp_path / LOG).read_bytes()
    assert left.endswith(bytes(10_000)) == HAS_FALLOCATE
    store.close()
    assert len((tmp_path / LOG).read_bytes()) == store.file_bytes
    (tmp_path / LOG).write_bytes(left)
    store = AppendFile(OsFileSystem(tmp_path))
    assert contents(store) == {b"k": b"ends in zeros\0\0"}
    assert store.dropped == ""
    store.close()


def test_no_preallocation_when_disk_is_nearly_full(tmp_path, monkeypatch):
    monkeypatch.setattr(OsFileSystem, "free_bytes", lambda _: limits.DISK_MARGIN_BYTES)
    store = AppendFile(OsFileSystem(tmp_path))
    store.write(Batch([(b"k", b"v")]))
    assert (tmp_path / LOG).stat().st_size == store.file_bytes
    store.close()


def test_dropped_tail_is_reported_with_file_and_offset(tmp_path):
    bounds = write_log(tmp_path, [b"first", b"second"], sync_each=False)
    cut(tmp_path, LOG, bounds[2] - 1)
    store = AppendFile(OsFileSystem(tmp_path))
    store.close()
    assert str(tmp_path / LOG) in store.dropped
    assert f"byte {bounds[1]}" in store.dropped


def test_bit_flip_in_synced_data_reports_file_and_offset(tmp_path):
    write_log(tmp_path, [b"first", b"second", b"third"])
    whole = (tmp_path / LOG).read_bytes()
    store = AppendFile(OsFileSystem(tmp_path))
    synced = store._synced
    store.close()
    starts = [at for at in range(len(whole)) if whole[at : at + 4] == b"kvR\n"]
    promised = starts[-1]  # the last marker was itself never synced
    assert promised < synced
    for at in range(promised):
        flip(tmp_path, LOG, at)
        with pytest.raises(StorageError, match="damaged at byte") as caught:
            AppendFile(OsFileSystem(tmp_path))
        bad = max([0, *[start for start in starts if start <= at]])
        assert f"{tmp_path / LOG} is damaged at byte {bad}:" in str(caught.value)
        flip(tmp_path, LOG, at)
        assert (tmp_path / LOG).read_bytes() == whole  # a failed open changes nothing


def test_valid_record_after_unsynced_hole_is_dropped():
    """Unsynced pages reach the disk in any order, so such a hole is not corruption."""
    disk = SimulatedDisk(Random(1))
    store = AppendFile(disk)
    store.write(Batch([(b"a", b"1")]))
    store.sync()
    hole = store.file_bytes + 8
    store.write(Batch([(b"b", b"2")]))
    store.write(Batch([(b"c", b"3")]))
    disk.close()  # the process dies, the power goes, and the middle page is lost
    disk.damage(LOG, hole)
    store = AppendFile(disk)
    assert contents(store) == {b"a": b"1"}
    assert store.dropped


def test_record_embedded_in_value_is_not_parsed(tmp_path):
    """Otherwise a client could make a torn tail look like corruption and prevent a restart."""
    fake = encode_record(encode_batch(Batch()), 9, 1 << 40, 0)
    bounds = write_log(tmp_path, [b"first", fake * 3], sync_each=False)
    cut(tmp_path, LOG, bounds[2] - 1)
    flip(tmp_path, LOG, bounds[1])  # the record's own length can't be trusted either
    store = AppendFile(OsFileSystem(tmp_path))
    assert contents(store) == {b"0": b"first"}
    store.close()


def test_version_mismatch_reports_both_versions(tmp_path):
    write_log(tmp_path, [b"first"])
    data = bytearray((tmp_path / LOG).read_bytes())
    data[6:8] = (7).to_bytes(2)
    data[24:28] = crc32(data[:24]).to_bytes(4)
    (tmp_path / LOG).write_bytes(data)
    with pytest.raises(
        StorageError, match=r"format version 7, and this kvcore reads only version \d"
    ):
        AppendFile(OsFileSystem(tmp_path))
    assert (tmp_path / LOG).read_bytes() == bytes(data)


@pytest.fixture
def compacted(tmp_path):
    """Return a compacted store's directory and the names of its remaining logs."""
    store = AppendFile(OsFileSystem(tmp_path), TINY_FLOOR_BYTES)
    names = [LOG]
    while names[0] < "log.00000004" or len(names) < 3:
        store.write(Batch([(b"%02d" % number, b"x" * 50) for number in range(20)]))
        store.sync()
        names = sorted(path.name for path in tmp_path.glob("log.*"))
    store._fs.close()
    return tmp_path, names


@pytest.mark.parametrize("place", [0, 1])
def test_missing_log_is_reported(compacted, place):
    """A missing first log is detected too, because a record names the oldest required log."""
    directory, logs = compacted
    (directory / logs[place]).unlink()
    with pytest.raises(StorageError, match=f"{logs[place]} is missing"):
        AppendFile(OsFileSystem(directory))


def test_resurrected_obsolete_log_is_ignored(compacted):
    """A power cut may undo one file's removal but keep a later removal."""
    directory, logs = compacted
    before = AppendFile(OsFileSystem(directory))
    expected = contents(before)
    before.close()
    old = AppendFile(OsFileSystem(directory / "old"))
    old.write(Batch([(b"old", b"1"), (b"00", b"old")]))
    old.close()
    (directory / "old" / LOG).rename(directory / LOG)
    assert logs[0] > "log.00000002"
    store = AppendFile(OsFileSystem(directory))
    assert contents(store) == expected
    assert not (directory / LOG).exists()
    store.close()


def test_rejects_log_with_mismatched_header(compacted):
    directory, logs = compacted
    (directory / logs[1]).write_bytes((directory / logs[0]).read_bytes())
    with pytest.raises(StorageError, match="damaged at byte 0: its header belongs to log file"):
        AppendFile(OsFileSystem(directory))
