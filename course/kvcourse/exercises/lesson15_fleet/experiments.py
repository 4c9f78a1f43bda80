"""Helpers and expected prediction outcomes for lesson 15."""

from collections.abc import Mapping
from typing import TypeAlias

from kvcore.lab.checks.answers import right_answers
from kvcore.lab.predictions import ExpectedOutcome
from kvcourse.exercises.lesson15_fleet.fleet import SERVICES
from kvcourse.exercises.lesson15_fleet.game_day import GameDayResult, run_game_day

Health: TypeAlias = Mapping[str, tuple[int, str]]


def _count_unhealthy(health: Health) -> str:
    count = sum(state == "unhealthy" for _, state in health.values())
    return f"all {count}" if count == len(SERVICES) else f"{count}"


def _format_canary_version(health: Health) -> str:
    return f"v{health['a1'][0]}" if "a1" in health else "nothing"


OUTCOMES = {
    "15.all": ExpectedOutcome("all 20", _count_unhealthy),
    "15.half": ExpectedOutcome("20"),
    "15.alone": ExpectedOutcome("0", lambda health: f"{len(health)}"),
    "15.purge": ExpectedOutcome("v3", _format_canary_version),
}


def reference_day(seed: int) -> GameDayResult:
    """Run a game day with the reference solutions."""
    (components,) = right_answers("15d")[0].ordered(("components",))
    assert isinstance(components, dict)
    return run_game_day(components, seed)
