"""Delta debugging: remove the parts of a failing input that the failure does not need."""

from collections.abc import Callable
from typing import TypeVar

Item = TypeVar("Item")
Result = TypeVar("Result")


def remove_unneeded(
    items: list[Item],
    failure: Result,
    rerun: Callable[[list[Item]], Result | None],
    *,
    chunk_size: int | None = None,
) -> tuple[list[Item], Result]:
    """Try removing halves, quarters and finally single items, as long as the rest still fails.

    Args:
        items: The failing input.
        failure: The result for that input.
        rerun: Returns the failure for a shorter input, or None if it passes.
        chunk_size: The number of items to try removing at first; by default, all of them.

    Returns:
        The remaining items and their failure.
    """
    size = chunk_size or len(items)
    while size:
        start = 0
        while start < len(items):
            shorter = items[:start] + items[start + size :]
            if (result := rerun(shorter)) is not None:
                items, failure = shorter, result
            else:
                start += size
        size //= 2
    return items, failure


def lower_number(
    value: float, minimum: float, still_fails: Callable[[float], bool], *, attempts: int = 5
) -> float:
    """Return the lowest failing value found by trying `minimum`, then bisecting in whole units."""
    candidate = passing = minimum
    for _ in range(attempts if minimum < value else 0):
        if still_fails(candidate):
            value = candidate
        else:
            passing = candidate
        candidate = float(round((passing + value) / 2))
        if not passing < candidate < value:
            break
    return value
