"""The scheduled faults that are in force, so that undoing one can preserve the others."""

import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from typing import Any


class ActiveFaults:
    """The values that faults hold, by a key such as `("slow-disk", "n1")`.

    All schedules of a simulation share one instance, because they may run concurrently.
    """

    def __init__(self) -> None:
        self._values = defaultdict[Hashable, list[Any]](list)
        self._manual_levels = defaultdict[Hashable, float](int)

    def __getitem__(self, key: Hashable) -> list[Any]:
        return self._values[key]

    @contextmanager
    def hold(self, key: Hashable, value: object = None) -> Iterator[None]:
        """List `value` under `key` for the duration of the block."""
        self[key].append(value)
        try:
            yield
        finally:
            self[key].remove(value)

    @contextmanager
    def hold_level(
        self, key: Hashable, level: float, read: Callable[[], float], write: Callable[[Any], None]
    ) -> Iterator[None]:
        """Hold a setting, such as a delay, at `level`, unless another fault needs a larger one."""

        def find_largest() -> float:
            return max([self._manual_levels[key], *self[key]], key=abs)

        def record_manual_change() -> None:
            if not math.isclose(read(), find_largest(), abs_tol=1e-9):  # delays are rounded to 1 ns
                self._manual_levels[key] = read()

        record_manual_change()
        with self.hold(key, level):
            write(find_largest())
            yield
            record_manual_change()
        write(find_largest())
