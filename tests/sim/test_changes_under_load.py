"""Under steady writes, a replica with a slower link or disk gets its vote and becomes current."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest
from nats.errors import Error as NatsError

from kvcore.cluster import run_isolated
from kvcore.raft.kvcore_raft import KvcoreRaft

pytestmark = pytest.mark.slow

SECONDS = 60  # of virtual time


async def create_bucket(cluster, replicas):
    """Create a bucket that n1 leads, and return a JetStream context on n2."""
    js = (await cluster.connect(server="n2")).jetstream()
    await js.create_key_value(bucket="b", replicas=3)
    await cluster.move_leader("b", "n1")
    await cluster.move_leader("_meta_", "n2")
    await scale(js, replicas)
    await wait_until_current(cluster, ["n1", "n2", "n3"][:replicas])
    return js


async def scale(js, replicas):
    await js.update_stream((await js.stream_info("KV_b")).config, num_replicas=replicas)


@asynccontextmanager
async def steady_writes(cluster, interval=0.02):
    client = await cluster.connect(server="n2")

    async def write():
        while True:
            await client.publish("$KV.b.steady", b"value")  # a slow commit must not slow the writer
            await asyncio.sleep(interval)

    writer = asyncio.create_task(write())
    yield
    writer.cancel()


async def wait_until_current(cluster, servers):
    """Wait until exactly these servers have replicas, and all are current."""
    async with asyncio.timeout(SECONDS):
        while True:
            with suppress(NatsError, RuntimeError):  # no leader
                replicas = await cluster.replicas("b")
                current = [each.server for each in replicas if each.is_current]
                if current == servers and len(replicas) == len(servers):
                    return
            await asyncio.sleep(0.2)


async def assert_writable(js):
    async with asyncio.timeout(SECONDS):
        while True:
            with suppress(NatsError):
                await js.publish("$KV.b.last", b"value", timeout=20)
                return
            await asyncio.sleep(0.2)


@pytest.mark.parametrize("fault", ["slow_links", "slow_disk"])
@pytest.mark.parametrize("seconds", [0.02, 2])
@pytest.mark.sweep("0.02")
def test_bucket_survives_a_crash_after_a_slower_server_replaces_a_dead_one(fault, seconds):
    async def main(cluster):
        js = await create_bucket(cluster, 3)
        await cluster.crash("n3")
        await cluster.add_server()
        await getattr(cluster, fault)("n4", seconds)
        async with steady_writes(cluster):
            await cluster.remove_server("n3")
            await wait_until_current(cluster, ["n1", "n2", "n4"])
        await cluster.crash("n1")
        await assert_writable(js)

    run_isolated(main, seed=1, servers=3)


@pytest.mark.parametrize("fault", ["slow_links", "slow_disk"])
def test_bucket_scales_from_one_replica_to_three(fault):
    async def main(cluster):
        js = await create_bucket(cluster, 1)
        await getattr(cluster, fault)("n3", 0.05)
        async with steady_writes(cluster):
            await scale(js, 3)
            await wait_until_current(cluster, ["n1", "n2", "n3"])
        await cluster.crash("n1")
        await assert_writable(js)

    run_isolated(main, seed=1, servers=3)


def test_next_leader_promotes_the_slower_learner():
    async def main(cluster):
        await create_bucket(cluster, 3)
        await cluster.add_server()
        await cluster.slow_links("n4", 0.3)
        async with steady_writes(cluster):
            await cluster.remove_server("n3")
            async with asyncio.timeout(SECONDS):
                while len(await cluster.replicas("b")) < 4:
                    await asyncio.sleep(0.01)
            assert not any("n4" in view.voters for view in cluster.views("b"))
            await cluster.crash("n1")
            await cluster.restart("n1")
            await wait_until_current(cluster, ["n1", "n2", "n4"])

    run_isolated(main, seed=1, servers=3)


@pytest.mark.parametrize(
    ("fault", "seconds", "options"),
    [("slow_links", 2, {}), ("slow_disk", 2, {}), ("slow_links", 0.05, {"consensus": KvcoreRaft})],
)
def test_slower_voter_stays_current_and_reports_its_lag(fault, seconds, options):
    async def main(cluster):
        js = (await cluster.connect(server="n2")).jetstream()
        await js.create_key_value(bucket="b", replicas=3)
        slow = "n1" if await cluster.leader("b") == "n3" else "n3"
        await getattr(cluster, fault)(slow, seconds)
        async with steady_writes(cluster):
            await asyncio.sleep(8 * seconds)  # the leader measures the delay
            for _ in range(10):
                await asyncio.sleep(seconds / 4)
                followers = (await js.stream_info("KV_b")).cluster.replicas
                assert all(each.current for each in followers)
                assert any(each.lag for each in followers)

    run_isolated(main, seed=1, servers=3, **options)
