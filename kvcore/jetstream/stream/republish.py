"""Republishing: forward each stored message to a core NATS subject.

A subscriber that needs neither history nor flow control can do without a consumer. With `republish:
{src, dest}`, the leader publishes each stored message again under a transformed subject
(`subject_transform.py`). Delivery is at most once. The added headers include the subject's previous
sequence, so a subscriber can detect a gap.

Streams can republish to each other in a cycle. The cycle terminates because every stream adds
headers, and a header block of 64 KiB is rejected.

Limit markers are not republished.
"""

from kvcore import limits
from kvcore.jetstream.actions import Reply
from kvcore.jetstream.go_format import rfc3339
from kvcore.jetstream.stream.outcome import Outcome
from kvcore.jetstream.stream.stream import Stream


def build_republished(stream: Stream, outcome: Outcome) -> Reply | None:
    """Build the republished copy of a newly stored message, or return None if there is none."""
    transform, message = stream.republish_transform, outcome.message
    if transform is None or message is None:
        return None
    destination = transform.apply(message.subject, limits.MAX_CONTROL_LINE_BYTES)
    if destination is None:
        return None

    added_headers = {
        "Nats-Stream": stream.name,
        "Nats-Subject": message.subject,
        "Nats-Sequence": message.seq,
        "Nats-Time-Stamp": rfc3339(message.time),
        "Nats-Last-Sequence": outcome.previous,
    }
    payload = message.payload
    if (stream.config.republish or {}).get("headers_only"):
        added_headers["Nats-Msg-Size"] = len(payload)
        payload = b""

    # A header block ends with an empty line, so the new headers go before that line.
    lines = "".join(f"{name}: {value}\r\n" for name, value in added_headers.items())
    head = message.header.removesuffix(b"\r\n") if message.header else b"NATS/1.0\r\n"
    block = head + lines.encode("utf-8", "surrogateescape") + b"\r\n"
    return Reply(destination, payload, block)
