"""Helpers for lesson 11."""

from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.diagrams.servers import group_name
from kvcore.sim.tracing.traced_replica import TracedReplica
from kvcore.trace import read_int
from kvcore.viz import Picture, disk_layers


def draw_write_path(cluster: SimulatedCluster, bucket: str, server: str) -> Picture:
    """Draw how many of a bucket's writes a server has fsynced, and how many it has only written."""
    group, replica, writes = group_name(bucket), TracedReplica(), set()
    for record in cluster.simulation.records.history():
        if record.server == server and record.fields.get("group", group) == group:
            replica.apply(record)
            if record.kind == "effect" and "revision" in record.fields:
                writes.add(read_int(record.fields, "index"))
    stored = sum(index <= replica.synced for index in writes)
    cached = sum(replica.synced < index <= replica.last for index in writes)
    title = f"Where {server} holds {stored + cached} acked writes"
    # Under every fsync policy, a server calls write() before it acks.
    return disk_layers(buffered=0, cached=cached, stored=stored, title=title)
