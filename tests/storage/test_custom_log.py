"""The custom log interface, with a learner's implementation and with kvcore's own."""

from random import Random
from zlib import crc32

import pytest

from kvcore.custom_code import CustomCodeError
from kvcore.sim.hosts.disk import SimulatedDisk
from kvcore.sim.simulation import Simulation
from kvcore.storage.base import Batch
from kvcore.storage.custom import CustomLogStorage
from kvcore.storage.kvcore_log import KvcoreLog


class FramedLog:
    """A log whose frames hold a length, a checksum and a record."""

    def __init__(self, file):
        self.file = file
        self.found = []
        at = 0
        data = file.read()
        while at + 8 <= len(data):
            size, checksum = (
                int.from_bytes(data[at : at + 4]),
                int.from_bytes(data[at + 4 : at + 8]),
            )
            record = data[at + 8 : at + 8 + size]
            if len(record) < size or not size or crc32(record) != checksum:
                break
            self.found.append(record)
            at += 8 + size
        file.truncate(at)
        file.sync()

    def records(self):
        return self.found

    def append(self, record):
        self.file.write(len(record).to_bytes(4) + crc32(record).to_bytes(4) + record)

    def sync(self):
        self.file.sync()


@pytest.mark.parametrize("log", [FramedLog, KvcoreLog])
def test_acked_writes_survive_power_cuts(log):
    async def main():
        js = (await simulation.connect()).jetstream()
        kv = await js.create_key_value(bucket="b", history=64)
        for number in range(1, 11):
            assert await kv.put("a", b"%d" % number) == number
            simulation.power_cut("n1")
            simulation.restart("n1")
            await simulation.ready()
            kv = await (await simulation.connect()).jetstream().key_value("b")
            assert (await kv.get("a")).value == b"%d" % number

    with Simulation(1, seed=1, log=log) as simulation:
        simulation.run(main())


class Splits(FramedLog):
    """A faulty log that returns truncated records."""

    def records(self):
        return [each[:9] for each in self.found]


class Raises(FramedLog):
    """A faulty log that raises on append."""

    def append(self, record):
        raise IndexError(len(record) * 0)


def test_reports_custom_log_errors():
    disk, batch = SimulatedDisk(Random(1)), Batch([(b"key", b"value")])
    storage = CustomLogStorage(FramedLog, disk)
    storage.write(batch)
    disk.close()
    with pytest.raises(CustomCodeError, match="record 1 of 1 is not one that was appended"):
        CustomLogStorage(Splits, disk)
    disk.close()
    storage = CustomLogStorage(Raises, disk)
    assert storage.get(b"key") == b"value"
    with pytest.raises(CustomCodeError, match=r"Raises\.append, line \d+: IndexError: 0"):
        storage.write(batch)
