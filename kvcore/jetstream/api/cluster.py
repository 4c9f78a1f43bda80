"""API handlers for leadership transfer and membership changes.

    STREAM.LEADER.STEPDOWN.<stream>     transfer the stream's leadership
    STREAM.PEER.REMOVE.<stream>         move a replica off a server (handled by the meta leader)
    CONSUMER.LEADER.STEPDOWN.<s>.<c>    same as for the stream, whose leader runs the consumers
    META.LEADER.STEPDOWN                transfer the meta group's leadership
    SERVER.REMOVE                       remove a server from the cluster permanently

nats-server accepts the last two only from its system account. kvcore has a single account, so they
are controlled by publish permissions.

EVACUATE, MOVE and CANCEL_MOVE are not supported. PEER.REMOVE lets the new replica catch up before
it removes the old one.
"""

from collections.abc import Sequence

from msgspec.structs import asdict

from kvcore.jetstream import errors
from kvcore.jetstream.actions import Action, ProposeMeta, RemoveServer, StepDown
from kvcore.jetstream.api.cluster_info import ClusterView, GroupInfo
from kvcore.jetstream.api.request import Call, Context, Fields, is_empty
from kvcore.jetstream.commands import AssignPeers
from kvcore.jetstream.errors import BAD_REQUEST, ConfigError, placement_failed
from kvcore.jetstream.go_format import quote_json
from kvcore.jetstream.placement import PlacementCandidate, PlacementError, has_tags, in_cluster
from kvcore.jetstream.stream.config import PlacementSchema
from kvcore.jetstream.validation import StrictStruct, parse_request


class _StepDownRequest(StrictStruct):
    placement: PlacementSchema = PlacementSchema()


class _RemovePeerRequest(StrictStruct):
    peer: str = ""


class _RemoveServerRequest(_RemovePeerRequest):
    peer_id: str = ""


def stream_step_down(context: Context, call: Call) -> Action | Fields:
    """Handle STREAM.LEADER.STEPDOWN."""
    name = call.names[0]
    cluster = _require_cluster(context)
    context.stream(name)
    return _step_down(cluster, call, name)


def consumer_step_down(context: Context, call: Call) -> Action | Fields:
    """Handle CONSUMER.LEADER.STEPDOWN by transferring the stream's leadership."""
    name, consumer = call.names
    cluster = _require_cluster(context)
    context.stream(name)
    if context.catalog.consumers(name).get(consumer) is None:
        raise ConfigError(errors.CONSUMER_NOT_FOUND)
    return _step_down(cluster, call, name)


def meta_step_down(context: Context, call: Call) -> Action | Fields:
    """Handle META.LEADER.STEPDOWN."""
    cluster = _require_cluster(context)
    target = _choose_successor(call.payload, cluster.places(), cluster.meta_info())
    if len(cluster.places()) < 2:
        return {"success": True}
    return StepDown("", target, call.response_type, call.reply)


def remove_peer(context: Context, call: Call) -> Action:
    """Handle STREAM.PEER.REMOVE by assigning the replica to another server."""
    name = call.names[0]
    cluster = _require_cluster(context)
    peer = parse_request(_require_payload(call.payload), _RemovePeerRequest).peer
    if not peer:
        raise ConfigError(BAD_REQUEST)
    assignment = cluster.streams().get(name)
    if assignment is None:
        raise ConfigError(errors.STREAM_NOT_FOUND)
    if peer not in assignment.peers:
        raise ConfigError(errors.PEER_NOT_MEMBER)
    try:
        peers = cluster.replace_peer(name, peer)
    except PlacementError:
        raise ConfigError(errors.PEER_REMAP_FAILED) from None
    return ProposeMeta(AssignPeers(name, assignment.gid, peers, call.reply, call.now))


def remove_server(context: Context, call: Call) -> Action:
    """Handle SERVER.REMOVE. A server's peer ID is the same as its name."""
    cluster = _require_cluster(context)
    request = parse_request(_require_payload(call.payload), _RemoveServerRequest)
    server = request.peer_id or request.peer
    if server not in [member.name for member in cluster.places()]:
        raise ConfigError(errors.SERVER_NOT_MEMBER)
    return RemoveServer(server, call.response_type, call.reply)


def _require_cluster(context: Context) -> ClusterView:
    cluster = context.catalog.cluster
    if cluster is None:
        raise ConfigError(errors.CLUSTER_REQUIRED)
    return cluster


def _require_payload(payload: bytes) -> bytes:
    if is_empty(payload):
        raise ConfigError(BAD_REQUEST)
    return payload


def _step_down(cluster: ClusterView, call: Call, stream: str) -> Action | Fields:
    group_info = cluster.group_info(stream)
    if len(group_info.members) < 2:
        return {"success": True}
    members = [member for member in cluster.places() if member.name in group_info.members]
    return StepDown(
        stream,
        _choose_successor(call.payload, members, group_info),
        call.response_type,
        call.reply,
    )


def _choose_successor(
    payload: bytes, members: Sequence[PlacementCandidate], group_info: GroupInfo
) -> str:
    """Return the next leader that a step-down requests, or "" for any. Non-JSON is ignored."""
    if payload.lstrip()[:1] not in (b"{", b"["):
        return ""
    placement = asdict(parse_request(payload, _StepDownRequest).placement)

    leader, preferred = group_info.leader, str(placement.get("preferred") or "")
    if preferred == leader != "":
        raise ConfigError(
            placement_failed(
                f"preferred server {quote_json(preferred, html=False)} is already leader"
            )
        )
    if preferred:
        if preferred not in [member.name for member in members]:
            raise ConfigError(
                placement_failed(f"preferred server {quote_json(preferred, html=False)} not known")
            )
        return preferred

    if not any(placement.values()):
        return ""
    eligible = [
        member.name
        for member in members
        if member.name != leader
        and member.is_online
        and in_cluster(placement, member)
        and has_tags(placement, member)
    ]
    if not eligible:
        raise ConfigError(placement_failed("no replacement peer connected"))

    # Prefer a follower that still replies to the leader. A server can look online after it has
    # stopped replying.
    replying = [follower.name for follower in group_info.followers if not follower.is_silent]
    return min(eligible, key=lambda name: name not in replying)
