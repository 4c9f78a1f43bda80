"""The interface through which `simulate` uses the pytest plugin without importing pytest."""

from collections.abc import Sequence
from contextvars import ContextVar
from pathlib import Path
from typing import Protocol


class Invocation(Protocol):
    """The running test. `seeds` and `faults` are command-line overrides, or None."""

    seeds: Sequence[int] | None
    faults: str | None
    prints_timeline: bool

    def format_command(self, seed: int, faults: str) -> str:
        """Return the shell command that replays one run of the test."""

    def prepare_page_path(self) -> Path:
        """Return the path for the test's player page, after creating its directory."""


INVOCATION: ContextVar[Invocation | None] = ContextVar("invocation", default=None)
