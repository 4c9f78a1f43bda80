"""A rolling restart causes only brief write pauses."""

import asyncio
from itertools import pairwise

from kvcore.limits import MILLISECOND_NS
from kvcore.node.io import StopMode, StopRequested
from kvcore.node.monitor.request import build_default_query
from kvcore.sim.simulation import Simulation

LONGEST_GAP_MS = 250


def is_healthy(host):
    return host.node.report(build_default_query("healthz"), host.clock.now).status == 200


async def write(kv, acked, simulation):
    """Put keys sequentially and record the time of each ack."""
    while True:
        key = f"k{len(acked)}"
        acked.append((await kv.put(key, b"v"), simulation.elapsed))
        await asyncio.sleep(0.01)


def test_a_rolling_update_loses_no_acked_write_and_has_no_long_gap():
    async def scenario(simulation):
        client = await simulation.connect()
        kv = await client.jetstream().create_key_value(bucket="b", replicas=3)
        acked = []
        writer = asyncio.create_task(write(kv, acked, simulation))
        for name, host in simulation.hosts.items():
            await asyncio.sleep(0.3)
            simulation.shut_down(name)
            await asyncio.sleep(0.3)
            simulation.restart(name)
            while not is_healthy(host):
                await asyncio.sleep(0.05)
        await asyncio.sleep(1)
        writer.cancel()
        assert [revision for revision, _ in acked] == list(range(1, len(acked) + 1))
        times = [at for _, at in acked]
        gap = max(after - before for before, after in pairwise(times))
        assert gap < LONGEST_GAP_MS * MILLISECOND_NS, gap / MILLISECOND_NS

    with Simulation(3) as simulation:
        simulation.run(scenario(simulation))


def test_stopping_leader_hands_over_during_a_scale_down():
    async def scenario(simulation):
        js = (await simulation.connect(servers=simulation.urls[-1:])).jetstream()
        kv = await js.create_key_value(bucket="b", replicas=3)
        config = (await js.stream_info("KV_b")).config
        simulation.slow_links("n2", 0.01)  # so only n3, which is about to leave, is caught up
        await kv.put("k", b"v")
        await asyncio.sleep(0.5)

        await js.update_stream(config, num_replicas=2)
        await asyncio.sleep(0.01)
        simulation.shut_down("n1")
        await asyncio.sleep(LONGEST_GAP_MS / 1000)
        assert simulation.leader("KV_b") in ("n2", "n3")

    with Simulation(3, seed=1, like="nats") as simulation:
        simulation.run(scenario(simulation))


def test_lame_duck_keeps_a_bucket_that_shrinks_to_it():
    async def scenario(simulation):
        js = (await simulation.connect(servers=simulation.urls[-1:])).jetstream()
        await js.create_key_value(bucket="b", replicas=3)
        config = (await js.stream_info("KV_b")).config
        simulation.slow_links("n1", 0.05)
        group = simulation.host("n1").node.groups["KV_b"]
        term = group.term

        update = asyncio.create_task(js.update_stream(config, num_replicas=1))
        while group.list_possible_leaders() != ("n1",):
            await asyncio.sleep(0.001)
        simulation.host("n1")._process.event(StopRequested(StopMode.LAME_DUCK))
        await asyncio.sleep(2)
        update.cancel()
        assert group.term == term, "a successor would hand leadership straight back"

    with Simulation(3, seed=1) as simulation:
        simulation.run(scenario(simulation))
