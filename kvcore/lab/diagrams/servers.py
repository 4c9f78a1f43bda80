"""Check the arguments of a diagram, and read the state of a simulated cluster's servers."""

from msgspec.structs import replace

from kvcore.cluster import BaseCluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.node.node import Node
from kvcore.sim.errors import NotSupportedError
from kvcore.sim.hosts.host import HostState
from kvcore.viz.replay import servers_at
from kvcore.viz.servercard import RoleLabel, ServerState


def require_cluster(cluster: object, function: str) -> None:
    """Raise TypeError unless the first argument of `function` is a cluster."""
    if not isinstance(cluster, BaseCluster):
        raise TypeError(f"{function}() expects a cluster, not {cluster!r}.")


def require_simulated(cluster: BaseCluster, bucket: str, function: str) -> SimulatedCluster:
    """Return the cluster, or raise an error that says why `function` cannot draw the bucket."""
    require_cluster(cluster, function)
    if not isinstance(cluster, SimulatedCluster):
        raise NotSupportedError(f"{function}() reads the simulator's trace. Use Cluster.sim().")
    if not bucket:
        raise ValueError(f'Name the bucket, as in {function}(cluster, "flags").')
    groups = (record.fields.get("group") for record in cluster.simulation.records)
    is_absent = not cluster.views(bucket) or cluster.lacks_bucket(bucket)
    if is_absent and group_name(bucket) not in groups:  # a deleted bucket still has a trace
        raise ValueError(f"There is no bucket {bucket!r}.")
    return cluster


def group_servers(cluster: SimulatedCluster, bucket: str = "") -> tuple[ServerState, ...]:
    """Return the state of each server's replica of a bucket."""
    simulation = cluster.simulation
    group = group_name(bucket)
    names = tuple(simulation.hosts)
    records = simulation.records.without_messages()
    traced = servers_at(records, group, at=simulation.now, servers=names)
    cards = []
    for card in traced:
        state = simulation.hosts[card.name].state
        is_down, status_label = (
            state in (HostState.CRASHED, HostState.POWERED_OFF),
            _label_status(state),
        )
        node = simulation.hosts[card.name].node
        replica = node.groups.get(group) if isinstance(node, Node) else None
        updated = replace(card, down=is_down, status=status_label)
        if replica is not None:
            role: RoleLabel = "leader" if replica.is_leader else card.role
            updated = replace(updated, term=replica.term, engine=replica.engine, role=role)
        elif card.term == 0 and card.log_end == 0:
            updated = replace(updated, role="no replica", voted_for=None)
        cards.append(updated)
    return tuple(cards)


def group_name(bucket: str) -> str:
    """Return the name of a bucket's Raft group, or of the meta group if `bucket` is empty."""
    return f"KV_{bucket}" if bucket else "_meta_"


def _label_status(state: HostState) -> str:
    """Return the label of a server that is not running, or "" if it is up."""
    if state is HostState.UP:
        return ""
    return "down" if state is HostState.CRASHED else state.value
