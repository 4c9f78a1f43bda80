"""A deliberately buggy log, and the power-cut experiments of build 2."""

import asyncio
from itertools import count

from nats.errors import NoServersError
from nats.js.errors import KeyNotFoundError, NotFoundError

from kvcore.cluster import BaseCluster
from kvcore.lab.checks.feedback import print_message
from kvcore.storage.base import StorageError
from kvcore.storage.custom import LogFile


class NaiveLog:
    """A length-prefixed log that never calls fsync."""

    def __init__(self, file: LogFile) -> None:
        self._file = file

    def records(self) -> list[bytes]:
        """Return all complete records."""
        data, offset, records = self._file.read(), 0, []
        while offset + 4 <= len(data):
            end = offset + 4 + int.from_bytes(data[offset : offset + 4])
            if end > len(data):
                break
            records.append(data[offset + 4 : end])
            offset = end
        return records

    def append(self, record: bytes) -> None:
        """Write the record to the page cache."""
        self._file.write(len(record).to_bytes(4) + record)

    def sync(self) -> None:
        """Skip the fsync, so that a power cut can lose records. This is the deliberate bug."""


async def put_then_cut_power(cluster: BaseCluster, puts: int) -> list[int]:
    """Put `puts` numbered keys, cut the power, and return the numbers that survive."""
    kv = await (await cluster.connect()).jetstream().create_key_value(bucket="desk")
    for number in range(puts):
        await kv.put(f"k{number}", b"%d" % number)
    await cluster.power_cut("n1")
    try:
        await cluster.restart("n1")
        js = (await cluster.connect()).jetstream()
    except (StorageError, NoServersError):
        print_message("n1 failed to restart")
        return []
    survivors = []
    for number in range(puts):
        try:
            await (await js.key_value("desk")).get(f"k{number}")
            survivors.append(number)
        except (KeyNotFoundError, NotFoundError):
            pass
    return survivors


async def cut_power_repeatedly(cluster: BaseCluster, cuts: int) -> tuple[int, int]:
    """Cut the power `cuts` times under load, and return the counts of acked and surviving puts."""
    await (await cluster.connect()).jetstream().create_key_value(bucket="sales")
    acked: list[str] = []

    async def put(round_number: int) -> None:
        kv = await (await cluster.connect()).jetstream().key_value("sales")
        for number in count():
            await kv.put(f"k{round_number}.{number}", b"v")
            acked.append(f"k{round_number}.{number}")

    for round_number in range(cuts):
        writer = asyncio.create_task(put(round_number))
        await asyncio.sleep(0.02 + round_number / 999)
        await cluster.power_cut("n1")
        writer.cancel()
        await asyncio.gather(writer, return_exceptions=True)
        await cluster.restart("n1")
    kv = await (await cluster.connect()).jetstream().key_value("sales")
    stored = await kv.keys()
    return len(acked), len(set(acked) & set(stored))
