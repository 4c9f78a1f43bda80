"""Decide whether a simulated server's cluster still has a quorum, and so needs no recovery.

Roles can't tell: a leader keeps its role for an election timeout after it has lost its quorum, and
a healthy cluster has no leader during a failover. So this looks at the processes, links and logs.
"""

from kvcore.node.consensus.meta_log import MetaLog
from kvcore.node.node import Node
from kvcore.sim.hosts.host import HostState
from kvcore.sim.simulation import Simulation


def find_meta_quorum(simulation: Simulation, name: str) -> list[str]:
    """Return the voters behind a present or electable meta leader that a server can reach.

    The result is empty if there is no such leader. The server itself need not be running.
    """
    cuts = simulation.links.cut_directions
    running = {
        host.name: host.node.meta
        for host in simulation.hosts.values()
        if host.state is HostState.UP and isinstance(host.node, Node)
    }
    for candidate, meta in running.items():
        peers = {
            peer: peer_meta
            for peer, peer_meta in running.items()
            if peer_meta.cluster_id == meta.cluster_id
        }
        members = meta.group.members
        reachable = [
            server
            for server in dict.fromkeys((*members.names, *peers))
            if (server, candidate) not in cuts and (candidate, server) not in cuts
        ]
        voters = [
            voter
            for voter in members.voters
            if voter in reachable and voter in peers and _can_follow(peers[voter], meta)
        ]
        if name in reachable and candidate in voters and len(voters) >= members.majority:
            return voters
    return []


def _can_follow(voter: MetaLog, candidate: MetaLog) -> bool:
    own, other = voter.group.raft.state.log, candidate.group.raft.state.log
    is_ahead = (own.last_term, own.last_index) > (other.last_term, other.last_index)
    return not is_ahead and not voter.group.raft.is_recovering
