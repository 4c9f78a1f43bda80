"""Helpers and expected prediction outcomes for lesson 16."""

from collections.abc import Mapping
from typing import TypeAlias

from kvcore.lab.checks.answers import right_answers
from kvcore.lab.predictions import ExpectedOutcome
from kvcourse.exercises.lesson16_fleet.fleet import SERVICES
from kvcourse.exercises.lesson16_fleet.game_day import GameDayResult, run_game_day

Health: TypeAlias = Mapping[str, tuple[int, str]]


def _count_unhealthy(health: Health) -> str:
    count = sum(state == "unhealthy" for _, state in health.values())
    return f"all {count}" if count == len(SERVICES) else f"{count}"


def _describe_revert(after_purge: Health, after_publish: Health) -> str:
    if after_purge["a1"][0] == 1:
        return "at the purge"
    return "when v1 is published" if after_publish["a1"][0] == 1 else "never"


OUTCOMES = {
    "16.all": ExpectedOutcome("all 20", _count_unhealthy),
    "16.alone": ExpectedOutcome("0", lambda health: f"{len(health)}"),
    "16.purge": ExpectedOutcome("never", _describe_revert),
}


def reference_day(seed: int) -> GameDayResult:
    """Run a game day with the reference solutions."""
    (components,) = right_answers("16d")[0].ordered(("components",))
    assert isinstance(components, dict)
    return run_game_day(components, seed)
