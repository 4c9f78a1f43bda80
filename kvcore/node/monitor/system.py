"""Serve monitoring reports as NATS requests on `$SYS.REQ` subjects.

    $SYS.REQ.SERVER.PING            every server's identity and counters (`statsz`)
    $SYS.REQ.SERVER.PING.VARZ       every server's report; likewise `CONNZ`, `JSZ` and others
    $SYS.REQ.SERVER.<id>.VARZ       one server's report
    $SYS.REQ.ACCOUNT.<name>.CONNZ   one account's report; `PING` means the client's own account
    $SYS.REQ.USER.INFO              the client's user and permissions

A request can filter servers by name or address, and only matching servers reply. A reply wraps the
report or error in an envelope that identifies the server.

nats-server restricts most of these subjects to the system account. kvcore has one account, so it
serves any client that is allowed to publish to them.

Requests that change a server (KICK, RELOAD, LDM) and profiles are not supported.
"""

from collections.abc import Mapping

from kvcore.jetstream.api.error_boundary import INTERNAL_ERROR_TEXT, ErrorBoundary
from kvcore.jetstream.clocks import Clock
from kvcore.jetstream.documents import write
from kvcore.nats.json_text import Json
from kvcore.nats.permissions import Permissions, Rule
from kvcore.nats.session import Session
from kvcore.node.config import NodeConfig
from kvcore.node.monitor.monitor import ServerMonitor
from kvcore.node.monitor.request import (
    Document,
    MonitorQueryError,
    Report,
    build_default_query,
    format_time,
    from_json,
    parse_body,
)
from kvcore.node.routing.broker import Broker
from kvcore.node.routing.clients import ACCOUNT
from kvcore.node.routing.router import Publication

SERVER_PING = "$SYS.REQ.SERVER.PING"
USER_INFO = "$SYS.REQ.USER.INFO"

_SERVER_ENDPOINTS = (
    *("varz", "connz", "subsz", "jsz", "routez", "gatewayz", "leafz", "raftz"),
    *("healthz", "accountz", "statsz", "idz"),
)
_ACCOUNT_ENDPOINTS = {"CONNZ": "connz", "SUBSZ": "subsz", "JSZ": "jsz", "STATZ": "accstatz"}


class SystemRequests:
    """Serves client requests on the `$SYS.REQ` subjects."""

    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        broker: Broker,
        monitor: ServerMonitor,
        boundary: ErrorBoundary,
    ) -> None:
        self._boundary = boundary
        self._config = config
        self._clock = clock
        self._broker = broker
        self._monitor = monitor
        self._endpoint_by_subject: dict[str, str] = {SERVER_PING: "statsz"}
        for name in _SERVER_ENDPOINTS:
            for target in ("PING", config.server_id):
                self._endpoint_by_subject[f"$SYS.REQ.SERVER.{target}.{name.upper()}"] = name
        for suffix, name in _ACCOUNT_ENDPOINTS.items():
            for target in ("PING", ACCOUNT):
                self._endpoint_by_subject[f"$SYS.REQ.ACCOUNT.{target}.{suffix}"] = name
        for subject in self._endpoint_by_subject:
            broker.subscribe(subject, self._on_request)
        broker.subscribe(USER_INFO, self._on_request, is_local=True)

    def _on_request(self, message: Publication) -> None:
        if message.reply and (payload := self._answer(message)) is not None:
            self._broker.publish(message.reply, "", None, payload)

    def _answer(self, message: Publication) -> bytes | None:
        """Return the reply to a request, or None if its filters exclude this server."""
        endpoint = self._endpoint_by_subject.get(message.subject, "")
        with self._boundary:
            if message.subject == USER_INFO:
                user = _describe_user(message.source) if message.source is not None else {}
                return self._encode(endpoint, {"data": user})
            try:
                body = parse_body(message.payload)
                if not _matches_server(self._config, body):
                    return None
                return self._encode(endpoint, self._build_reply(endpoint, body))
            except MonitorQueryError as error:
                return self._encode(endpoint, _describe_error(error.code, str(error)))
        # Reached only if the error boundary reported and suppressed an exception.
        return self._encode(endpoint, _describe_error(500, INTERNAL_ERROR_TEXT))

    def _encode(self, endpoint: str, response: Document) -> bytes:
        if endpoint == "idz":
            return write(response)
        return write({"server": _describe_server(self._config, self._clock), **response})

    def _build_reply(self, endpoint: str, body: Mapping[str, Json]) -> Document:
        if endpoint == "statsz":
            return {
                "statsz": self._monitor.report(
                    build_default_query(endpoint), self._clock.now
                ).document
            }
        report: Report = self._monitor.report(from_json(endpoint, body), self._clock.now)
        if endpoint == "idz":
            return report.document
        if endpoint == "healthz":
            return {"data": {**report.document, "status_code": report.status}}
        return {"data": report.document}


def _describe_error(code: int, text: str) -> Document:
    return {"error": {"code": code, "description": text}}


def _describe_server(config: NodeConfig, clock: Clock) -> Document:
    """Return the `server` field of a reply envelope. Bit 0 of `flags` indicates JetStream."""
    fields: dict[str, object] = {
        "name": config.server_name,
        "host": config.host,
        "id": config.server_id,
        **({"cluster": config.cluster.name} if config.cluster is not None else {}),
        "ver": config.version,
        "jetstream": config.jetstream,
        "flags": int(config.jetstream),
        "time": format_time(clock, clock.now),
    }
    if config.tags:
        fields["tags"] = config.tags
    return fields


def _matches_server(config: NodeConfig, body: Mapping[str, Json]) -> bool:
    """Return whether this server matches a request's filters.

    Names and hosts match by substring unless the request sets `exact_match`.
    """
    is_exact = body.get("exact_match") is True
    for key, actual in (("server_name", config.server_name), ("host", config.host)):
        pattern = body.get(key)
        if (
            isinstance(pattern, str)
            and pattern
            and pattern not in ((actual,) if is_exact else actual)
        ):
            return False
    tags = body.get("tags")
    if isinstance(tags, list) and not all(tag in config.tags for tag in tags):
        return False
    cluster = config.cluster.name if config.cluster is not None else ""
    return body.get("cluster") in (None, "", cluster) and not body.get("domain")


def _describe_user(session: Session) -> Document:
    fields: dict[str, object] = {"user": session.user, "account": ACCOUNT, "account_name": ACCOUNT}
    if session.rights is not None:
        fields["permissions"] = _describe_permissions(session.rights.permissions)
    return fields


def _describe_permissions(granted: Permissions) -> Document:
    fields: dict[str, object] = {
        "publish": _describe_rule(granted.publish),
        "subscribe": _describe_rule(granted.subscribe),
    }
    if granted.responses is not None:
        fields["responses"] = {"max": granted.responses.count, "ttl": granted.responses.time}
    return fields


def _describe_rule(rule: Rule) -> Document:
    lists = {"allow": rule.allow, "deny": rule.deny}
    return {name: subjects for name, subjects in lists.items() if subjects}
