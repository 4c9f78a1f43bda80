"""Helpers for lesson 11."""

import math

from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.diagrams.servers import group_name
from kvcore.node.consensus.log_store import MEMORY
from kvcore.node.node import Node
from kvcore.sim.tracing.traced_replica import TracedReplica
from kvcore.trace import read_int
from kvcore.viz import Picture, disk_layers


def draw_write_path(
    cluster: SimulatedCluster, bucket: str, server: str, *, at: float | None = None, title: str = ""
) -> Picture:
    """Draw how many of a bucket's writes a running server holds in each layer.

    `at` selects an earlier moment, in seconds from `cluster.time()`; its own events are left out.
    """
    group, node = group_name(bucket), cluster.simulation.host(server).node
    running = node.groups.get(group) if isinstance(node, Node) else None
    if running is None:
        raise ValueError(f"{server} has no running replica of {bucket!r}.")
    replica, end = TracedReplica(), math.inf if at is None else cluster.to_timestamp(at)
    writes: set[int] = set()
    for record in cluster.simulation.records.history():
        if record.time >= end:
            break
        if record.server == server and record.fields.get("group", group) == group:
            replica.apply(record)
            if record.kind == "effect" and "revision" in record.fields:
                writes.add(read_int(record.fields, "index"))
            elif record.kind == "log":  # after a restart, new entries reuse lost indexes
                writes = {index for index in writes if index <= replica.last}
    title = title or f"Where {server} holds {len(writes)} acked writes"
    if running.engine == MEMORY:
        return disk_layers(buffered=len(writes), cached=0, stored=0, title=title)
    stored = sum(index <= replica.synced for index in writes)
    # Under every fsync policy, a server calls write() before it acks.
    return disk_layers(buffered=0, cached=len(writes) - stored, stored=stored, title=title)
