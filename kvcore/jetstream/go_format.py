"""Go-compatible formatting and parsing of JSON strings, durations and timestamps.

Clients and tests compare responses with nats-server's byte for byte. Go escapes `<`, `>` and `&` in
JSON strings and prints durations as `1m30s`.

Timestamps are nanoseconds since the epoch internally, and RFC 3339 in UTC on the wire, with up to
nine decimals, no trailing zeros and a `Z`. An unset time is Go's zero time, which means "never".
"""

import json
import re
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta

from kvcore.limits import (
    HOUR_NS,
    MAX_DURATION_NS,
    MICROSECOND_NS,
    MILLISECOND_NS,
    MINUTE_NS,
    SECOND_NS,
    Nanos,
)

_HTML_ESCAPES = str.maketrans({"<": "\\u003c", ">": "\\u003e", "&": "\\u0026"})


def quote_json(text: str, *, html: bool = True) -> str:
    """Return a JSON string literal. With `html`, escape `<`, `>` and `&` as Go does."""
    literal = json.dumps(text, ensure_ascii=False)
    return literal.translate(_HTML_ESCAPES) if html else literal


def is_unicode(text: str) -> bool:
    """Return whether the text is valid UTF-8. Clients can send arbitrary bytes in names."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def format_seconds(total: int) -> str:
    """Format whole seconds as a Go duration: `3s`, `1m0s`, `1h0m5s`."""
    hours, rest = divmod(total, 3600)
    minutes, left = divmod(rest, 60)
    if hours:
        return f"{hours}h{minutes}m{left}s"
    return f"{minutes}m{left}s" if minutes else f"{left}s"


def format_duration(nanos: Nanos) -> str:
    """Format nanoseconds as a Go duration: `1.5s`, `250ms`, `2h0m0s`."""
    if nanos >= SECOND_NS:
        whole, rest = divmod(nanos, SECOND_NS)
        fraction = f"{rest:09d}".rstrip("0")
        text = format_seconds(whole)
        return f"{text[:-1]}.{fraction}s" if fraction else text
    for unit, size in (("ms", MILLISECOND_NS), ("µs", MICROSECOND_NS)):
        if nanos >= size:
            return f"{nanos / size:.6f}".rstrip("0").rstrip(".") + unit
    return f"{nanos}ns" if nanos else "0s"


DURATION_UNITS: dict[str, Nanos] = {
    "ns": 1,
    "us": MICROSECOND_NS,
    "µs": MICROSECOND_NS,
    "μs": MICROSECOND_NS,
    "ms": MILLISECOND_NS,
    "s": SECOND_NS,
    "m": MINUTE_NS,
    "h": HOUR_NS,
}
_DURATION_TERM = re.compile(r"([0-9]*)(?:\.([0-9]*))?([^0-9.]+)")
_MAX_DURATION_LENGTH = 64  # bounds the work for hostile input


def parse_duration(text: str, units: Mapping[str, Nanos] = DURATION_UNITS) -> Nanos | None:
    """Parse a duration in Go's notation, such as `1h30m`, `1.5s`, `-2m` or `0`.

    Args:
        text: The duration.
        units: Nanoseconds per unit, by suffix.

    Returns:
        Nanoseconds, or None if the text is invalid or the result does not fit in an int64.
    """
    unsigned = text[1:] if text.startswith(("+", "-")) else text
    if unsigned == "0":
        return 0
    if not unsigned or len(text) > _MAX_DURATION_LENGTH or _DURATION_TERM.sub("", unsigned):
        return None
    total = 0
    for whole, fraction, unit in _DURATION_TERM.findall(unsigned):
        if not whole + fraction or unit not in units:
            return None
        total += int(whole + fraction) * units[unit] // 10 ** len(fraction)
    if total > MAX_DURATION_NS:
        return None
    return -total if text.startswith("-") else total


def time_left(end: Nanos, now: Nanos) -> Nanos:
    """Return the nanoseconds until `end`, capped at Go's maximum duration."""
    return min(end - now, MAX_DURATION_NS)


NEVER = "0001-01-01T00:00:00Z"

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_RFC3339_PATTERN = re.compile(
    r"(\d{4}-\d\d-\d\d)T(\d\d:\d\d:\d\d)(?:\.(\d+))?(Z|[+-]\d\d:\d\d)", re.ASCII
)


def rfc3339(time: Nanos) -> str:
    """Format nanoseconds since the epoch as `2026-01-01T00:00:00.25Z`, or 0 as `NEVER`."""
    if not time:
        return NEVER
    seconds, nanos = divmod(time, SECOND_NS)
    whole = (_EPOCH + timedelta(seconds=seconds)).isoformat()[:19]
    fraction = f".{nanos:09d}".rstrip("0") if nanos else ""
    return f"{whole}{fraction}Z"


def parse_rfc3339(text: str) -> Nanos | None:
    """Parse an RFC 3339 timestamp to nanoseconds since the epoch, truncating extra decimals.

    Returns:
        None if the text is invalid or the year in UTC does not fit in four digits.
    """
    match = _RFC3339_PATTERN.fullmatch(text)
    if match is None:
        return None
    date, clock, fraction, zone = match.groups()
    try:
        moment = datetime.fromisoformat(f"{date}T{clock}{zone.replace('Z', '+00:00')}")
        moment = moment.astimezone(UTC)
    except (ValueError, OverflowError):
        return None
    since = moment - _EPOCH
    nanos = int((fraction or "0")[:9].ljust(9, "0"))
    return (since.days * 86_400 + since.seconds) * SECOND_NS + nanos
