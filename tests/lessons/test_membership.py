"""The answers of exercise 15b hold in the simulator."""

import asyncio

import pytest

from kvcore.cluster import run_isolated
from kvcourse.exercises.lesson15_membership.b_safe_sequences import end_states_by_counting
from kvcourse.exercises.lesson15_membership.experiments import BUCKET, create_orders

pytestmark = pytest.mark.slow

SETTLE_SECONDS = 10


async def wipe(cluster, *names, downtime=0):
    for name in names:
        await cluster.replace_disk(name)
    await asyncio.sleep(downtime)
    for name in names:
        await cluster.restart(name)
    await asyncio.sleep(SETTLE_SECONDS)


async def rolling_wipe(cluster, kv):
    for name in ("n1", "n2", "n3"):
        await wipe(cluster, name)


async def two_wipes(cluster, kv):
    await wipe(cluster, "n2", "n3", downtime=60)


async def spare_server(cluster, kv):
    await cluster.replace_disk("n3")
    await cluster.add_server()
    await asyncio.sleep(SETTLE_SECONDS)
    await cluster.crash("n2")
    return "n2"


async def long_absence(cluster, kv):
    await cluster.crash("n3")
    for _ in range(60):
        await kv.put("map", bytes(64 * 1024))
    await cluster.restart("n3")
    await asyncio.sleep(SETTLE_SECONDS)
    assert any(message.type == "InstallSnapshot" for message in cluster.message_records())
    await cluster.crash("n1")
    return "n1"


async def two_servers(cluster, kv):
    await cluster.remove_server("n3")
    await cluster.replace_disk("n3")
    await asyncio.sleep(SETTLE_SECONDS)
    await wipe(cluster, "n2")


async def is_available(cluster):
    await asyncio.sleep(SETTLE_SECONDS)
    if not await cluster.leader(BUCKET):
        return False
    kv = await (await cluster.connect()).jetstream().key_value(BUCKET)
    assert (await kv.get("tea")).value == b"1"
    return bool(await kv.put("tea", b"2"))


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize(
    ("sequence", "question"),
    list(
        zip(
            (rolling_wipe, two_wipes, spare_server, long_absence, two_servers),
            end_states_by_counting,
            strict=True,
        )
    ),
)
def test_sequence_ends_in_the_state_that_the_quiz_expects(sequence, question, seed):
    async def find_end_state(cluster):
        kv = await create_orders(cluster)
        await kv.put("tea", b"1")
        crashed = await sequence(cluster, kv)
        if await is_available(cluster):
            return "available"
        if crashed:
            await cluster.restart(crashed)
            if await is_available(cluster):
                return "waits"
        await cluster.recover("n1")
        assert await is_available(cluster)
        return "needs recovery"

    assert run_isolated(find_end_state, seed=seed, servers=3) == end_states_by_counting[question]
