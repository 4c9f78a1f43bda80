"""A cluster with slow disks or links elects a leader, keeps it, and reports the cause."""

import asyncio

import pytest

from kvcore import limits
from kvcore.sim.simulation import Simulation

GROUPS = ("_meta_", "KV_b")


async def create_bucket(simulation):
    client = await simulation.connect()
    await client.jetstream().create_key_value(bucket="b", replicas=len(simulation.hosts))
    await client.close()


def set_delays(simulation, disk, link):
    for name in simulation.hosts:
        simulation.slow_disk(name, disk)
        simulation.slow_links(name, link)


def list_leaders(simulation):
    names = {group: simulation.leader(group) for group in GROUPS}
    assert all(names.values()), names
    return [(name, simulation.host(name).node.groups[group].term) for group, name in names.items()]


def find_warnings(simulation):
    return {record.kind for record in simulation.records if record.kind.endswith("-latency")}


async def measure_failover(simulation):
    """Return the virtual nanoseconds until a silent leader is replaced."""
    simulation.power_cut(simulation.leader("KV_b"))
    start = simulation.now
    async with asyncio.timeout(60):
        while not simulation.leader("KV_b"):
            await asyncio.sleep(0.01)
    return simulation.now - start


@pytest.mark.slow
@pytest.mark.parametrize(
    ("servers", "fault"),
    [(3, "crash"), (3, "restart"), pytest.param(5, "power_cut", marks=pytest.mark.repeat)],
)
@pytest.mark.parametrize(("disk", "link"), [(0.35, 0), (2, 0), (0, 0.35), (0, 2), (2, 2)])
@pytest.mark.sweep
def test_leader_is_elected_and_stays(servers, fault, disk, link):
    async def scenario():
        await create_bucket(simulation)
        set_delays(simulation, disk, link)
        getattr(simulation, fault)(simulation.leader("KV_b"))
        await asyncio.sleep(60)
        elected = list_leaders(simulation)
        js = (await simulation.connect()).jetstream(timeout=30)
        for revision in (1, 2, 3):
            assert (await js.publish("$KV.b.key", b"value")).seq == revision
            await asyncio.sleep(5)
        assert list_leaders(simulation) == elected

    with Simulation(servers) as simulation:
        simulation.run(scenario())
        warnings = find_warnings(simulation)
    assert ("disk-latency" in warnings, "link-latency" in warnings) == (disk > 0, link > 0)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["reset", "pause"])
@pytest.mark.parametrize(("disk", "link"), [(0, 0), (2, 0), (0, 2)])
def test_majority_recovers_from_interrupted_snapshot(fault, disk, link):
    async def scenario():
        await create_bucket(simulation)
        leader = simulation.host(simulation.leader("KV_b"))
        follower, third = (host for host in simulation.hosts.values() if host is not leader)
        simulation.crash(follower.name)
        client = await simulation.connect(servers=[f"nats://{leader.name}:{leader.config.port}"])
        js = client.jetstream(timeout=30)
        for number in range(30):
            await js.publish(f"$KV.b.key{number}", bytes(100_000))
        simulation.restart(follower.name)
        raft = follower.node.groups["KV_b"].raft
        async with asyncio.timeout(120):
            while not raft.state.installing or raft.state.installing.offset < 600_000:
                await asyncio.sleep(0.0005)
            set_delays(simulation, disk, link)
            simulation.crash(third.name)
            if fault == "reset":
                simulation.links.unlink(leader.name, follower.name)
            else:
                simulation.pause(follower.name)
                await asyncio.sleep(1.5)
                simulation.resume(follower.name)
            while raft.is_recovering or not leader.node.is_served("$KV.b.last"):
                await asyncio.sleep(0.1)
        assert (await js.publish("$KV.b.last", b"value")).seq == 31

    with Simulation(3) as simulation:
        simulation.run(scenario())


async def slow_down_and_recover(simulation):
    set_delays(simulation, 0.5, 0.5)
    await asyncio.sleep(8)
    set_delays(simulation, 0, 0)
    await asyncio.sleep(limits.LATENCY_EXPIRY_NS / limits.SECOND_NS + 1)


async def slow_down_one_follower(simulation):
    leaders = dict(list_leaders(simulation))
    simulation.slow_links(next(name for name in simulation.hosts if name not in leaders), 2)
    await asyncio.sleep(10)


async def pause_each_server(simulation):
    for name in simulation.hosts:
        simulation.pause(name)
        await asyncio.sleep(1)
        simulation.resume(name)
        await asyncio.sleep(1)
    assert not find_warnings(simulation)


@pytest.mark.slow
@pytest.mark.parametrize(
    "history", [slow_down_and_recover, slow_down_one_follower, pause_each_server]
)
def test_healthy_majority_fails_over_within_one_election_timeout(history):
    async def scenario():
        await create_bucket(simulation)
        await history(simulation)
        assert await measure_failover(simulation) <= limits.MAX_ELECTION_TIMEOUT_NS

    with Simulation(5) as simulation:
        simulation.run(scenario())
