"""Print the events of a run as they happen, so that a learner's own prints fall between them."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TextIO

_streams: list[TextIO] = []


@contextmanager
def echo_events() -> Iterator[None]:
    """Print the events of every `RaftHarness` and simulated test inside this block."""
    _streams.append(sys.stdout)  # a simulated test replaces `sys.stdout`
    try:
        yield
    finally:
        _streams.pop()


def echo(event: object) -> None:
    """Print an event if an `echo_events` block is active."""
    if _streams:
        print(f"· {event}", file=_streams[-1])
