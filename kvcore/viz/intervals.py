"""A union of closed intervals, such as the times at which a server was the leader."""

from bisect import bisect_left, bisect_right


class IntervalSet:
    """Intervals that are merged when they overlap, so that `in` is a binary search."""

    def __init__(self) -> None:
        self._starts: list[float] = []
        self._ends: list[float] = []

    def add(self, start: float, end: float) -> None:
        """Add the numbers from `start` to `end`, inclusive."""
        merged = slice(bisect_left(self._ends, start), bisect_right(self._starts, end))
        self._starts[merged] = [min([start, *self._starts[merged]])]
        self._ends[merged] = [max([end, *self._ends[merged]])]

    def overlaps(self, start: float, end: float) -> bool:
        """Return whether the set has a number between `start` and `end`, exclusive."""
        return bisect_right(self._ends, start) < bisect_left(self._starts, end)

    def __contains__(self, point: float) -> bool:
        return bisect_left(self._ends, point) < bisect_right(self._starts, point)
