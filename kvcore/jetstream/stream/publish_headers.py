"""Publish headers: compare-and-set conditions, message ID, rollup and TTL.

A header block is parsed in one pass, by nats-server's rules: a line must start with the exact key
and a colon, the first occurrence of a key wins, and spaces after the colon are ignored.
"""

from collections.abc import Mapping
from typing import TypeAlias

from kvcore.jetstream.go_format import parse_duration
from kvcore.limits import SECOND_NS
from kvcore.nats.integers import UINT64, parse_integer

EXPECTED_STREAM = b"Nats-Expected-Stream"
EXPECTED_LAST_SEQ = b"Nats-Expected-Last-Sequence"
EXPECTED_SUBJECT_SEQ = b"Nats-Expected-Last-Subject-Sequence"
EXPECTED_SUBJECT = b"Nats-Expected-Last-Subject-Sequence-Subject"
EXPECTED_LAST_MSG_ID = b"Nats-Expected-Last-Msg-Id"
MSG_ID = b"Nats-Msg-Id"
ROLLUP = b"Nats-Rollup"
TTL = b"Nats-TTL"
MARKER_REASON = b"Nats-Marker-Reason"
KV_OPERATION = b"KV-Operation"
HeaderMap: TypeAlias = Mapping[bytes, bytes]
NO_HEADERS: HeaderMap = {}
NEVER = -1  # the TTL of a message that never expires
_TTL_SECONDS = range(10**18)  # nats-server reads up to 18 digits


def read_headers(block: bytes) -> HeaderMap:
    """Parse a header block, keeping the first value of each key."""
    headers: dict[bytes, bytes] = {}
    for line in block.split(b"\r\n")[1:]:
        key, colon, value = line.partition(b":")
        if colon and key not in headers:
            headers[key] = value.lstrip(b" ")
    return headers


def decode_value(value: bytes) -> str:
    """Decode a header value losslessly, preserving invalid UTF-8 as surrogates."""
    return value.decode("utf-8", "surrogateescape")


def read_sequence(value: bytes) -> int:
    """Parse a sequence number. Return -1, which matches no sequence, if it is invalid."""
    number = parse_integer(value, UINT64)
    return -1 if number is None else number


def read_ttl(value: bytes) -> int | None:
    """Parse a `Nats-TTL` value: seconds, a Go duration of at least one second, or `never`.

    Returns:
        Whole seconds, 0 for no TTL, `NEVER` for `never`, or None if the value is malformed.
    """
    if not value:
        return 0
    if value.lower() == b"never":
        return NEVER
    duration = parse_duration(decode_value(value))
    if duration is not None:
        return duration // SECOND_NS if duration >= SECOND_NS else None
    return parse_integer(value, _TTL_SECONDS)
