"""The capstone is at least as strict as the exercises for its components."""

import asyncio
import time
from functools import cache

import pytest

from kvcore.lab.checks import sandbox
from kvcore.lab.checks.exercise import grade
from kvcourse.exercises.lesson16_fleet import d_game_day
from kvcourse.exercises.lesson16_fleet.d_game_day import COMPONENT_EXERCISES, components_with_watch
from kvcourse.exercises.lesson16_fleet.experiments import reference_day
from kvcourse.exercises.lesson16_fleet.game_day import run_game_day
from tests.lessons.wrong_answers import exercise_16c
from tests.support.grading import TIMEOUT_FACTOR
from tests.support.wrong_answers import load_wrong_answers

SILENT_ZONE_SEED = 4


@pytest.mark.soak
@pytest.mark.parametrize(("component", "exercise_id"), COMPONENT_EXERCISES.items())
def test_rejects_every_wrong_component_even_if_the_days_pass(component, exercise_id, monkeypatch):
    passing_day = run_game_day(components_with_watch, 1)
    monkeypatch.setattr(d_game_day, "run_game_day", lambda *_: passing_day)
    monkeypatch.setattr(d_game_day, "grade", cache(grade))  # two components never change
    for name, answer in load_wrong_answers(exercise_id).items():
        components = components_with_watch | {component: answer.value}
        result = grade("16d", (components,), timeout_factor=TIMEOUT_FACTOR)
        assert result.hint_id == "16d.component_fails", name
        assert result.verdict.score == (2, 7)
        own = d_game_day.grade(exercise_id, (answer.value,)).verdict
        assert result.verdict.diagram is own.diagram


@pytest.mark.slow
def test_long_partition_exposes_a_rollout_that_trusts_silence():
    components = components_with_watch | {"rollout": exercise_16c.rollout_looks_once_for_failures}
    result = grade("16d", (components,), [SILENT_ZONE_SEED], timeout_factor=TIMEOUT_FACTOR)
    assert result.hint_id == "16d.spreads_bad_release"
    assert result.verdict.score == (2, 4)
    assert "unhealthy 6" in result.verdict.diagram().alt
    start, end = (line for line in result.verdict.trace if line.endswith("restarts"))
    assert ("fault starts" in start, "fault ends" in end) == (True, True)


def test_rollout_may_use_a_monotonic_deadline():
    async def is_healthy(health, version, names):
        deadline = time.monotonic() + 10
        while time.monotonic() < deadline:
            if all(health().get(name) == (version, "healthy") for name in names):
                return True
            await asyncio.sleep(0.25)
        return False

    async def rollout(*args):
        return await exercise_16c._run_stages(*args, is_healthy=is_healthy)

    assert grade("16c", (rollout,), [SILENT_ZONE_SEED], timeout_factor=TIMEOUT_FACTOR)


@pytest.mark.slow
def test_check_is_not_timed_as_a_call_of_the_solution_in_its_file(monkeypatch):
    monkeypatch.setattr(sandbox, "CALL_SECONDS", 0)
    assert grade("16c", (components_with_watch["rollout"],), timeout_factor=TIMEOUT_FACTOR)


@pytest.mark.slow
def test_picture_names_promotions():
    day = reference_day(seed=2)
    assert ">v2 promoted<" in day.draw().svg
