"""Build the monitoring reports behind endpoints such as `/varz` and `$SYS.REQ.SERVER.PING.VARZ`.

HTTP and `$SYS.REQ` return the same documents, and building one never changes the server's state.
Reports never scan messages and long lists are paginated, so a query takes a few milliseconds at
most. Subscription counts exclude the server's internal subscriptions.

docs/differences.md lists the values that are not measured.
"""

from collections.abc import Mapping

from kvcore import limits
from kvcore.jetstream.clocks import Clock
from kvcore.limits import SECOND_NS, Nanos
from kvcore.node.config import NodeConfig
from kvcore.node.monitor.cluster import ClusterReports
from kvcore.node.monitor.connections import ConnectionReports
from kvcore.node.monitor.health import HealthCheck
from kvcore.node.monitor.request import (
    Document,
    MonitorQuery,
    MonitorQueryError,
    Report,
    UsageMeter,
    format_time,
    format_uptime,
)
from kvcore.node.monitor.streams import StreamReports
from kvcore.node.routing.broker import Broker
from kvcore.node.routing.clients import ACCOUNT, Stats
from kvcore.node.routing.routes import Routes

_EMPTY_DOCUMENT: Mapping[str, object] = {}


class ServerMonitor:
    """Answers monitoring queries, and builds the server and account reports itself."""

    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        broker: Broker,
        routes: Routes,
        usage: UsageMeter,
        connections: ConnectionReports,
        streams: StreamReports,
        cluster: ClusterReports,
        health: HealthCheck,
    ) -> None:
        self._config = config
        self._clock = clock
        self._broker = broker
        self._routes = routes
        self._usage = usage
        self._connections = connections
        self._streams = streams
        self._cluster = cluster
        self._health = health
        self._started = clock.now

    def report(self, query: MonitorQuery, now: Nanos) -> Report:
        """Return the requested document as of `now`.

        Raises:
            MonitorQueryError: An option has an invalid value.
        """
        if query.endpoint == "healthz":
            return self._health.healthz(query)
        return Report(200, self._build_document(query, now))

    def _build_document(self, query: MonitorQuery, now: Nanos) -> Document:
        match query.endpoint:
            case "varz":
                return self.varz(now)
            case "statsz":
                return self.statsz()
            case "idz":
                return self.idz()
            case "gatewayz":
                return self.gatewayz(now)
            case "leafz":
                return self.leafz(now)
            case "accountz":
                return self.accountz(now, query)
            case "accstatz":
                return self.accstatz(now)
            case "routez":
                return self._cluster.routez(now)
            case "raftz":
                return self._cluster.raftz()
            case "connz":
                return self._connections.connz(now, query)
            case "subsz":
                return self._connections.subsz(now, query)
            case "jsz":
                return self._streams.jsz(now, query)
            case unknown:
                raise MonitorQueryError(f"unknown report: {unknown}", 404)

    def idz(self) -> Document:
        """Return the server's name, host and ID."""
        config = self._config
        return {"name": config.server_name, "host": config.host, "id": config.server_id}

    def varz(self, now: Nanos) -> Document:
        """Return `/varz`: the server's settings, state and counters."""
        config, stats = self._config, self._broker.stats
        document: dict[str, object] = {
            "server_id": config.server_id,
            "server_name": config.server_name,
            "version": config.version,
            "proto": 1,
            "go": "python",
            "host": config.host,
            "port": config.port,
            "max_connections": config.max_connections,
            "ping_interval": config.ping_interval,
            "ping_max": config.ping_max,
            "http_host": config.http_host,
            "http_port": config.http_port,
            "auth_timeout": config.auth_timeout / SECOND_NS,
            "max_control_line": config.max_control_line,
            "max_payload": config.max_payload,
            "max_pending": limits.MAX_PENDING_OUTPUT_BYTES,
            **self._cluster.describe_cluster(),
            "jetstream": self._describe_jetstream(),
            "start": format_time(self._clock, self._started),
            "now": format_time(self._clock, now),
            "config_load_time": format_time(self._clock, self._started),
            "uptime": format_uptime(now - self._started),
            **self._describe_usage(),
            "connections": stats.connections,
            "total_connections": stats.total_connections,
            "routes": len(self._routes.names),
            "remotes": len(self._routes.names),
            "leafnodes": 0,
            **_describe_traffic(stats),
            "slow_consumers": stats.slow_consumers,
            "subscriptions": stats.subscriptions,
        }

        for flag in ("auth_required", "tls_required", "tls_verify"):
            if getattr(config, flag):
                document[flag] = True
        if config.tags:
            document["tags"] = config.tags
        return document

    def statsz(self) -> Document:
        """Return the server's counters for `$SYS.REQ.SERVER.PING`."""
        stats = self._broker.stats
        sent = {"msgs": stats.out_msgs, "bytes": stats.out_bytes}
        received = {"msgs": stats.in_msgs, "bytes": stats.in_bytes}
        return {
            "start": format_time(self._clock, self._started),
            **self._describe_usage(),
            "connections": stats.connections,
            "total_connections": stats.total_connections,
            "active_accounts": 1,
            "subscriptions": stats.subscriptions,
            "sent": sent,
            "received": received,
            "slow_consumers": stats.slow_consumers,
            **self._cluster.describe_route_stats(),
            "active_servers": 1 + len(self._routes.names),
            "jetstream": self._describe_jetstream(),
        }

    def _describe_usage(self) -> Document:
        usage = self._usage.usage
        if usage is None:
            return _EMPTY_DOCUMENT
        cpu = {} if usage.cpu_percent is None else {"cpu": usage.cpu_percent}
        memory = {"mem": usage.memory} if usage.memory else {}
        return {**memory, "cores": usage.cores, **cpu}

    def _describe_jetstream(self) -> Document:
        if not self._config.jetstream:
            return _EMPTY_DOCUMENT
        stats = self._streams.stats(self._streams.totals())
        meta = self._streams.meta()
        meta_fields = {"meta": meta} if meta else {}
        return {"config": self._streams.config(), "stats": stats, **meta_fields}

    def gatewayz(self, now: Nanos) -> Document:
        """Return an empty `/gatewayz` report; gateways are not supported."""
        return {**self._build_common_fields(now), "outbound_gateways": {}, "inbound_gateways": {}}

    def leafz(self, now: Nanos) -> Document:
        """Return an empty `/leafz` report; leaf nodes are not supported."""
        return {**self._build_common_fields(now), "leafnodes": 0, "leafs": []}

    def accountz(self, now: Nanos, query: MonitorQuery) -> Document:
        """Return `/accountz`: the account list, or details of the server's only account."""
        document: dict[str, object] = {**self._build_common_fields(now), "accounts": [ACCOUNT]}
        if query.text("acc") == ACCOUNT:
            stats = self._broker.stats
            del document["accounts"]
            document["account_detail"] = {
                "account_name": ACCOUNT,
                "update_time": format_time(self._clock, self._started),
                "expired": False,
                "complete": True,
                "jetstream_enabled": self._config.jetstream,
                "leafnode_connections": 0,
                "client_connections": stats.connections,
                "subscriptions": stats.subscriptions,
            }
        return document

    def accstatz(self, now: Nanos) -> Document:
        """Return `/accstatz`: the account's connection and traffic counters."""
        stats = self._broker.stats
        account = {
            "acc": ACCOUNT,
            "name": ACCOUNT,
            "conns": stats.connections,
            "leafnodes": 0,
            "total_conns": stats.connections,
            "num_subscriptions": stats.subscriptions,
            "sent": {"msgs": stats.out_msgs, "bytes": stats.out_bytes},
            "received": {"msgs": stats.in_msgs, "bytes": stats.in_bytes},
            "slow_consumers": stats.slow_consumers,
        }
        return {**self._build_common_fields(now), "account_statz": [account]}

    def _build_common_fields(self, now: Nanos) -> Document:
        return {"server_id": self._config.server_id, "now": format_time(self._clock, now)}


def _describe_traffic(stats: Stats) -> Document:
    """Return the total and client traffic counters, which are identical in kvcore."""
    counts = {
        "in_msgs": stats.in_msgs,
        "in_bytes": stats.in_bytes,
        "out_msgs": stats.out_msgs,
        "out_bytes": stats.out_bytes,
    }
    return counts | {name.replace("_", "_client_"): count for name, count in counts.items()}
