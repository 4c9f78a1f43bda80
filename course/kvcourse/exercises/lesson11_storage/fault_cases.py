"""Simulate the eight fault cases of 11a and count the acked writes that each loses."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeAlias

from nats.errors import Error as NatsError
from nats.js.errors import NotFoundError
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster, run_isolated
from kvcore.node.effect_runner import SyncPolicy
from kvcore.structs import FrozenStruct

WRITES = 20
_PAUSE_SECONDS = 0.05
_MAX_ATTEMPTS = 100
Fault: TypeAlias = Callable[[BaseCluster, str], Awaitable[None]]


class DurabilityCase(FrozenStruct):
    """A replication factor, an fsync policy and the fault to inject."""

    replicas: int
    sync: SyncPolicy
    fault: Fault
    is_lagging: bool = False  # one follower is partitioned during the writes


class LossCount(FrozenStruct):
    """The number of acked writes, and how many of them were lost."""

    acked: int
    lost: int


async def _kill_all(cluster: BaseCluster, _leader: str) -> None:
    for server in cluster.servers:
        await cluster.crash(server.name)
    for server in cluster.servers:
        await cluster.restart(server.name)


async def _power_cycle_all(cluster: BaseCluster, _leader: str) -> None:
    for server in cluster.servers:
        await cluster.power_cut(server.name)
    for server in cluster.servers:
        await cluster.restart(server.name)


async def _power_cycle_leader(cluster: BaseCluster, leader: str) -> None:
    await cluster.power_cut(leader)
    await asyncio.sleep(1)
    await cluster.restart(leader)


async def _power_cycle_follower(cluster: BaseCluster, leader: str) -> None:
    """Cut the power to the only follower that has the writes, then isolate the leader."""
    current, lagging = list_followers(cluster, leader)
    await cluster.power_cut(current)
    await cluster.partition([leader], [current, lagging])
    await cluster.restart(current)
    await asyncio.sleep(3)
    await cluster.heal()
    await asyncio.sleep(1)


CASES = {
    "R1, always, power cut": DurabilityCase(1, "always", _power_cycle_all),
    "R1, interval, kill -9": DurabilityCase(1, "interval", _kill_all),
    "R1, interval, power cut": DurabilityCase(1, "interval", _power_cycle_all),
    "R3, always, power cut of all": DurabilityCase(3, "always", _power_cycle_all),
    "R3, interval, power cut of all": DurabilityCase(3, "interval", _power_cycle_all),
    "R3, never, kill -9 of all": DurabilityCase(3, "never", _kill_all),
    "R3, interval, power cut of the leader": DurabilityCase(3, "interval", _power_cycle_leader),
    "R3, interval, partition and one power cut": DurabilityCase(
        3, "interval", _power_cycle_follower, is_lagging=True
    ),
}


def list_followers(cluster: BaseCluster, leader: str) -> tuple[str, str]:
    """Return the names of the two followers."""
    first, second = (server.name for server in cluster.servers if server.name != leader)
    return first, second


def run_case(name: str, seed: int) -> LossCount:
    """Simulate the named fault case and count the lost writes."""
    case = CASES[name]

    async def main(cluster: BaseCluster) -> LossCount:
        return await _write_and_inject(cluster, case)

    return run_isolated(main, seed=seed, servers=case.replicas, sync=case.sync)


async def _write_and_inject(cluster: BaseCluster, case: DurabilityCase) -> LossCount:
    client = await cluster.connect()
    js = client.jetstream()
    await js.create_key_value(bucket="desk", replicas=case.replicas)
    leader = await cluster.leader("desk") if case.replicas > 1 else cluster.servers[0].name
    if case.is_lagging:
        current, lagging = list_followers(cluster, leader)
        await cluster.partition([lagging], [leader, current])
    url = next(server.url for server in cluster.servers if server.name == leader)
    leader_client = await cluster.connect(servers=[url])
    kv = await leader_client.jetstream().key_value("desk")
    acked = []
    for number in range(WRITES):
        await kv.put(f"k{number}", b"x")
        acked.append(f"k{number}")
        await asyncio.sleep(_PAUSE_SECONDS)
    await leader_client.close()
    await case.fault(cluster, leader)
    survivors = await _list_keys(cluster)
    return LossCount(len(acked), sum(key not in survivors for key in acked))


async def _list_keys(cluster: BaseCluster) -> list[str]:
    """Return the keys once the bucket accepts writes, or [] if it is gone or never recovers."""
    client = await cluster.connect()
    for _ in range(_MAX_ATTEMPTS):
        try:
            kv: KeyValue = await client.jetstream().key_value("desk")
            await kv.put("probe", b"")
            async with asyncio.timeout(5):  # `keys` can hang if a replica is lost
                return list(await kv.keys())
        except NotFoundError:
            return []
        except (NatsError, TimeoutError):
            await asyncio.sleep(0.1)
    return []
