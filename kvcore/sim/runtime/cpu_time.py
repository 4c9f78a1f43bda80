"""Time limits that are independent of machine load.

Wall-clock time includes time spent waiting for a CPU, so limits count CPU time instead. A sleeping
or starved process uses none, so a limit also expires after `WALL_TIME_FACTOR` times as much
wall-clock time.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic, process_time  # by name, to bypass the slower `UserClock`
from typing import NamedTuple, Self

WALL_TIME_FACTOR = 10
_callers: list[None] = []


@contextmanager
def limited_by_caller() -> Iterator[None]:
    """Disable the simulator's time limits in this block, because the caller chooses its own."""
    _callers.append(None)
    try:
        yield
    finally:
        _callers.pop()


def is_limited_by_caller() -> bool:
    """Return whether a `limited_by_caller` block is active."""
    return bool(_callers)


class Moment(NamedTuple):
    """A reading of the process's CPU time (`used`) and of wall-clock time, in seconds."""

    used: float
    wall: float

    @classmethod
    def now(cls) -> Self:
        """Read the current CPU time and wall-clock time."""
        return cls(process_time(), monotonic())

    def refresh_if_older(self, seconds: float) -> "Moment":
        """Return a new reading if this one is at least `seconds` old; reading CPU time is slow."""
        wall = monotonic()
        return self if wall - self.wall < seconds else Moment(process_time(), wall)

    def later(self, used: float, wall: float) -> "Moment":
        """Return this reading advanced by the given seconds of CPU and wall-clock time."""
        return Moment(self.used + used, self.wall + wall)

    def is_past(self, seconds: float, now: "Moment") -> bool:
        """Return whether a CPU time limit of `seconds`, started at this reading, has expired.

        It also expires after `WALL_TIME_FACTOR` times as much wall-clock time.
        """
        return now.used - self.used > seconds or now.wall - self.wall > seconds * WALL_TIME_FACTOR
