"""Mutation testing: a check must reject every mutant of its solutions that is not harmless.

`-s` lists each verdict. Set `KVCORE_MUTANT` to part of a mutant's name to grade only that mutant.
"""

import json
import os
import tomllib
from pathlib import Path

import pytest

from kvcore.lab.checks import sandbox
from kvcore.lab.checks.exercise import get, grade
from kvcore.lessons import lessons, number
from tests.support import grading
from tests.support.wait import HANG_S

HARMLESS = Path(__file__).with_name("harmless_mutants")
CODING_EXERCISES = {
    task.id: task
    for lesson in lessons()
    for task in grading.exercises(number(lesson))
    if task.kind == "code"
}
LOOP_CPU_SECONDS = 0.5


def read_harmless(exercise_id):
    path = HARMLESS / f"{exercise_id}.toml"
    entries = tomllib.loads(path.read_text(encoding="utf-8"))["harmless"] if path.exists() else []
    return {entry["mutant"]: entry["reason"] for entry in entries}


def test_harmless_mutants_have_an_exercise_and_a_reason():
    for path in HARMLESS.glob("*.toml"):
        assert get(path.stem).kind == "code", path.name
        assert all(read_harmless(path.stem).values()), path.name


@pytest.mark.soak
@pytest.mark.parametrize("exercise_id", CODING_EXERCISES)
def test_check_rejects_mutants(exercise_id, monkeypatch):
    pytest.importorskip("mutmut", reason="LibCST has no wheel for Intel Macs")
    from tests.support.mutants import select_mutants  # LibCST would slow down test collection

    monkeypatch.setattr(sandbox, "WALL_SECONDS", HANG_S)
    monkeypatch.setattr(sandbox, "CALL_SECONDS", LOOP_CPU_SECONDS)
    names, harmless = CODING_EXERCISES[exercise_id].names, read_harmless(exercise_id)
    mutants = {mutant.name: mutant for mutant in select_mutants(exercise_id)}
    if not mutants:
        pytest.skip("the solutions define no function or class")
    problems = [f"Stale entry, not selected: {name}" for name in harmless if name not in mutants]
    timed_out = {}
    for name, mutant in mutants.items():
        if os.environ.get("KVCORE_MUTANT", "") not in name:
            continue
        result = grade(exercise_id, mutant.load(names))
        print(f"{result!r} {name}")
        if result.status == "UNKNOWN" or result.hint_id.endswith(".unexpected"):
            problems.append(f"Bug in the check: {name}\n{result.text}")
        elif result and name not in harmless:
            problems.append(f'# Survived\n[[harmless]]\nmutant = {json.dumps(name)}\nreason = ""')
        elif not result and name in harmless:
            problems.append(f"Stale entry, now rejected: {name}\n{result.text}")
        if result.verdict.hint == "loop":
            timed_out[mutant.solution.approach] = mutant.solution
    for approach, solution in timed_out.items():
        assert grade(exercise_id, solution.ordered(names)), f"LOOP_CPU_SECONDS rejects {approach}"
    if problems:
        pytest.fail("\n\n".join(problems), pytrace=False)
