r"""Encoding and lookup of NATS message headers (NATS ADR-4).

Headers such as `Nats-Msg-Id` and `KV-Operation` form one block before the payload:

    NATS/1.0[ <3-digit code>[ <text>]]\\r\\n
    Key: value\\r\\n
    ...
    \\r\\n

A server relays the block unchanged and never validates it, so it is kept as bytes. `find` looks up
one key without parsing the block, and `parse` returns all headers. Malformed lines are skipped.
Keys are case-sensitive.
"""

from collections.abc import Iterable

from kvcore.structs import FrozenStruct

_VERSION_LINE = b"NATS/1.0"
_EMPTY = b"NATS/1.0\r\n\r\n"


def _decode_text(raw: bytes) -> str:
    return raw.decode("utf-8", "surrogateescape")


def _encode_text(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


class Headers(FrozenStruct):
    """A parsed header block: status code, description and key-value pairs in wire order."""

    status: str = ""
    description: str = ""
    pairs: tuple[tuple[str, str], ...] = ()

    def get(self, key: str) -> str | None:
        """Return the first value of a case-sensitive key, or None."""
        for name, value in self.pairs:
            if name == key:
                return value
        return None


def encode(pairs: Iterable[tuple[str, str]], status: str = "", description: str = "") -> bytes:
    """Encode a header block. Line breaks are forbidden, since they would inject headers."""
    start = " ".join(part for part in ("NATS/1.0", status, description) if part)
    lines = [start, *(f"{key}: {value}" for key, value in pairs)]
    assert not any("\r" in line or "\n" in line for line in lines), "a header spans lines"
    return _encode_text("\r\n".join(lines)) + b"\r\n\r\n"


def parse(block: bytes) -> Headers:
    """Parse a header block, stripping leading spaces from the values."""
    first, *lines = block.split(b"\r\n")
    status, _, description = _decode_text(first.removeprefix(_VERSION_LINE).strip()).partition(" ")
    pairs = []
    for line in lines:
        key, colon, value = line.partition(b":")
        if colon and key:
            pairs.append((_decode_text(key), _decode_text(value.lstrip(b" "))))
    return Headers(status, description.strip(), tuple(pairs))


def find(block: bytes, key: bytes) -> str | None:
    """Return a header's first value, or None if absent, without parsing the whole block."""
    offset = block.find(b"\r\n" + key + b":")
    if offset < 0:
        return None
    start = offset + len(key) + 3
    end = block.find(b"\r\n", start)
    return _decode_text((block[start:end] if end >= 0 else block[start:]).lstrip(b" "))


def with_header(block: bytes | None, key: str, value: str) -> bytes:
    """Return the block with a header appended. None counts as an empty block."""
    block = _EMPTY if block is None else block
    base = block[:-2] if block.endswith(b"\r\n") else block + b"\r\n"
    return base + _encode_text(f"{key}: {value}") + b"\r\n\r\n"


def without(block: bytes, keys: Iterable[str]) -> bytes | None:
    """Return the block without the given headers, or None if that leaves it empty."""
    removed_keys = [_encode_text(key) for key in keys]
    first, *lines = block.split(b"\r\n")
    kept = [line for line in lines if line.partition(b":")[0] not in removed_keys or not line]
    remaining = b"\r\n".join([first, *kept])
    return None if remaining == _EMPTY else remaining
