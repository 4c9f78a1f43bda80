"""Publish JetStream advisories, including the API audit.

Advisories rarely have subscribers, so an event is dropped unless there is interest in its subject,
and requests are tracked only while the audit has a subscriber.

An audit event pairs a request with its reply. A change is only acknowledged after its command is
applied, so the request waits here under its reply subject. A request without a reply subject is
audited immediately with an empty reply, as is the oldest request if too many are waiting.
"""

from collections import deque
from random import Random

from kvcore.jetstream import advisories
from kvcore.jetstream.advisories import Advisory
from kvcore.jetstream.clocks import Clock
from kvcore.jetstream.go_format import rfc3339
from kvcore.limits import MAX_WAITING_AUDITS
from kvcore.nats.session import Session
from kvcore.node.routing.broker import Broker
from kvcore.node.routing.clients import ACCOUNT
from kvcore.node.routing.router import Publication

# nats-server doesn't audit message reads or requests outside JetStream.
_NOT_AUDITED = ("$JS.API.DIRECT.", "$JS.API.STREAM.MSG.GET.", "$SYS.")


class Advisories:
    """Publishes one server's JetStream advisories."""

    def __init__(self, server_name: str, clock: Clock, rng: Random, broker: Broker) -> None:
        self._server_name = server_name
        self._clock = clock
        self._rng = rng
        self._broker = broker
        self._waiting: dict[str, deque[dict[str, object]]] = {}  # by reply subject, oldest first
        self._waiting_count = 0

    def publish(self, event: Advisory) -> None:
        """Publish an advisory if its subject has a subscriber."""
        if not self._broker.has_interest(event.subject):
            return
        if event.percent < 100 and self._rng.randrange(100) >= event.percent:
            return
        payload = advisories.encode(event, self._rng, self._clock.date)
        self._broker.publish(event.subject, "", None, payload)

    def on_request(self, message: Publication) -> None:
        """Keep an API request for the audit until its reply is sent."""
        is_audited = not message.subject.startswith(_NOT_AUDITED)
        if not is_audited or not self._broker.has_interest(advisories.AUDIT):
            return
        client = self._describe_client(message.source)
        name, subject = self._server_name, message.subject
        audit_request = advisories.describe_request(name, client, subject, message.payload)
        if not message.reply:
            self.publish(advisories.build_audit(audit_request, b""))
            return
        self._waiting.setdefault(message.reply, deque()).append(audit_request)
        self._waiting_count += 1
        if self._waiting_count > MAX_WAITING_AUDITS:
            self.on_reply(next(iter(self._waiting)), b"")

    def on_reply(self, to: str, payload: bytes) -> None:
        """Publish the audit event for the oldest request with the reply subject `to`."""
        waiting = self._waiting.get(to)
        if waiting is None:
            return
        audit_request = waiting.popleft()
        self._waiting_count -= 1
        if not waiting:
            del self._waiting[to]
        self.publish(advisories.build_audit(audit_request, payload))

    def _describe_client(self, session: Session | None) -> dict[str, object]:
        """Return the audit's client fields. A session of None means the server itself."""
        name = self._server_name
        if session is None:
            return {"acc": ACCOUNT, "server": name, "kind": "JetStream"}
        client = self._broker.clients[session.conn]
        fields: dict[str, object] = {
            "start": rfc3339(self._clock.date_of(client.since)),
            "host": client.host,
            "id": client.conn,
            "acc": ACCOUNT,
            "user": session.user,
            "name": session.options.name,
            "lang": session.options.lang,
            "ver": session.options.version,
            "server": name,
            "kind": "Client",
            "client_type": "nats",
        }
        return {key: value for key, value in fields.items() if value}
