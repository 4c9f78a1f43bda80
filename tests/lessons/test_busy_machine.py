"""Lessons produce the same results alongside four CPU-bound processes."""

import subprocess
import sys
from pathlib import Path

import nbformat
import pytest

from kvcore.lessons import COURSE
from tests.support import grading, notebook

LESSONS = [
    path
    for number in ("04", "05", "06", "07", "13", "14")
    for path in COURSE.glob(f"{number}_*.ipynb")
]
BUSY = "import os; parent = os.getppid()\nwhile os.getppid() == parent: pass"

pytestmark = pytest.mark.soak  # it slows down concurrent tests
each_lesson = pytest.mark.parametrize("lesson", LESSONS, ids=lambda path: path.stem)


@pytest.fixture(scope="module", autouse=True)
def _busy_machine():
    others = [subprocess.Popen([sys.executable, "-c", BUSY]) for _ in range(4)]
    yield
    for each in others:
        each.kill()
        each.wait()


@each_lesson
def test_outputs_match_stored_outputs_under_load(lesson: Path) -> None:
    stored, ran = (nbformat.read(lesson, as_version=4) for _ in range(2))
    assert notebook.differences(stored, notebook.run(ran)) == []


@each_lesson
def test_solutions_pass_under_load(lesson: Path, tmp_path: Path) -> None:
    target = tmp_path / lesson.name
    solved = grading.solve(lesson, target)
    ran = notebook.run(nbformat.read(target, as_version=4), KVCOURSE_STRICT="1")
    outputs = [output for cell in ran.cells for output in cell.get("outputs", [])]
    assert [output.evalue for output in outputs if output.output_type == "error"] == []
    printed = notebook.join_outputs(outputs)
    assert [task for task in solved if f"✓ PASS  {task}" not in printed] == []
