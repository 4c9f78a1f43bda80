"""JetStream advisories: events about streams, consumers and API calls.

Monitoring, auditing and dead-letter queues rely on these events. As in nats-server, they are
published under `$JS.EVENT.ADVISORY.…`, and ack latencies under `$JS.EVENT.METRIC.…`. Clients can
subscribe to them or capture them in a stream. Without a subscriber, an event is dropped.

This module builds each event's subject, type and fields. `node/advisories.py` checks for a
subscriber and then encodes the event with the common fields:

    {"type": "io.nats.jetstream.advisory.v1.stream_action", "id": "…22 characters…",
     "timestamp": "…", "stream": "KV_b", "action": "create"}

Advisories for leader elections, restored quorums and priority groups are not implemented.
"""

from collections.abc import Sequence
from random import Random
from typing import NamedTuple

from kvcore.jetstream.acks import Acknowledgment
from kvcore.jetstream.documents import write
from kvcore.jetstream.go_format import rfc3339
from kvcore.limits import MAX_AUDIT_TEXT_BYTES, Nanos

AUDIT = "$JS.EVENT.ADVISORY.API"
_ADVISORY = "$JS.EVENT.ADVISORY."
_METRIC = "$JS.EVENT.METRIC."
_ID_ALPHABET = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
_ID_LENGTH = 22
_ACTION_TOKENS = {"create": "CREATED", "modify": "UPDATED", "delete": "DELETED"}


class Advisory(NamedTuple):
    """An event to publish. `percent` is its sampling rate."""

    subject: str
    type: str
    fields: dict[str, object]
    percent: int = 100


def build_stream_action(stream: str, action: str) -> Advisory:
    """Build the advisory for a stream `action`: create, modify or delete."""
    subject = f"{_ADVISORY}STREAM.{_ACTION_TOKENS[action]}.{stream}"
    return Advisory(subject, "advisory.v1.stream_action", {"stream": stream, "action": action})


def build_quorum_lost(stream: str, servers: Sequence[str]) -> Advisory:
    """Build the advisory for a stream that has lost its quorum."""
    subject = f"{_ADVISORY}STREAM.QUORUM_LOST.{stream}"
    replicas = [{"name": name, "current": False, "active": 0} for name in servers]
    return Advisory(
        subject, "advisory.v1.stream_quorum_lost", {"stream": stream, "replicas": replicas}
    )


def build_consumer_action(stream: str, consumer: str, action: str) -> Advisory:
    """Build the advisory for a consumer `action`: create or delete."""
    subject = f"{_ADVISORY}CONSUMER.{_ACTION_TOKENS[action]}.{stream}.{consumer}"
    fields = {**_build_consumer_fields(stream, consumer), "action": action}
    return Advisory(subject, "advisory.v1.consumer_action", fields)


def build_pause(stream: str, consumer: str, until: Nanos, now: Nanos) -> Advisory:
    """Build the advisory for a paused or resumed consumer. `until` is 0 if a client resumed it."""
    subject = f"{_ADVISORY}CONSUMER.PAUSE.{stream}.{consumer}"
    fields = {
        **_build_consumer_fields(stream, consumer),
        "paused": now < until,
        "pause_until": rfc3339(until),
    }
    return Advisory(subject, "advisory.v1.consumer_pause", fields)


def build_nak(stream: str, ack: Acknowledgment) -> Advisory:
    """Build the advisory for a negative ack (NAK)."""
    subject = f"{_ADVISORY}CONSUMER.MSG_NAKED.{stream}.{ack.consumer}"
    return Advisory(subject, "advisory.v1.nak", _build_delivery_fields(stream, ack))


def build_terminated(stream: str, ack: Acknowledgment) -> Advisory:
    """Build the advisory for a +TERM ack, which stops redelivery."""
    subject = f"{_ADVISORY}CONSUMER.MSG_TERMINATED.{stream}.{ack.consumer}"
    fields = _build_delivery_fields(stream, ack)
    if reason := ack.rest.decode("utf-8", "replace").strip():
        fields["reason"] = reason
    return Advisory(subject, "advisory.v1.terminated", fields)


def build_max_deliveries(stream: str, consumer: str, seq: int, count: int) -> Advisory:
    """Build the advisory for a message that reached `max_deliver` without an ack."""
    subject = f"{_ADVISORY}CONSUMER.MAX_DELIVERIES.{stream}.{consumer}"
    fields = {**_build_consumer_fields(stream, consumer), "stream_seq": seq, "deliveries": count}
    return Advisory(subject, "advisory.v1.max_deliver", fields)


def build_ack_metric(stream: str, ack: Acknowledgment, latency: Nanos, percent: int) -> Advisory:
    """Build the metric for an ack that arrived `latency` nanoseconds after the delivery."""
    subject = f"{_METRIC}CONSUMER.ACK.{stream}.{ack.consumer}"
    fields = {**_build_delivery_fields(stream, ack), "ack_time": latency}
    return Advisory(subject, "metric.v1.consumer_ack", fields, percent)


def build_audit(request_fields: dict[str, object], response: bytes) -> Advisory:
    """Build the audit advisory for an API request (see `describe_request`) and its response."""
    fields = {**request_fields, "response": truncate_for_audit(response)}
    return Advisory(AUDIT, "advisory.v1.api_audit", fields)


def describe_request(
    server: str, client: dict[str, object], subject: str, payload: bytes
) -> dict[str, object]:
    """Return the audit fields that describe an API request."""
    request_fields: dict[str, object] = {"server": server, "client": client, "subject": subject}
    return {**request_fields, "request": truncate_for_audit(payload)} if payload else request_fields


def truncate_for_audit(text: bytes) -> str:
    """Decode a request or response for the audit advisory, truncating it if it is large."""
    prefix = text[:MAX_AUDIT_TEXT_BYTES].decode("utf-8", "replace")
    omitted_bytes = len(text) - MAX_AUDIT_TEXT_BYTES
    return f"{prefix}… {omitted_bytes} bytes more" if omitted_bytes > 0 else prefix


def encode(event: Advisory, rng: Random, now: Nanos) -> bytes:
    """Serialize an advisory as JSON, adding its type, a random ID and a timestamp."""
    name = "".join(rng.choices(_ID_ALPHABET, k=_ID_LENGTH))
    common_fields = {
        "type": f"io.nats.jetstream.{event.type}",
        "id": name,
        "timestamp": rfc3339(now),
    }
    return write({**common_fields, **event.fields})


def _build_consumer_fields(stream: str, consumer: str) -> dict[str, object]:
    return {"stream": stream, "consumer": consumer}


def _build_delivery_fields(stream: str, ack: Acknowledgment) -> dict[str, object]:
    common_fields = _build_consumer_fields(stream, ack.consumer)
    common_fields |= {"consumer_seq": ack.consumer_seq, "stream_seq": ack.seq}
    return {**common_fields, "deliveries": ack.count}
