"""Confirmed work-queue acks survive power cuts.

A worker pulls tasks and acknowledges each synchronously. After a random power cut, no confirmed
task may be redelivered, and every unacknowledged task must be delivered.
"""

import asyncio
import contextlib
from random import Random

import nats.errors
import pytest

from kvcore.jetstream.actions import Delivery
from kvcore.jetstream.consumer.tracked import TrackedConsumer
from kvcore.sim.simulation import Simulation

SEEDS = 40
TASKS = 30


def cut_once(seed, sync="always"):
    """Return the counts of confirmed tasks and of wrongly redelivered or lost tasks."""
    rng = Random(f"work {seed}")
    simulation = Simulation(seed=seed, sync=sync)
    done, tried = set(), set()

    async def work(sub, done, tried):
        while True:
            for message in await sub.fetch(rng.randint(1, 4), timeout=1):
                tried.add(message.data)
                await message.ack_sync(timeout=1)
                done.add(message.data)

    async def before():
        client = await simulation.connect()
        js = client.jetstream()
        await js.add_stream(name="WORK", subjects=["work.>"], retention="workqueue")
        for number in range(TASKS):
            await js.publish("work.all", b"%d" % number)
        sub = await js.pull_subscribe("work.>", durable="worker")
        task = asyncio.create_task(work(sub, done, tried))
        await asyncio.sleep(rng.uniform(0, 0.05))
        simulation.power_cut()
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    async def after():
        simulation.restart()
        client = await simulation.connect()
        sub = await client.jetstream().pull_subscribe("work.>", durable="worker")
        again, tried_again = set(), set()
        await asyncio.sleep(31)  # let the ack wait of in-flight tasks expire
        with contextlib.suppress(nats.errors.TimeoutError):
            await work(sub, again, tried_again)
        wanted = {b"%d" % number for number in range(TASKS)}
        return len(tried_again & done) + len(wanted - tried - tried_again)

    try:
        simulation.run(before())
        return len(done), simulation.run(after())
    finally:
        simulation.close()


@pytest.mark.parametrize("count", [4, pytest.param(SEEDS, marks=pytest.mark.slow)])
def test_power_cut_neither_loses_tasks_nor_redelivers_confirmed_ones(count):
    results = [cut_once(seed) for seed in range(count)]
    assert sum(confirmed for confirmed, _ in results) > count // 4
    assert sum(wrong for _, wrong in results) == 0


def test_detects_confirmation_before_fsync(monkeypatch):
    honest = TrackedConsumer.acknowledge

    def hasty(self, ack, now):
        honest(self, ack, now)
        self._queued_replies += [Delivery(reply, reply, "", None, b"") for reply in self._replies]
        self._replies = []

    monkeypatch.setattr(TrackedConsumer, "acknowledge", hasty)
    assert any(wrong for _, wrong in map(cut_once, range(16)))
