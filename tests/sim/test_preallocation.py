"""The simulated disk preallocates file space as a real one does."""

from contextlib import closing
from random import Random

import pytest

from kvcore.sim.hosts.disk import SimulatedDisk
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Batch
from kvcore.storage.files import HAS_FALLOCATE, OsFileSystem


def record_logs(files):
    with closing(AppendFile(files, 2048)) as store:
        for number in range(30):
            store.write(Batch([(b"key", b"v" * 10 * number)]))
            store.sync()
            yield {name: files.read(name) for name in files.names() if name.startswith("log.")}


@pytest.mark.skipif(not HAS_FALLOCATE, reason="this platform does not preallocate")
def test_logs_match_those_on_real_disk(tmp_path):
    assert list(record_logs(SimulatedDisk(Random(1)))) == list(record_logs(OsFileSystem(tmp_path)))


def test_power_cut_keeps_or_loses_unsynced_preallocation():
    lengths = set()
    for seed in range(20):
        disk = SimulatedDisk(Random(seed))
        file = disk.create("log")
        file.extend(100)
        file.sync()
        disk.sync_directory()
        file.extend(200)
        file.write(b"x" * 50)
        disk.power_cut()
        assert not any(disk.read("log")[50:])
        lengths.add(len(disk.read("log")))
    assert lengths == {100, 200}


def test_preallocation_reserves_space_until_disk_is_filled():
    disk = SimulatedDisk(Random(1))
    disk.capacity = 100
    file = disk.create("log")
    file.extend(100)
    file.extend(101)
    assert disk.free_bytes() == 0
    file.write(b"x")
    disk.fill(1)
    with pytest.raises(OSError, match="No space"):
        file.write(b"yz")
    assert disk.read("log") == b"xy" + bytes(98)
