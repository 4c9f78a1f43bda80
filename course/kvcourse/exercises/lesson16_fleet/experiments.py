"""Helpers for the experiments of lesson 16."""

from kvcore.lab.checks.answers import right_answers
from kvcourse.exercises.lesson16_fleet.game_day import GameDayResult, run_game_day


def reference_day(seed: int) -> GameDayResult:
    """Run a game day with the reference solutions."""
    (components,) = right_answers("16d")[0].ordered(("components",))
    assert isinstance(components, dict)
    return run_game_day(components, seed)
