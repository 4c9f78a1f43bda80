"""Monitoring reports on connections and subscriptions: `/connz` and `/subsz`.

Both are paginated. Connections are stored in ID order, so the default order needs no sorting; any
other order visits every connection. A reply lists at most one page of subscriptions across all its
connections. `subscriptions` gives the full count, and `/subsz` pages through them all.

Queries for closed connections, or sorted by an unmeasured value (round-trip time, pending bytes),
are rejected.
"""

from collections.abc import Callable, Iterable, Mapping
from itertools import islice

from kvcore import limits
from kvcore.jetstream.clocks import Clock
from kvcore.limits import Nanos
from kvcore.nats.session import Subscription
from kvcore.nats.subject import has_wildcard, is_valid_subject, overlaps
from kvcore.node.config import NodeConfig
from kvcore.node.monitor.request import (
    Document,
    MonitorQuery,
    MonitorQueryError,
    format_time,
    format_uptime,
)
from kvcore.node.routing.broker import Broker
from kvcore.node.routing.clients import ACCOUNT, Client

_SORT_KEYS: Mapping[str, Callable[[Client], int]] = {
    "subs": lambda client: -len(client.session.subscriptions),
    "msgs_to": lambda client: -client.session.out_msgs,
    "msgs_from": lambda client: -client.session.in_msgs,
    "bytes_to": lambda client: -client.session.out_bytes,
    "bytes_from": lambda client: -client.session.in_bytes,
    "last": lambda client: -client.last_in,
    "idle": lambda client: client.last_in,
    "uptime": lambda client: -client.since,
}
_DEFAULT_SORT_OPTIONS = ("", "cid", "start")
_UNSUPPORTED_SORT_OPTIONS = ("pending", "rtt", "stop", "reason")


class _SubscriptionBudget:
    """Limits the total number of subscriptions listed in one report."""

    def __init__(self) -> None:
        self._remaining = limits.MAX_MONITOR_SUBSCRIPTIONS

    def take(self, subscriptions: Iterable[Subscription]) -> list[Subscription]:
        """Return as many subscriptions as the remaining budget allows."""
        accepted = list(islice(subscriptions, self._remaining))
        self._remaining -= len(accepted)
        return accepted


class ConnectionReports:
    """Builds `/connz` and `/subsz`."""

    def __init__(self, config: NodeConfig, clock: Clock, broker: Broker) -> None:
        self._config = config
        self._clock = clock
        self._broker = broker

    def connz(self, now: Nanos, query: MonitorQuery) -> Document:
        """Return `/connz`: one page of open client connections."""
        order, state = query.text("sort"), query.text("state").lower()
        if order in _UNSUPPORTED_SORT_OPTIONS:
            raise MonitorQueryError(f"can't sort by {order}: it is not measured")
        if order not in _SORT_KEYS and order not in _DEFAULT_SORT_OPTIONS:
            raise MonitorQueryError(f"invalid sorting option: {order}")
        if state != "open":
            raise MonitorQueryError(f"can't show {state} connections: only open ones are kept")

        selected: Iterable[Client] = self._broker.clients.values()
        total = len(self._broker.clients)
        if cid := query.number("cid"):
            selected = [client for client in (self._broker.clients.get(cid),) if client is not None]
        elif any(query.text(name) for name in ("user", "acc", "filter_subject")):
            selected = [client for client in selected if _matches_filters(client, query)]
            total = len(selected)
        if order in _SORT_KEYS:
            selected = sorted(selected, key=_SORT_KEYS[order])

        offset, limit = query.offset, query.limit(limits.MAX_MONITOR_CONNECTIONS)
        budget = _SubscriptionBudget()
        rows = [
            self._describe_connection(client, now, query, budget)
            for client in list(selected)[offset : offset + limit]
        ]
        return {
            "server_id": self._config.server_id,
            "now": format_time(self._clock, now),
            "num_connections": len(rows),
            "total": total,
            "offset": offset,
            "limit": limit,
            "connections": rows,
        }

    def _describe_connection(
        self, client: Client, now: Nanos, query: MonitorQuery, budget: _SubscriptionBudget
    ) -> Document:
        session = client.session
        options = session.options
        document: dict[str, object] = {
            "cid": client.conn,
            "kind": "Client",
            "type": "nats",
            "ip": client.host,
            "port": client.port,
            "start": format_time(self._clock, client.since),
            "last_activity": format_time(self._clock, client.last_in),
            "uptime": format_uptime(now - client.since),
            "idle": format_uptime(now - client.last_in),
            "in_msgs": session.in_msgs,
            "out_msgs": session.out_msgs,
            "in_bytes": session.in_bytes,
            "out_bytes": session.out_bytes,
            "subscriptions": len(session.subscriptions),
        }

        labels = {"name": options.name, "lang": options.lang, "version": options.version}
        document |= {name: text for name, text in labels.items() if text}
        if query.flag("auth"):
            document["account"] = ACCOUNT
            if session.user:
                document["authorized_user"] = session.user
        if query.flag("subs-detail"):
            document["subscriptions_list_detail"] = list(
                map(_describe_subscription, budget.take(session.subscriptions.values()))
            )
        elif query.flag("subs"):
            document["subscriptions_list"] = [
                sub.subject for sub in budget.take(session.subscriptions.values())
            ]
        return document

    def subsz(self, now: Nanos, query: MonitorQuery) -> Document:
        """Return `/subsz`: the number of client subscriptions.

        The `subs` option adds one page of them, and `test` keeps only those that match a subject.
        """
        test = query.text("test")
        if test and (has_wildcard(test) or not is_valid_subject(test)):
            raise MonitorQueryError(f"invalid test subject, must be valid publish subject: {test}")

        offset, limit = query.offset, query.limit(limits.MAX_MONITOR_SUBSCRIPTIONS)
        count = self._broker.stats.subscriptions
        document: dict[str, object] = {
            "server_id": self._config.server_id,
            "now": format_time(self._clock, now),
            "num_subscriptions": count,
            "total": 0,
            "offset": offset,
            "limit": limit,
        }

        if query.flag("subs"):
            if query.text("acc") not in ("", ACCOUNT):
                selected, total = [], 0
            elif test:
                matches = [
                    sub
                    for sub in self._broker.find_subscribers(test)
                    if isinstance(sub, Subscription)
                ]
                selected, total = matches[offset : offset + limit], len(matches)
            else:
                selected, total = self._list_subscriptions(offset, limit), count
            document["total"] = total
            document["subscriptions_list"] = [
                {"account": ACCOUNT, **_describe_subscription(sub)} for sub in selected
            ]
        return document

    def _list_subscriptions(self, offset: int, limit: int) -> list[Subscription]:
        """Return one page of client subscriptions, skipping whole clients before `offset`."""
        selected: list[Subscription] = []
        for client in self._broker.clients.values():
            client_subs = client.session.subscriptions
            if offset >= len(client_subs):
                offset -= len(client_subs)
                continue
            selected += islice(client_subs.values(), offset, offset + limit - len(selected))
            offset = 0
            if len(selected) >= limit:
                break
        return selected


def _matches_filters(client: Client, query: MonitorQuery) -> bool:
    user, account = query.text("user"), query.text("acc")
    if (user and client.session.user != user) or account not in ("", ACCOUNT):
        return False
    pattern = query.text("filter_subject")
    subscriptions = client.session.subscriptions.values()
    return not pattern or any(overlaps(pattern, sub.subject) for sub in subscriptions)


def _describe_subscription(sub: Subscription) -> Document:
    document: dict[str, object] = {"subject": sub.subject}
    if sub.queue:
        document["qgroup"] = sub.queue
    document |= {"sid": sub.sid, "msgs": sub.delivered}
    if sub.max:
        document["max"] = sub.max
    return {**document, "cid": sub.session.conn}
