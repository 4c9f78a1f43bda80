"""Parse the acks that clients publish to a delivery's reply subject.

    $JS.ACK.<stream>.<consumer>.<count>.<sequence>.<consumer sequence>.<time>.<pending>

    (empty), +ACK, +OK     the message was processed
    +NXT, with a request   an ack combined with the next pull request
    -NAK, with a delay     redeliver, immediately or after the delay
    +WPI                   work in progress: restart the ack timer
    +TERM, with a reason   never redeliver

An ack with its own reply subject (`ack_sync`) is confirmed once it is committed. Any other payload
does not count as an ack.
"""

from enum import Enum

from kvcore.jetstream.errors import ConfigError
from kvcore.jetstream.go_format import parse_duration
from kvcore.jetstream.request_limits import read_request
from kvcore.limits import Nanos
from kvcore.nats.integers import INT64, UINT64, parse_integer
from kvcore.structs import FrozenStruct

_SUBJECT_TOKEN_COUNT = 9


class AckKind(Enum):
    """The type of an ack, identified by its payload prefix."""

    ACK = "+ACK"
    NEXT = "+NXT"
    NAK = "-NAK"
    WORKING = "+WPI"
    TERM = "+TERM"
    UNKNOWN = ""


class Acknowledgment(FrozenStruct):
    """A parsed ack. `rest` is the payload after the prefix, and `count` the delivery count."""

    consumer: str
    kind: AckKind
    seq: int
    consumer_seq: int
    reply: str
    rest: bytes = b""
    count: int = 1


def read(subject: str, reply: str, payload: bytes) -> Acknowledgment | None:
    """Parse an ack, or return None if `subject` is not a valid ack subject."""
    tokens = subject.split(".")
    if len(tokens) != _SUBJECT_TOKEN_COUNT:
        return None
    count, seq, consumer_seq = (parse_integer(token, UINT64) or 0 for token in tokens[4:7])
    if not seq or not consumer_seq:
        return None
    kind, rest = _parse_kind(payload)
    return Acknowledgment(tokens[3], kind, seq, consumer_seq, reply, rest, count)


def _parse_kind(payload: bytes) -> tuple[AckKind, bytes]:
    if payload in (b"", b"+ACK", b"+OK"):
        return AckKind.ACK, b""
    if payload == b"+WPI":
        return AckKind.WORKING, b""
    for kind in (AckKind.NEXT, AckKind.NAK, AckKind.TERM):
        prefix = kind.value.encode()
        if payload.startswith(prefix):
            return kind, payload[len(prefix) :]
    return AckKind.UNKNOWN, b""


def parse_nak_delay(rest: bytes) -> Nanos | None:
    """Parse a NAK's delay, given as JSON or as a Go duration.

    Returns:
        Nanoseconds, or None (redeliver immediately) if the delay is missing or invalid.
    """
    text = rest.strip()
    if not text:
        return None
    if not text.startswith(b"{"):
        return parse_duration(text.decode("utf-8", "replace"))
    try:
        delay = read_request(text).get("delay") or 0
    except ConfigError:
        return None
    return delay if type(delay) is int and delay in INT64 else None
