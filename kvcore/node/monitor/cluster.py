"""Monitoring reports on routes and Raft groups.

`/routez` has one row per peer, because kvcore uses one link per peer where nats-server uses
several. Its counters cover client messages, not Raft traffic. `/raftz` lists replicated groups: the
meta group under `$SYS` and stream groups under the account.
"""

from typing import Any

from kvcore.jetstream.api.cluster_info import META_GROUP, ClusterView, GroupInfo, group_name
from kvcore.jetstream.clocks import Clock
from kvcore.limits import Nanos
from kvcore.node.config import NodeConfig
from kvcore.node.consensus.group import Group
from kvcore.node.consensus.meta_log import MetaLog
from kvcore.node.monitor.request import Document, format_time, format_uptime
from kvcore.node.routing.clients import ACCOUNT
from kvcore.node.routing.route import Route
from kvcore.node.routing.routes import Routes
from kvcore.node.streams.replicas import StreamReplicas
from kvcore.raft.state import Role


class ClusterReports:
    """Builds `/raftz`, `/routez` and the cluster sections of other reports."""

    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        routes: Routes,
        meta: MetaLog,
        replicas: StreamReplicas,
        view: ClusterView | None,
    ) -> None:
        self._config = config
        self._clock = clock
        self._routes = routes
        self._meta = meta
        self._replicas = replicas
        self._view = view

    def raftz(self) -> Document:
        """Return `/raftz`: this server's role, log position and peers in each Raft group."""
        cluster = self._view
        if cluster is None:
            return {}
        streams: dict[str, object] = {}
        for replica in sorted(self._replicas, key=lambda replica: replica.name):
            if len(replica.assignment.peers) > 1:
                details = self._describe_group(replica.group, cluster.group_info(replica.name))
                streams[group_name(replica.assignment)] = {"stream": replica.name, **details}
        meta = {META_GROUP: self._describe_group(self._meta.group, cluster.meta_info())}
        return {"$SYS": meta, **({ACCOUNT: streams} if streams else {})}

    def _describe_group(self, group: Group[Any, Any], info: GroupInfo) -> dict[str, object]:
        state = group.raft.state
        return {
            "id": self._config.server_name,
            "state": group.role.name if group.role in {Role.FOLLOWER, Role.LEADER} else "CANDIDATE",
            "size": len(info.members),
            "quorum_needed": group.members.majority,
            "committed": group.raft.commit,
            "applied": group.applied,
            "leader": group.leader,
            "term": group.term,
            "voted_for": state.hard.voted_for,
            "pterm": state.log.term(state.last_index) if state.last_index else 0,
            "pindex": state.last_index,
            "peers": {
                peer.name: {"name": peer.name, "known": not peer.is_offline, "lag": peer.lag}
                for peer in info.followers
            },
        }

    def routez(self, now: Nanos) -> Document:
        """Return `/routez`: the connected peers and their traffic counters."""
        rows = [
            {
                "rid": rid,
                "remote_id": hello.id,
                "remote_name": hello.name,
                "start": format_time(self._clock, link.since),
                "uptime": format_uptime(now - link.since),
                "pending_size": link.pending_bytes,
                "in_msgs": link.in_msgs,
                "out_msgs": link.out_msgs,
                "in_bytes": link.in_bytes,
                "out_bytes": link.out_bytes,
                "subscriptions": self._routes.count_subscriptions(link.peer),
                "compression": "off",
            }
            for rid, link in self._enumerate_routes()
            if (hello := link.hello) is not None
        ]
        return {
            "server_id": self._config.server_id,
            "server_name": self._config.server_name,
            "now": format_time(self._clock, now),
            "num_routes": len(rows),
            "routes": rows,
        }

    def describe_cluster(self) -> Document:
        """Return the `cluster` and `connect_urls` fields of `/varz`."""
        cluster = self._config.cluster
        if cluster is None:
            return {"cluster": {}}
        urls = self._routes.urls
        url_fields = {"connect_urls": urls} if urls else {}
        return {"cluster": {"name": cluster.name}, **url_fields}

    def describe_route_stats(self) -> Document:
        """Return the `routes` field of `statsz`, or an empty mapping if there are no routes."""
        rows = [
            {
                "rid": rid,
                "name": link.peer,
                "sent": {"msgs": link.out_msgs, "bytes": link.out_bytes},
                "received": {"msgs": link.in_msgs, "bytes": link.in_bytes},
                "pending": link.pending_bytes,
            }
            for rid, link in self._enumerate_routes()
        ]
        return {"routes": rows} if rows else {}

    def _enumerate_routes(self) -> list[tuple[int, Route]]:
        peers = self._routes
        return [(rid, peers.links[name]) for rid, name in enumerate(peers.names, 1)]
