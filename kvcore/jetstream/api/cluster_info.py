"""The API's view of the cluster, and the `cluster` objects in its responses.

In a cluster, a stream's info lists its leader, its followers and their lag, which client tools use
to report its health. A single-replica stream lists only its leader. As in nats-server, `desired`
describes the replicas that a stream is still waiting for.

The data comes from a `ClusterView`, which the node implements. A standalone server has none.
"""

from collections.abc import Mapping, Sequence
from typing import Protocol

from kvcore.jetstream.go_format import rfc3339
from kvcore.jetstream.placement import PlacementCandidate
from kvcore.jetstream.stream.outcome import StreamAssignment
from kvcore.limits import Nanos
from kvcore.structs import FrozenStruct

META_GROUP = "_meta_"
_NAME_DIGITS = 8


class Follower(FrozenStruct):
    """A follower's replication status, as seen by its leader.

    Attributes:
        is_current: Whether it votes, replies and has everything committed a moment ago. In the
            meta group, it needs every committed entry.
        active: Nanoseconds since its last message, or 0 if there was none.
        lag: The number of log entries that it has not acknowledged.
        copied: Its catch-up progress, in percent.
        is_silent: Whether it has stopped replying, even if its link is open.
    """

    name: str
    is_current: bool
    active: Nanos
    lag: int = 0
    is_offline: bool = False
    copied: int = 100
    is_silent: bool = False


class GroupInfo(FrozenStruct):
    """A Raft group's status, as seen by this server.

    `leader` is "" if unknown. `since` is when the leader was elected, and is 0 on other servers.
    """

    members: tuple[str, ...]
    leader: str
    since: Nanos = 0
    followers: tuple[Follower, ...] = ()
    learners: tuple[str, ...] = ()  # members that don't vote yet
    removed: tuple[str, ...] = ()  # removed from the cluster, but voters until replaced


class ClusterView(Protocol):
    """This server's current view of the cluster."""

    @property
    def name(self) -> str:
        """The cluster's name."""

    def places(self) -> Sequence[PlacementCandidate]:
        """Return the members of the meta group, including this server."""

    def meta_leader(self) -> str:
        """Return the meta group's leader, or "" if it is unknown."""

    def meta_info(self) -> GroupInfo:
        """Return the status of the meta group."""

    def streams(self) -> Mapping[str, StreamAssignment]:
        """Return the assignments of all streams in the cluster."""

    def holds(self, stream: str) -> bool:
        """Return whether this server has a replica of the stream."""

    def leader_of(self, stream: str) -> str:
        """Return the stream's leader, or "" if it is unknown."""

    def group_info(self, stream: str) -> GroupInfo:
        """Return the Raft group status of a stream that has a replica on this server."""

    def replace_peer(self, stream: str, without: str) -> tuple[str, ...]:
        """Choose a stream's peers with server `without` replaced, or raise `PlacementError`."""


def describe_cluster(
    cluster: str, assignment: StreamAssignment, group_info: GroupInfo
) -> dict[str, object]:
    """Build the `cluster` object of a stream's API responses."""
    if max(len(assignment.peers), len(group_info.members), assignment.config.num_replicas) < 2:
        leader = {"leader": group_info.leader} if group_info.leader else {}
        return {"name": cluster, **leader}
    leader = {"leader": group_info.leader} if group_info.leader else {}
    since = (
        {"leader_since": rfc3339(group_info.since)}
        if group_info.leader and group_info.since
        else {}
    )
    fields: dict[str, object] = {
        "name": cluster,
        "raft_group": group_name(assignment),
        **leader,
        **since,
        "system_account": True,
        "traffic_account": "$SYS",
    }
    if group_info.followers:
        fields["replicas"] = [describe_follower(replica) for replica in group_info.followers]
    status = _describe_missing_replicas(assignment, group_info)
    if status and group_info.since:
        fields["desired"] = {"name": cluster, "status": status}
    return fields


def _describe_missing_replicas(
    assignment: StreamAssignment, group_info: GroupInfo
) -> dict[str, str]:
    """Describe the replicas that a stream is waiting for, or return {} if all are voters."""
    peers = [name for name in assignment.peers if name not in group_info.removed]
    desired_count = assignment.config.num_replicas
    voters = [name for name in group_info.members if name not in group_info.learners]
    joining = [name for name in peers if name not in voters]
    if not joining and len(peers) >= desired_count:
        return {}
    copied = {replica.name: replica.copied for replica in group_info.followers}
    details = [f"copying to {name}: {copied.get(name, 0)} %" for name in joining]
    if len(peers) < desired_count:
        details.append("waiting for a server")
    description = ", ".join((f"{len(peers) - len(joining)} of {desired_count} replicas", *details))
    return {"description": description, "type": "catchup" if joining else "quorum"}


def describe_meta_cluster(
    cluster: str, server_name: str, group_info: GroupInfo
) -> dict[str, object]:
    """Build the `meta_cluster` object of a server's monitoring report."""
    size = len(group_info.members)
    fields: dict[str, object] = {
        "name": cluster,
        **({"leader": group_info.leader} if group_info.leader else {}),
        "peer": server_name,
    }
    if group_info.followers:
        fields["replicas"] = [describe_follower(replica) for replica in group_info.followers]
    return {**fields, "cluster_size": size, "quorum_needed": size // 2 + 1, "pending": 0}


def describe_follower(replica: Follower) -> dict[str, object]:
    """Build one entry of `replicas`. Server names are unique, so they double as peer IDs."""
    fields: dict[str, object] = {"name": replica.name, "current": replica.is_current}
    if replica.is_offline:
        fields["offline"] = True
    fields["active"] = replica.active
    if replica.lag:
        fields["lag"] = replica.lag
    return {**fields, "peer": replica.name}


def group_name(assignment: StreamAssignment) -> str:
    """Return the Raft group's name in nats-server's format, such as `S-R3F-00000005`."""
    config = assignment.config
    storage = "F" if config.storage == "file" else "M"
    return f"S-R{config.num_replicas}{storage}-{assignment.gid:0{_NAME_DIGITS}d}"
