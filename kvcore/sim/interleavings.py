"""Run a test once for every possible order of events.

A race may appear in only one interleaving out of twenty, so five random runs will probably miss it.
If a run is fully determined by its choices, all interleavings can be enumerated by a depth-first
search of the choice tree. A run takes the first option at each new choice point. The next run
repeats it up to the deepest choice point with an untried option, and takes that option.

    interleavings = Interleavings()
    while interleavings.more():
        reset()
        while enabled_events:
            execute(interleavings.pick(enabled_events))

If the same choices lead to other options, as when the code keeps state between runs, the search
continues from there, and is never `complete`.

There is no partial-order reduction: equivalent interleavings are all run.
"""

from collections.abc import Sequence
from typing import TypeVar

T = TypeVar("T")


class Interleavings:
    """An enumerator of up to `bound` interleavings. `count` is the number of runs so far."""

    def __init__(self, bound: int = 1000) -> None:
        self.bound = bound
        self.count = 0
        self._taken: list[int] = []  # the option taken at each choice of this run
        self._option_counts: list[int] = []  # at each choice point
        self._depth = 0  # choices made so far in this run
        self._is_repeatable = True

    def more(self) -> bool:
        """Start the next run, or return False if no interleaving is left or `bound` is reached."""
        if self.count and not self._backtrack():
            return False
        if self.count >= self.bound:
            return False
        self.count += 1
        self._depth = 0
        return True

    @property
    def complete(self) -> bool:
        """Whether every interleaving has been run."""
        pairs = zip(self._taken, self._option_counts, strict=True)
        is_last = all(taken == options - 1 for taken, options in pairs)
        return self.count > 0 and is_last and self._is_repeatable

    def pick(self, options: Sequence[T]) -> T:
        """Return the option to take at the current choice point."""
        if self._option_counts[self._depth : self._depth + 1] != [len(options)]:
            self._forget_deeper_choices()
            self._taken.append(0)
            self._option_counts.append(len(options))
        self._depth += 1
        return options[self._taken[self._depth - 1]]

    def _backtrack(self) -> bool:
        """Backtrack to the deepest choice point with an untried option, and select that option."""
        self._forget_deeper_choices()
        while self._taken and self._taken[-1] == self._option_counts[-1] - 1:
            self._taken.pop()
            self._option_counts.pop()
        if self._taken:
            self._taken[-1] += 1
        return bool(self._taken)

    def _forget_deeper_choices(self) -> None:
        """Drop the choices of earlier runs that this run has not repeated."""
        self._is_repeatable &= self._depth == len(self._taken)
        del self._taken[self._depth :], self._option_counts[self._depth :]
