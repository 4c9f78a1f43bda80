"""A server that restarts with an empty disk loses no write and blocks no new bucket."""

import asyncio
from contextlib import suppress

import nats.errors
import pytest
from nats.js.errors import APIError

from kvcore.cluster.simulated import SimulatedCluster
from kvcore.node.consensus.log_store import destroy
from kvcore.sim.simulation import Simulation
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.overlay import Overlay
from tests.support.polling import wait_until


def wipe(simulation, name):
    simulation.crash(name)
    simulation.replace_disk(name)
    simulation.restart(name)


def test_deposed_leader_and_wiped_server_acknowledge_no_write():
    async def main():
        cluster = SimulatedCluster(simulation)
        js = {name: (await cluster.connect(server=name)).jetstream() for name in simulation.hosts}
        await js["n1"].create_key_value(bucket="b", replicas=3)
        for group in ("b", "_meta_"):
            await cluster.move_leader(group, "n1")
        kv = {name: await js[name].key_value("b") for name in js}
        simulation.partition(["n1"])
        await wait_until(lambda: simulation.leader("KV_b") not in ("", "n1"))
        leader = simulation.leader("KV_b")
        await asyncio.sleep(0.02)
        await kv[leader].put("tea", b"first")
        simulation.partition([leader])
        wipe(simulation, "n2" if leader == "n3" else "n3")
        await asyncio.sleep(0.1)
        assert simulation.host("n1").node.groups["KV_b"].is_leader
        with pytest.raises(nats.errors.TimeoutError):
            await kv["n1"].put("tea", b"second")
        simulation.heal()
        await asyncio.sleep(3)
        assert (await kv["n1"].get("tea")).value == b"first"

    with Simulation(servers=3, seed=1) as simulation:
        simulation.run(main())


def test_replica_rejoins_if_the_server_crashed_before_storing_it():
    async def main():
        await (await simulation.connect()).jetstream().create_key_value(bucket="b", replicas=3)
        wipe(simulation, "n3")
        await asyncio.sleep(2)
        host = simulation.host("n3")
        gid = host.node.groups["KV_b"].gid
        simulation.crash("n3")
        store = AppendFile(host.disk)
        records = Overlay(store)
        destroy(gid, records, records)  # with two engines, only the meta log may have been synced
        store.write(records.take())
        store.close()
        simulation.restart("n3")
        assert host.node.groups["KV_b"].raft.state.hard.is_rejoining

    with Simulation(servers=3, seed=1) as simulation:
        simulation.run(main())


@pytest.mark.parametrize(("lost", "replicas"), [("n3", 1), ("n2", 1), ("n2", 2)])
def test_scaling_down_does_not_come_to_depend_on_a_wiped_server(lost, replicas):
    async def main():
        js = (await simulation.connect(servers=simulation.urls[:1])).jetstream()
        kv = await js.create_key_value(bucket="b", replicas=3)
        for group in ("b", "_meta_"):
            await SimulatedCluster(simulation).move_leader(group, "n1")
        config = (await js.stream_info("KV_b")).config
        wipe(simulation, lost)
        simulation.slow_disk(lost, 0.2)
        await asyncio.sleep(0.3)
        await js.update_stream(config, num_replicas=replicas)
        await asyncio.sleep(8)
        assert await kv.put("k", b"v") == 1
        assert len(simulation.host("n1").node.groups["KV_b"].members.voters) == replicas

    with Simulation(servers=3, seed=1) as simulation:
        simulation.run(main())


def test_no_bucket_is_created_on_a_majority_of_joining_servers():
    async def main():
        js = (await simulation.connect()).jetstream()
        for _ in range(3):
            simulation.slow_disk(simulation.add_server(), 0.02)
        for number in range(100):
            with suppress(APIError):
                await js.create_key_value(bucket=f"b{number}", replicas=5)
                break
            await asyncio.sleep(0.01)
        streams = simulation.host("n1").node.meta.machine.streams
        assert [bool(simulation.leader(name)) for name in streams] == [True]

    with Simulation(servers=2, seed=1) as simulation:
        simulation.run(main())


@pytest.mark.parametrize("is_new", [False, True])
def test_buckets_created_while_a_server_joins_get_a_leader(is_new):
    async def main():
        js = (await simulation.connect(servers=simulation.urls[:1])).jetstream()
        await js.create_key_value(bucket="first")
        if is_new:
            simulation.add_server()
        else:
            wipe(
                simulation,
                max(name for name in ("n2", "n3") if name != simulation.leader("_meta_")),
            )
        for number in range(15):
            await js.create_key_value(bucket=f"b{number}")
            assert simulation.leader(f"KV_b{number}")

    with Simulation(servers=3, seed=1) as simulation:
        simulation.run(main())
