"""Helpers for lesson 15."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise

from nats.errors import Error as NatsError
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster
from kvcore.cluster.simulated import SimulatedCluster

BUCKET = "orders"
_PUT_INTERVAL_SECONDS = 0.1
_OUTAGE_SECONDS = 1.5  # longer than a failover


async def create_orders(cluster: BaseCluster) -> KeyValue:
    """Create the bucket with three replicas, led by n1, and return a client's handle on n1."""
    js = (await cluster.connect(server="n1")).jetstream(timeout=10)
    kv = await js.create_key_value(bucket=BUCKET, replicas=3)
    await cluster.move_leader(BUCKET, "n1")
    await asyncio.sleep(0.5)  # let the followers catch up
    return kv


def describe_members(cluster: SimulatedCluster, group: str) -> str:
    """Return the voters and learners in the longest log of a bucket, or of "_meta_"."""
    view = max(cluster.views(group), key=lambda view: view.last_index)
    return f"voters {' '.join(view.voters)}, learners {' '.join(view.learners) or 'none'}"


async def keep_writing(cluster: BaseCluster, ack_times: list[float]) -> None:
    """Put ten times a second through n1 until canceled, and append each ack's time in seconds."""
    began = cluster.time()
    js = (await cluster.connect(server="n1")).jetstream(timeout=2 * _PUT_INTERVAL_SECONDS)
    kv = await js.key_value(BUCKET)
    while True:
        with suppress(NatsError):
            await kv.put("latest", b"order")
            ack_times.append(cluster.time() - began)
        await asyncio.sleep(_PUT_INTERVAL_SECONDS)


def count_outages(ack_times: Sequence[float]) -> int:
    """Count the gaps between acks that last longer than a failover."""
    return sum(later - earlier > _OUTAGE_SECONDS for earlier, later in pairwise(ack_times))
