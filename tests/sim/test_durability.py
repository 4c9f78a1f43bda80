"""Acknowledged writes survive random power cuts unless fsync is delayed or disabled.

Several writers update disjoint keys until the power is cut. After the restart, each key must hold
the value of its last acknowledged operation or of a later one with an unknown outcome. Any other
value counts as a loss.
"""

import asyncio
from random import Random

import nats.errors
import pytest
from nats.js.errors import Error as JetStreamError
from nats.js.errors import KeyNotFoundError

from kvcore import limits
from kvcore.sim.hosts.process import Factories
from kvcore.sim.simulation import FACTORIES, Simulation
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.memory import MemoryStorage

SEEDS = 200


class Writer:
    """A client that updates its own keys and tracks their possible values."""

    def __init__(self, kv, name, rng):
        self.kv = kv
        self.rng = rng
        self.keys = [f"{name}.{number}" for number in range(2)]
        self.possible = {key: [None] for key in self.keys}  # last acked value, and later ones
        self.acked = 0

    async def run(self):
        for number in range(1000):
            key = self.rng.choice(self.keys)
            value = b"%d" % number
            delete = self.rng.random() < 0.2
            self.possible[key].append(None if delete else value)
            if delete:
                await self.kv.delete(key)
            else:
                await self.kv.put(key, value)
            self.possible[key] = self.possible[key][-1:]
            self.acked += 1

    async def lost(self, kv):
        missing = 0
        for key, possible in self.possible.items():
            try:
                value = (await kv.get(key)).value
            except KeyNotFoundError:
                value = None
            missing += value not in possible
        return missing


def cut_once(seed, sync="always", factories=FACTORIES):
    """Simulate one power cut. Return the counts of acked operations and incorrect keys."""
    rng = Random(f"cut {seed}")
    simulation = Simulation(seed=seed, sync=sync, factories=factories)
    writers = []

    async def before():
        client = await simulation.connect()
        kv = await client.jetstream().create_key_value(bucket="b")
        writers.extend(Writer(kv, f"w{number}", Random(f"{seed}{number}")) for number in range(3))
        tasks = [asyncio.create_task(writer.run()) for writer in writers]
        await asyncio.sleep(rng.uniform(0, 0.015))
        simulation.power_cut()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def after():
        simulation.restart()
        client = await simulation.connect()
        try:
            kv = await client.jetstream().key_value("b")
        except JetStreamError:
            return sum(writer.acked > 0 for writer in writers)  # the bucket itself is gone
        return sum([await writer.lost(kv) for writer in writers])

    try:
        simulation.run(before())
        return sum(writer.acked for writer in writers), simulation.run(after())
    finally:
        simulation.close()


@pytest.mark.parametrize("count", [10, pytest.param(SEEDS, marks=pytest.mark.slow)])
def test_no_acked_operation_is_lost_by_power_cuts(count):
    results = [cut_once(seed) for seed in range(count)]
    assert sum(acked for acked, _ in results) > 10 * count
    assert sum(lost for _, lost in results) == 0


def is_caught(**options):
    """Return whether any of forty power cuts causes data loss or a failed recovery."""

    def is_lost(seed):
        try:
            return cut_once(seed, **options)[1] > 0
        except (AssertionError, nats.errors.Error, KeyError):
            return True

    return any(is_lost(seed) for seed in range(40))


@pytest.mark.parametrize("sync", ["interval", "never"])
def test_ack_without_fsync_loses_writes(sync):
    assert is_caught(sync=sync)


def test_detects_no_op_fsync():
    class Liar(AppendFile):
        def sync(self):
            pass

    liar = Factories(
        FACTORIES.make_node, lambda disk: {"memory": MemoryStorage(), "file": Liar(disk)}
    )
    assert is_caught(factories=liar)


def test_detects_fsync_before_write():
    class Early(AppendFile):
        """Writes a batch only when the next one comes, so that syncs are one batch early."""

        late = None

        def write(self, batch):
            if self.late is not None:
                super().write(self.late)
            self.late = batch

    early = Factories(
        FACTORIES.make_node, lambda disk: {"memory": MemoryStorage(), "file": Early(disk)}
    )
    assert is_caught(factories=early)


def test_writes_older_than_sync_interval_are_durable():
    simulation = Simulation(seed=1, sync="interval")

    async def main():
        client = await simulation.connect()
        kv = await client.jetstream().create_key_value(bucket="b")
        await kv.put("key", b"old")
        await asyncio.sleep(limits.SYNC_INTERVAL_NS / limits.SECOND_NS + 1)
        simulation.power_cut()
        simulation.restart()
        fresh = await simulation.connect()
        kv = await fresh.jetstream().key_value("b")
        assert (await kv.get("key")).value == b"old"

    try:
        simulation.run(main())
    finally:
        simulation.close()
