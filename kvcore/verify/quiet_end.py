"""Check that a cluster recovers by itself once its faults and its clients have stopped.

A later write often repairs a replica that is stuck, and so hides the bug.
"""

from collections.abc import Iterator

from kvcore.node.consensus.snapshot_transfer import encode_records
from kvcore.node.node import Node
from kvcore.sim.hosts.views import META
from kvcore.sim.simulation import Simulation

_IDLE_KEYS = 20


async def create_idle_bucket(simulation: Simulation, replicas: int) -> None:
    """Create and fill a bucket that no client uses afterward."""
    client = await simulation.connect(name="maker")
    bucket = await client.jetstream(timeout=5).create_key_value(bucket="idle", replicas=replicas)
    for number in range(_IDLE_KEYS):
        await bucket.put(f"k{number}", b"idle")
    await client.close()


def describe_unfinished_work(simulation: Simulation) -> Iterator[str]:
    """Yield a line for each replica that differs from its leader, and each open storage view."""
    nodes = {
        name: host.node for name, host in simulation.hosts.items() if isinstance(host.node, Node)
    }
    members = {META: tuple(simulation.hosts)}
    if meta_leader := simulation.leader(META):
        streams = nodes[meta_leader].meta.machine.streams
        members |= {group: assignment.peers for group, assignment in streams.items()}
    for group, names in members.items():
        if not (leader := simulation.leader(group)):
            yield f"{group} has no leader"
            continue
        expected = _read_replica(nodes[leader], group)
        for name in names:
            if expected is None or _read_replica(nodes.get(name), group) != expected:
                yield f"{name} has not caught up in {group}: {simulation.views(group)}"
    for name, node in nodes.items():
        if any(store.open_views for store in node.stores.values()):
            yield f"{name} has an open view of its store"


def _read_replica(node: Node | None, name: str) -> list[bytes] | None:
    """Return a replica's state machine records, or None unless it has applied its whole log."""
    if node is None or (group := node.groups.get(name)) is None:
        return None
    if group.raft.is_recovering or group.applied < group.last_index:
        return None
    return list(encode_records(group.gid, node.stores[group.engine]))
