"""The changes that a copy makes to a message's header block.

A server stores any bytes as the block, and a dict can't represent repeated names, a status line or
text that isn't UTF-8. So a copy carries the bytes, with b"" for a message without headers.
"""

import re
from collections.abc import Iterator
from functools import lru_cache

from kvcore.cli.session import JsonResponse
from kvcore.jetstream.stream.publish_headers import ROLLUP, read_ttl
from kvcore.limits import SECOND_NS, Nanos
from kvcore.nats.headers import find, with_header

EMPTY = b"NATS/1.0\r\n\r\n"
# These instruct the server that receives a publish, which could reject, drop or rewrite a copy.
_INSTRUCTIONS = (
    b"Nats-Expected-",
    b"Nats-Batch-",
    b"Nats-Msg-Id:",
    b"Nats-Stream-Source:",
    b"Nats-Incr:",
)
# kvcore stores these like any other header.
_NATS_SERVER_INSTRUCTIONS = (
    b"Nats-Scheduler:",
    b"Nats-Schedule-Next:",
    b"Nats-Trace-Dest:",
    b"Nats-Trace-Only:",
    b"Nats-Request-Info:",
)
_TTL_LINE = re.compile(rb"\r\nNats-TTL: *(.*?)(?=\r\n|\Z)", re.DOTALL)
_STATUS = re.compile(rb"\ANATS/1\.0[^\r]+(?=\r)")
_SEPARATOR = re.compile(rb"(\r\n[^:\r\n]+): *")
_read_ttl = lru_cache(read_ttl)  # a copy reads each TTL several times


def find_ttl(block: bytes) -> int | None:
    """Return the block's TTL as `read_ttl` does: 0 if it has none, and None if it is malformed."""
    line = _TTL_LINE.search(block)
    return _read_ttl(line[1]) if line else 0


def find_rollup(block: bytes) -> str:
    """Return the block's rollup in lowercase, or "" if it has none."""
    return (find(block, ROLLUP) or "").lower()


def keep_publishable(block: bytes, config: JsonResponse, *, for_kvcore: bool) -> bytes:
    """Remove the instructions for the original publish, and those that the stream would reject.

    A stream stores the latter from its sources, or from before it was edited or sealed.
    """
    if b"Nats-" not in block:
        return block

    removed = [*_INSTRUCTIONS, *(() if for_kvcore else _NATS_SERVER_INSTRUCTIONS)]
    if not config.get("allow_msg_ttl") or find_ttl(block) is None:
        removed.append(b"Nats-TTL:")
    if not config.get("allow_rollup_hdrs") or find_rollup(block) not in ("", "sub", "all"):
        removed.append(b"Nats-Rollup:")
    if not config.get("allow_msg_schedules"):
        removed.append(b"Nats-Schedule:")

    prefixes = tuple(removed)
    first, *lines = block.split(b"\r\n")
    kept = b"\r\n".join([first, *(line for line in lines if not line.startswith(prefixes))])
    return b"" if kept == EMPTY else kept


def with_condition(block: bytes, last: int) -> bytes | None:
    """Make a publish conditional on the last sequence. Return None if the block is malformed."""
    if block and not (block.startswith(b"NATS/1.0") and block.endswith(b"\r\n\r\n")):
        return None
    return with_header(block or None, "Nats-Expected-Last-Sequence", str(last))


def spell_ttl(block: bytes, ttl: Nanos) -> Iterator[bytes]:
    """Yield the block with `ttl` in several spellings, the most precise first.

    If the remaining TTL is at most the original, one of them is no longer than `block`. The first
    has no unit, so that a TTL that nats-py wrote takes no more of a bucket's `max_bytes`.
    """
    before, _, after = _TTL_LINE.split(block, maxsplit=1)
    seconds = -(-ttl // SECOND_NS)
    texts = (f" {seconds}", f"{seconds}", f"{-(-seconds // 60)}m", f"{-(-seconds // 3600)}h")
    for text in texts:
        yield b"%s\r\nNats-TTL:%s%s" % (before, text.encode(), after)


def with_standard_spacing(block: bytes) -> bytes:
    """Put one space after each name's colon. Clients differ in this, and ignore it on reading."""
    return _SEPARATOR.sub(rb"\1: ", block)


def without_spacing(block: bytes) -> bytes:
    """Remove the spaces after each name's colon."""
    return _SEPARATOR.sub(rb"\1:", block)


def to_comparable(block: bytes) -> bytes:
    """Remove the TTL, which a copy rewrites, and the status, which nats-server doesn't store."""
    if not block:
        return block
    block = _TTL_LINE.sub(b"", _STATUS.sub(b"NATS/1.0", block), count=1)
    return b"" if block == EMPTY else block
