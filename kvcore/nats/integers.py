"""Parse the integers in requests, within 64 bits.

Python's integers are unbounded, but log entries, storage records and clients hold 64 bits. An
integer that got past a request's parser could therefore fail later, on every replica. Numbers in
JSON (`json_text.py`), headers, subjects and URLs are all read with this module.
"""

INT64 = range(-(2**63), 2**63)
UINT64 = range(2**64)

_MAX_LENGTH = 40  # allows leading zeros, and bounds the cost of `int`


def cap_total(total: int) -> int:
    """Cap a sum of 64-bit limits, so that clients and peers can parse it."""
    return min(total, INT64[-1])


def parse_integer(text: str | bytes, allowed: range = INT64) -> int | None:
    """Parse a decimal integer, or return None if it is malformed or not `allowed`.

    As in Go, a sign is accepted only if the range includes negative numbers.
    """
    has_sign = allowed.start < 0 and text[:1] in ("+", "-", b"+", b"-")
    digits = text[1:] if has_sign else text
    if len(digits) > _MAX_LENGTH or not (digits.isascii() and digits.isdigit()):
        return None
    number = int(text)
    return number if number in allowed else None
