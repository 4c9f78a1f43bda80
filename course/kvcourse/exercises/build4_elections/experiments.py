"""Helpers for the experiments of build 4."""

import asyncio

import nats.errors
import nats.js.errors
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster
from kvcore.limits import MILLISECOND_NS, Nanos
from kvcourse.exercises.build4_elections.reference import Reference

_PAUSE_SECONDS = 0.02
_ELECTION_LIMIT_SECONDS = 30
_LATE_ELECTION_LIMIT_SECONDS = 3600  # a learner's election timeout may double in every term


class NaiveElections(Reference):
    """Deliberately unsafe failover without voting."""

    def on_timeout(self, now: Nanos) -> None:
        """Become leader of the next term without requesting votes."""
        self.become_follower(self.term + 1)
        self.become_leader(now + MILLISECOND_NS)


async def measure_failover(cluster: BaseCluster, bucket: str) -> float:
    """Crash the leader, wait for a new one, restart the old one, and return the seconds waited."""
    leader = await cluster.leader(bucket)
    await cluster.crash(leader)
    crashed_at = cluster.time()
    await _wait_for_leader(cluster, bucket, _ELECTION_LIMIT_SECONDS)
    seconds = cluster.time() - crashed_at
    await cluster.restart(leader)
    await asyncio.sleep(1)
    return seconds


async def crash_leaders(cluster: BaseCluster, kv: KeyValue, count: int) -> tuple[int, int]:
    """Crash `count` leaders under load, and return the counts of acked and surviving puts."""
    acked = []
    for number in range(count):
        leader = await _wait_for_leader(cluster, "shop", _LATE_ELECTION_LIMIT_SECONDS)
        for put_number in range(5):
            if put_number == 3:
                await cluster.crash(leader)
            key = f"k{number}.{put_number}"
            try:
                await kv.put(key, b"v")
                acked.append(key)
            except (nats.errors.Error, nats.js.errors.Error):
                await asyncio.sleep(_PAUSE_SECONDS)

        await cluster.restart(leader)
        await _wait_for_leader(cluster, "shop", _LATE_ELECTION_LIMIT_SECONDS)
        await asyncio.sleep(1)  # the restarted server catches up

    async with asyncio.timeout(10):  # `keys` can hang if a replica is lost
        stored = await kv.keys()
    return len(acked), len(set(acked) & set(stored))


async def _wait_for_leader(cluster: BaseCluster, bucket: str, limit_seconds: int) -> str:
    deadline = cluster.time() + limit_seconds
    while not (leader := await cluster.leader(bucket)):
        if cluster.time() > deadline:
            raise TimeoutError(f"no new leader within {limit_seconds} s")
        await asyncio.sleep(_PAUSE_SECONDS)
    return leader
