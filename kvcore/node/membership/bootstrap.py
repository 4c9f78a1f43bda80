"""Cluster bootstrap: a server with an empty store creates a cluster or joins one.

**Creating.** New servers each name one *coordinator* in their HELLO. When enough of them have named
it, the coordinator creates the cluster ID and the meta group, with them as the founders. A server
stores this vote before announcing it, so it can't count toward two clusters, even after a crash.

    without `size`   every configured route must answer, and it takes at least two servers. The
                     coordinator is the seed that the routes lead to, whatever the start order.
    with `size`      it takes that many servers. The coordinator has the lowest name.

**Joining.** A server that sees an existing cluster never creates one. It may be a member that lost
its disk, and with it its votes, so it doesn't vote until a leader has sent it the log. Joining is
permanent, so it waits for a cluster that has a leader and is evidently the intended one.

Servers with `ClusterConfig.members` skip all of this. docs/clusters.md describes the remaining
risk: new servers can't know about a cluster that none of them reaches.
"""

from collections.abc import Iterable, Mapping
from typing import TypeAlias

from kvcore.node.routing.protocol import Hello
from kvcore.structs import FrozenStruct

MIN_FOUNDERS = 2  # a seed on its own can't tell a new cluster from the loss of its disk


class Support(FrozenStruct):
    """A step that backs a bootstrap coordinator; "" backs none but keeps the stored vote."""

    coordinator: str


class Bootstrap(FrozenStruct):
    """Start the meta group as a founder. An empty `cluster_id` asks for a new one."""

    founders: tuple[str, ...]
    cluster_id: str = ""


class Join(FrozenStruct):
    """Join an existing cluster and wait for its log."""

    cluster_id: str


class Wait(FrozenStruct):
    """The reason why cluster bootstrap is blocked, with advice for the operator."""

    subject: str
    advice: str


BootstrapStep: TypeAlias = Support | Bootstrap | Join | Wait
_Servers: TypeAlias = Mapping[str, Hello]

_CHECK_ROUTES = "Start all servers, and check that each can reach the cluster port of every other"
_ONLY_IF_NEW = "Only if this cluster has never run, set --cluster_size"
_SECOND_CLUSTER = "otherwise that creates a second cluster without your data"
_DISCOVERY = Wait("servers that have a route to this seed", "This takes a few seconds")


def next_step(
    me: Hello, peers: Iterable[Hello], *, vote: str = "", is_discovering: bool = False
) -> BootstrapStep:
    """Return the next bootstrap step for a server that has not joined a cluster.

    Args:
        me: This server.
        peers: All connected servers, of any cluster.
        vote: The coordinator that its store records, announced or not.
        is_discovering: Whether it started so recently that others may not have dialed it yet.
    """
    servers = {server.name: server for server in (me, *peers)}
    size = max(server.size for server in servers.values() if not server.cluster_id)
    if any(server.cluster_id for server in servers.values()):
        if me.coordinator:
            return Support("")
        step = _choose_cluster(me, servers, size, vote)
        if not isinstance(step, Join) or me.name in _list_members(step.cluster_id, servers):
            return step
    else:
        step = _create_cluster(me, servers, size, vote or me.coordinator)
        if size:
            return step
    routed = [servers.get(name) for name in me.routes if name != me.name]
    is_only_seed = bool(me.routes) and not any(
        server is None or server.jetstream for server in routed
    )
    return _DISCOVERY if is_only_seed and is_discovering else step


def _follow_routes(start: str, servers: _Servers) -> list[str]:
    """Return `start` and all servers that its routes lead to, directly or through others."""
    reached = {start: None}
    pending = [start]
    while pending:
        hello = servers.get(pending.pop())
        for name in hello.routes if hello else ():
            if name not in reached:
                reached[name] = None
                pending.append(name)
    return list(reached)


def _wait_for_servers(me: Hello, servers: _Servers, size: int) -> Wait | None:
    # Only its own setting lets a server skip a route, or a stray server could lower the bar.
    if not me.size and any(name not in servers for name in _follow_routes(me.name, servers)):
        advice = f"{_CHECK_ROUTES}. {_ONLY_IF_NEW} to bootstrap with fewer; {_SECOND_CLUSTER}"
        return Wait("every configured route, to bootstrap the cluster", advice)
    missing = (size or MIN_FOUNDERS) - sum(server.jetstream for server in servers.values())
    if missing > 0:
        advice = f"{_CHECK_ROUTES}. {_ONLY_IF_NEW} 1 to bootstrap alone; {_SECOND_CLUSTER}"
        return Wait(f"{missing} more server{'s' if missing > 1 else ''}", advice)
    return None


def _create_cluster(me: Hello, servers: _Servers, size: int, vote: str) -> BootstrapStep:
    if wait := _wait_for_servers(me, servers, size):
        return wait
    coordinator = _choose_coordinator(me, servers, size, vote)
    if coordinator != me.coordinator:
        return Support(coordinator)
    if coordinator != me.name:
        advice = "See its log. If it is gone for good, restart this server with an empty store"
        return Wait(f"{coordinator} to bootstrap the cluster", advice)
    founders = sorted(name for name, server in servers.items() if server.coordinator == me.name)
    undecided = [
        name for name, server in servers.items() if server.jetstream and name not in founders
    ]
    required = [] if size else _follow_routes(me.name, servers)
    if len(founders) < (size or MIN_FOUNDERS) or any(name in required for name in undecided):
        return Wait(f"{', '.join(sorted(undecided))} to agree to the bootstrap", _CHECK_ROUTES)
    return Bootstrap(tuple(founders))


def _choose_coordinator(me: Hello, servers: _Servers, size: int, vote: str) -> str:
    if vote not in ("", me.name):
        # The coordinator may already have counted this server. Only it can pass the support on.
        chosen = servers.get(vote)
        return min(vote, chosen.coordinator or vote) if chosen else vote
    if not size:
        # Seeds reach the fewest servers: all routes lead to them, and none away from them.
        _, lacks_jetstream, seed = min(
            (len(_follow_routes(name, servers)), not servers[name].jetstream, name)
            for name in _follow_routes(me.name, servers)
        )
        if not lacks_jetstream:
            return seed
    return min(name for name, server in servers.items() if server.jetstream)


def _choose_cluster(me: Hello, servers: _Servers, size: int, vote: str) -> BootstrapStep:
    existing = [server for _, server in sorted(servers.items()) if server.cluster_id]
    for server in existing:
        # A founder without its bootstrap vote has lost its disk, and perhaps a Raft vote too.
        if vote and me.name in server.founders and _has_no_commits(server, servers):
            return Bootstrap(server.founders, server.cluster_id)
    # A former standalone server always has a leader, so it must not outrun the real cluster.
    candidates = [server for server in existing if not server.was_standalone]
    if not candidates and (wait := _wait_for_servers(me, servers, size)):
        return wait
    candidates = candidates or existing
    names = ", ".join(server.name for server in candidates)
    with_leader = [server for server in candidates if server.has_leader]
    if not with_leader:
        advice = (
            "This server's store is empty, so it can't vote. Start the members that have data. If "
            "a majority of the stores is lost for good, run `kvcore recover` on one that is left"
        )
        return Wait(f"a leader in the cluster of {names}", advice)
    intended = [server for server in with_leader if me.name in server.members] or _filter_routed(
        me, servers, with_leader
    )
    if len({server.cluster_id for server in intended}) != 1:
        advice = "Point --routes at running members of one cluster, and stop servers of any other"
        return Wait(f"routes that identify one cluster to join (connected to {names})", advice)
    return Join(intended[0].cluster_id)


def _has_no_commits(founder: Hello, servers: _Servers) -> bool:
    """Check that no founder has seen a commit, which this server might have acknowledged."""
    return all(
        (server := servers.get(name)) is not None
        and (
            not server.cluster_id
            or (server.cluster_id == founder.cluster_id and bool(server.founders))
        )
        for name in founder.founders
    )


def _filter_routed(me: Hello, servers: _Servers, candidates: list[Hello]) -> list[Hello]:
    """Keep the clusters that the routes lead to; all of them if they only lead to new servers."""
    routed = [servers.get(name) for name in _follow_routes(me.name, servers)]
    if all(server is not None and not server.cluster_id for server in routed):
        return candidates
    cluster_ids = [server.cluster_id for server in routed if server is not None]
    return [server for server in candidates if server.cluster_id in cluster_ids]


def _list_members(cluster_id: str, servers: _Servers) -> list[str]:
    hellos = (server for server in servers.values() if server.cluster_id == cluster_id)
    return [name for server in hellos for name in server.members]
