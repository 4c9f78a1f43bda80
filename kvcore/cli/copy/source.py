"""The source interface of a bucket copy, and verification of the result.

`compare` streams both sides in sequence order, so it uses little memory. Two messages are equal if
their subjects, values and headers are. Timestamps, exact TTLs and publish-only headers are ignored.

A message whose TTL has run out may be missing on either side. The target may also hold messages
that the source has since dropped because of new writes or its maximum age. These count as
`expired`, not as mismatches.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AsyncExitStack, aclosing
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from kvcore.cli.copy.header_blocks import (
    find_ttl,
    keep_publishable,
    to_comparable,
    with_standard_spacing,
)
from kvcore.cli.session import CommandError, JsonResponse
from kvcore.limits import MAX_DURATION_NS, SECOND_NS, Nanos
from kvcore.structs import FrozenStruct

MAX_REPORTED_DIFFERENCES = 5
GAP_KEY = "kvcore-copy-gap"
_GRACE_NS = 3 * SECOND_NS  # for rounding and for differences between the clocks


class CopiedMessage(FrozenStruct):
    """A stored message; `timestamp` is the time at which the source's stream stored it."""

    seq: int
    subject: str
    data: bytes
    header: bytes
    timestamp: Nanos

    def to_publishable(self, config: JsonResponse, *, for_kvcore: bool) -> "CopiedMessage":
        """Return the message without the headers that can't be published to such a stream."""
        header = keep_publishable(self.header, config, for_kvcore=for_kvcore)
        return self if header == self.header else replace(self, header=header)

    @property
    def ttl(self) -> Nanos | None:
        """The per-message TTL in nanoseconds, or None."""
        seconds = find_ttl(self.header) or 0
        return min(seconds, MAX_DURATION_NS // SECOND_NS) * SECOND_NS if seconds > 0 else None

    def get_remaining_ttl(self, now: Nanos) -> Nanos | None:
        """Return the nanoseconds left of the per-message TTL, or None if there is no TTL."""
        ttl = self.ttl
        return None if ttl is None else ttl - max(now - self.timestamp, 0)  # clocks can differ


class Source(Protocol):
    """The source of a bucket copy. Its methods raise `CommandError`."""

    @property
    def info(self) -> JsonResponse:
        """The bucket's most recently fetched stream info, with at least `config` and `state`."""

    @property
    def last(self) -> int:
        """The last sequence number in `info`."""

    @property
    def source_id(self) -> str:
        """The source's identifier, stored in the target's metadata until the copy finishes."""

    @property
    def largest_message_bytes(self) -> int:
        """The size of the largest value with its headers, or 0 if it isn't known in advance."""

    async def open(self, stack: AsyncExitStack) -> None:
        """Connect to the server or verify the file, registering any cleanup on `stack`."""

    async def refresh(self) -> None:
        """Fetch the bucket's `info` again."""

    def now(self) -> Nanos:
        """Return the current time, in nanoseconds, on the clock that governs message expiry."""

    def messages(self, start: int) -> AsyncGenerator[CopiedMessage, None]:
        """Yield the messages from sequence `start` onward."""


async def read_publishable(
    source: Source, start: int, *, for_kvcore: bool
) -> AsyncGenerator[CopiedMessage, None]:
    """Yield the messages from `start` onward, with the headers that a copy keeps."""
    config = source.info["config"]
    async with aclosing(source.messages(start)) as messages:
        async for message in messages:
            yield message.to_publishable(config, for_kvcore=for_kvcore)


def check_key(message: CopiedMessage) -> None:
    """Raise `CommandError` if the key is not UTF-8, or is reserved for fillers."""
    try:
        message.subject.encode()
    except UnicodeEncodeError as error:
        reason = f"the key of revision {message.seq} ({message.subject}) is not UTF-8"
        raise CommandError(f"{reason}, so it cannot be copied") from error
    if message.subject.split(".", 2)[2:] == [GAP_KEY]:
        reason = f"the source has a key {GAP_KEY}, which is reserved for kvcore copy"
        raise CommandError(f"{reason}: purge it there, or rename it")


class Comparison(Struct):
    """Counts of matched, expired and mismatched messages, with the first few differences."""

    matched: int = 0
    expired: int = 0
    mismatched: int = 0
    differences: tuple[str, ...] = ()

    def add_difference(self, description: str) -> None:
        """Count a mismatch, and keep its description if it is among the first few."""
        self.mismatched += 1
        if len(self.differences) < MAX_REPORTED_DIFFERENCES:
            self.differences += (description,)


async def compare(
    source: AsyncIterator[CopiedMessage],
    target: AsyncIterator[CopiedMessage],
    *,
    upto: int,
    now: Callable[[], Nanos],
    may_lose: Callable[[CopiedMessage], bool],
    step: Callable[[int], None],
) -> Comparison:
    """Compare the source's and the target's messages up to sequence `upto`.

    `now` returns the source's time. `may_lose` tests whether the source could have dropped a
    message since it was copied. `step` reports progress by sequence number.
    """
    comparison = Comparison()

    # Both sides are sorted by sequence, so if two sequences differ, the lower one has no match.
    original, copied = await _read_next(source, upto), await _read_next(target, upto)
    while original or copied:
        if original and (copied is None or original.seq < copied.seq):
            ttl_left = original.get_remaining_ttl(now())
            if ttl_left is not None and ttl_left < _GRACE_NS:
                comparison.expired += 1
            else:
                comparison.add_difference(
                    f"revision {original.seq} ({original.subject}) is missing on the target"
                )
            original = await _read_next(source, upto)
        elif copied and (original is None or copied.seq < original.seq):
            if may_lose(copied):
                comparison.expired += 1
            else:
                description = f"revision {copied.seq} ({copied.subject}) is on the target only"
                comparison.add_difference(description)
            copied = await _read_next(target, upto)
        else:
            assert original is not None
            assert copied is not None
            if field := _find_difference(original, copied):
                comparison.add_difference(
                    f"revision {original.seq} ({original.subject}) has a different {field}"
                )
            else:
                comparison.matched += 1
            step(original.seq)
            original, copied = await _read_next(source, upto), await _read_next(target, upto)
    return comparison


async def _read_next(messages: AsyncIterator[CopiedMessage], upto: int) -> CopiedMessage | None:
    message = await anext(messages, None)
    return message if message and message.seq <= upto else None


def _find_difference(original: CopiedMessage, copied: CopiedMessage) -> str:
    if original.subject != copied.subject:
        return "key"
    if original.data != copied.data:
        return "value"
    if original.header == copied.header:
        return ""
    if (original.ttl is None) != (copied.ttl is None):
        return "time to live"
    left, right = (with_standard_spacing(to_comparable(it.header)) for it in (original, copied))
    return "header" if left != right else ""
