"""Run an exercise's model-checking searches, reporting their progress on a timeout."""

from collections.abc import Callable, Sequence
from typing import TypeAlias

from msgspec.structs import replace

from kvcore.lab.checks import sandbox
from kvcore.verify.model_checker import Bounds, ModelChecker, SearchResult

Searches: TypeAlias = Sequence[tuple[Bounds, tuple[str, ...]]]  # (bounds, initial events)


def search(searches: Searches, make_checker: Callable[[Bounds], ModelChecker]) -> SearchResult:
    """Run searches in order until one finds a counterexample; the counts are totals."""
    total = sum(bounds.states for bounds, _ in searches)
    states = steps = 0
    is_complete = True
    for bounds, start in searches:
        checker = make_checker(bounds)
        with sandbox.track_progress(lambda: f"{states + len(checker.seen):,} of {total:,} states"):  # noqa: B023 - called in this iteration
            result = checker.search(start)
        states, steps = states + result.states, steps + result.steps
        is_complete = is_complete and result.is_complete
        if result.counterexample is not None:
            return replace(result, states=states, steps=steps)
    return SearchResult(states, steps, None, is_complete)
