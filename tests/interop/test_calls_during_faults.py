"""Every KV call during every single fault, on nats-server and on the simulator with `like="nats"`.

n1 leads the bucket, and the client uses n2. Outcomes depend on timing and on where consumers are
placed, so one counts only if nats-server shows it in every run and the simulator in none. The test
fails on such an outcome, unless docs/like-nats.md lists its kind (`support/like_nats.py`).
"""

import asyncio
from contextlib import AsyncExitStack
from functools import partial
from itertools import count, islice

import pytest

from kvcore.cluster.api import Cluster
from kvcore.cluster.simulated import run_isolated
from tests.differential.pair import CONFIRMATION_RUNS
from tests.interop.kv_probes import CALLS, Probes, create_bucket
from tests.support.like_nats import is_documented
from tests.support.polling import poll
from tests.support.wait import HANG_S

pytestmark = [pytest.mark.nats, pytest.mark.serial, pytest.mark.repeat]

# The steps that start each fault, and the steps that end it.
FAULTS = {
    "none": ([], []),
    "crash follower": ([("crash", "n3")], [("restart", "n3")]),
    "pause follower": ([("pause", "n3")], [("resume", "n3")]),
    "crash leader": ([("crash", "n1")], [("restart", "n1")]),
    "pause leader": ([("pause", "n1")], [("resume", "n1")]),
    "crash own server": ([("crash", "n2")], [("restart", "n2")]),
    "step down": ([("step_down", "b")], []),
    "rolling restart": ([("restart", name) for name in ("n3", "n2", "n1")], []),
}
PHASE_SECONDS = {"early": 20, "late": 15, "healed": 10}  # elections end in the early phase
STEP_SECONDS = 5
BURST_CALLS = ("delete", "get", "direct_get", "history", "keys", "new_watch")
SEEDS_PER_RUN = 3  # one for each meta leader


class Sampler:
    """Makes every call once a second during one fault, and some at 20 Hz after each step."""

    def __init__(self, cluster, probes, fault):
        self.cluster, self.probes, self.fault = cluster, probes, fault
        self.tasks = asyncio.TaskGroup()
        self.outcomes = set()

    async def run(self):
        start, end = FAULTS[self.fault]
        ticks = count()
        async with self.tasks:
            self.tasks.create_task(self.apply(start, "early", delay=2.2))
            for phase, seconds in PHASE_SECONDS.items():
                if phase == "healed":
                    self.tasks.create_task(self.apply(end, phase, delay=0.9))
                for tick in islice(ticks, seconds):
                    self.start_calls(CALLS, phase, tick)
                    await asyncio.sleep(1)

    async def apply(self, steps, phase, delay):
        await asyncio.sleep(delay)
        for method, target in steps:
            self.start_calls(BURST_CALLS, phase)
            await asyncio.sleep(0.001)  # the step interrupts those calls
            self.tasks.create_task(getattr(self.cluster, method)(target))
            if method == "step_down":  # the bucket has no leader for only a few milliseconds
                for _ in range(20):
                    await asyncio.sleep(0.001)
                    self.start_calls(["delete"], phase)
            for _ in range(24):
                await asyncio.sleep(0.05)
                self.start_calls(BURST_CALLS, phase)
            await asyncio.sleep(STEP_SECONDS)

    def start_calls(self, calls, phase, tick=None):
        for call in calls:
            self.tasks.create_task(self.sample(call, phase, tick))

    async def sample(self, call, phase, tick):
        if outcome := await self.probes.sample(call, tick):
            self.outcomes.add(f"{self.fault}, {phase}, {call}: {outcome}")


async def observe(cluster, fault):
    """Return the outcomes other than "ok", as "fault, phase, call: outcome"."""
    urls = [cluster.urls[index] for index in (1, 0, 2)]
    js = (await cluster.connect(servers=urls, dont_randomize=True)).jetstream()
    probes = Probes(js, await poll(partial(create_bucket, js)))
    await cluster.move_leader("b", "n1")
    await poll(partial(cluster.replicas, "b"), until=lambda rows: all(r.is_current for r in rows))
    sampler = Sampler(cluster, probes, fault)
    try:
        await probes.start()
        await sampler.run()
    finally:
        await probes.stop()
    successes = {outcome for outcome in sampler.outcomes if outcome.endswith(": ok")}
    for call in CALLS:
        assert any(f", {call}: " in each for each in successes), f"{fault}: {call} always fails"
    return sampler.outcomes - successes


async def observe_nats(faults):
    """Give each fault its own cluster. They run concurrently, because they mostly wait."""
    async with AsyncExitStack() as stack:
        clusters = [
            await stack.enter_async_context(Cluster.nats_processes(3, auxiliary=True))
            for _ in faults
        ]
        return dict(zip(faults, await asyncio.gather(*map(observe, clusters, faults)), strict=True))


def observe_simulator(fault, seed):
    async def main(cluster):
        await cluster.move_leader("_meta_", f"n{seed % 3 + 1}")  # on nats-server, it is random
        return await observe(cluster, fault)

    return run_isolated(main, seed=seed, servers=3, like="nats", stall_seconds=HANG_S)


def test_simulator_shows_every_repeatable_outcome_of_nats_server():
    unmatched = {}
    for run in range(CONFIRMATION_RUNS):
        for fault, outcomes in asyncio.run(observe_nats(list(unmatched or FAULTS))).items():
            repeated = outcomes & unmatched[fault] if run else outcomes
            left = {outcome for outcome in repeated if not is_documented(outcome)}
            for seed in range(run * SEEDS_PER_RUN, (run + 1) * SEEDS_PER_RUN):
                if left:
                    left -= observe_simulator(fault, seed)
            unmatched[fault] = left
        unmatched = {fault: left for fault, left in unmatched.items() if left}
        if not unmatched:
            return
    pytest.fail("\n".join(["Only on nats-server:", *sorted(set().union(*unmatched.values()))]))
