"""Helpers for lesson 15, and the mapping of measurements to prediction options."""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise

from msgspec.structs import replace
from nats.errors import Error as NatsError
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.diagrams.raft_logs import group_logs
from kvcore.lab.predictions import ExpectedOutcome
from kvcore.viz import Picture, ServerLog, server_logs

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


def draw_logs(cluster: SimulatedCluster, title: str) -> Picture:
    """Draw the bucket's logs without compacted entries, which `group_logs` includes.

    A running server that has no replica gets an empty log.
    """
    views = {view.server: view for view in cluster.views(BUCKET)}
    logs = []
    for log in group_logs(cluster, BUCKET):
        view = views.get(log.name)
        if view is None:
            logs.append(ServerLog(log.name))
        elif log.down:
            logs.append(log)
        else:
            first = view.log[0].index if view.log else view.last_index + 1
            # A view omits entry 1, the initial members, even before any compaction.
            kept = tuple(entry for entry in log.entries if entry.index >= first or first == 2)
            logs.append(replace(log, entries=kept, truncated=()))
    return server_logs(logs, title=title)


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


def _classify_election(leader: str) -> str:
    return f"yes, {leader}" if leader else "no"


def _classify_orders(outages: Mapping[str, int]) -> str:
    safe = [order for order, count in outages.items() if not count]
    if len(safe) == len(outages):
        return "all three"
    if len(safe) == 2:
        return "both that begin with add"
    return f"only {safe[0]}" if safe else "none"


def _classify_loss(lost: Collection[str], acked: Collection[str]) -> str:
    if not lost:
        return "none: they were committed"
    return f"all {len(acked)}" if len(lost) == len(acked) else f"the last {len(lost)}"


OUTCOMES = {
    "15.empty": ExpectedOutcome("no", _classify_election),
    "15.order": ExpectedOutcome("only add, remove, wipe", _classify_orders),
    "15.lost": ExpectedOutcome("the last 10", _classify_loss),
}
