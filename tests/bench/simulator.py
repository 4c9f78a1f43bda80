"""Measure the CPU time of a simulated application test with three servers and three workers."""

import asyncio
import time
from contextlib import suppress
from functools import partial

import nats

from kvcore.testing.run import run_scenario
from kvcore.testing.scenario import Scenario
from tests.bench.report import Columns

PAUSES_SECONDS = (5, 2, 1, 0.2)


async def increment_counter(pause: float) -> None:
    client = await nats.connect(max_reconnect_attempts=-1)
    kv = await client.jetstream().key_value("counters")
    while True:
        with suppress(nats.errors.Error):
            entry = await kv.get("jobs")
            await kv.update("jobs", b"%d" % (int(entry.value or 0) + 1), last=entry.revision)
        await asyncio.sleep(pause)


async def run_workers(pause: float, sim: Scenario) -> None:
    client = await sim.connect()
    kv = await client.jetstream().create_key_value(bucket="counters", replicas=3)
    await kv.put("jobs", b"0")
    sim.spawn(increment_counter, pause, count=3)
    await sim.inject_faults(seconds=60)
    sim.assert_linearizable("counters", stale_gets=False)


def measure_cost(pause: float, seeds: int) -> dict[str, float | str]:
    start, requests = time.process_time(), 0
    for seed in range(seeds):
        result = run_scenario(partial(run_workers, pause), seed)
        if result.error is not None:
            raise result.error
        requests += len(result.simulation.requests())
    seconds = time.process_time() - start
    return {
        "CPU time per request (ms)": 1000 * seconds / requests,
        "Requests per seed": requests / seeds,
    }


def measure_loads(seeds: int) -> Columns:
    return {f"every {pause} s": measure_cost(pause, seeds) for pause in PAUSES_SECONDS}
