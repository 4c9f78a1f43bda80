"""Lessons, exercises and simulations behave the same in Pyodide as in native Python."""

import subprocess
import sys

import pytest

from tests.support.analysis_cells import SKIPPED_CELLS, find_analysis_cells
from tests.support.pyodide import run_in_pyodide, run_lesson_in_pyodide, run_tests_in_pyodide
from tests.support.require import ROOT, require
from tests.support.seeds import sample_notebooks
from tests.support.traced_script import SCRIPT

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def needs():
    require("pyodide")


@pytest.mark.parametrize("lesson", sample_notebooks("05"))
def test_each_lesson_runs_to_its_end(lesson, record_property):
    """This also shows that no other cell depends on an analysis cell."""
    skipped = find_analysis_cells(lesson)
    record_property(SKIPPED_CELLS, len(skipped))
    run_lesson_in_pyodide(str(lesson.relative_to(ROOT)), skipped)


@pytest.mark.parametrize(
    "numbers",
    [
        "05",
        pytest.param("00 or 01 or 02 or 03 or 08", marks=pytest.mark.repeat),
        pytest.param("04 or 15", marks=pytest.mark.repeat),
        pytest.param("09 or 10", marks=pytest.mark.repeat),
        pytest.param("06 or 07 or 11", marks=pytest.mark.repeat),
        pytest.param("12 or 13 or 17 or 18 or extra", marks=pytest.mark.repeat),
        pytest.param("build", marks=pytest.mark.repeat),
        pytest.param("14", marks=pytest.mark.repeat),
        pytest.param("16", marks=pytest.mark.soak),  # two minutes
    ],
)
def test_each_answer_gets_the_same_verdict_and_hint(numbers):
    chosen = " or ".join(f"{lesson}_" for lesson in numbers.split(" or "))
    output = run_tests_in_pyodide(
        "tests/lessons/test_exercises.py",
        "-m",
        "not soak and not repeat",
        "-k",
        f"(answer or all_solutions or leaks) and not (after or sixth) and ({chosen})",
        "-rp",
    )
    # A changed name or marker must not silently deselect these tests.
    for name in ("test_all_solutions_pass", "test_wrong_answers_get_specific_hint"):
        assert f"PASSED tests/lessons/test_exercises.py::{name}" in output


def test_infinite_loops_are_stopped():
    """This covers both exercise checks and long-running cells."""
    files = ("tests/lab/test_sandbox.py", "tests/lab/test_long_cells.py")
    run_tests_in_pyodide(*files, "-k", "not another_thread")


def test_seed_gives_the_same_questions():
    run_tests_in_pyodide("tests/lessons/test_questions.py", "-k", "on_every_system")


def test_trace_matches_native_python():
    words = [sys.executable, "-c", SCRIPT, "7"]
    here = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert run_in_pyodide(f"import sys\nsys.argv = ['', '7']\n{SCRIPT}") == here
