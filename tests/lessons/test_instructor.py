"""`course/INSTRUCTOR.md` agrees with the lessons."""

import re

import nbformat
import pytest

from kvcore.lessons import COURSE, number
from tests.lessons.test_reruns import problems
from tests.lessons.test_structure import LESSONS, NOTEBOOKS, cells
from tests.support import grading
from tests.support.notebook import run

GUIDE = (COURSE / "INSTRUCTOR.md").read_text(encoding="utf-8")
DEMONSTRATION = "demonstration"
DEMONSTRATION_MINUTES = 5


def rows(heading):
    """Parse the table under a heading into rows of cells, header first."""
    section = GUIDE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    lines = [line for line in section.splitlines() if line.startswith("|")]
    found = [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]
    return [found[0], *found[2:]]


def minutes(path):
    title = cells(path, "markdown")[0].source
    return int(re.search(r"^Time: (\d+) minutes", title, re.MULTILINE)[1])


def test_schedule_durations_match_lessons():
    _, *lessons, _ = rows("Schedules")
    assert {row[0][:2]: int(row[1]) for row in lessons} == {p.name[:2]: minutes(p) for p in LESSONS}


def test_schedule_totals():
    titles, *lessons, together = rows("Schedules")
    for column in range(2, len(titles)):
        sums = {}
        for row in lessons:
            if row[column]:
                part = row[column].replace(DEMONSTRATION, "").strip(" ,") or "whole"
                is_whole = DEMONSTRATION not in row[column]
                taken = int(row[1]) if is_whole else DEMONSTRATION_MINUTES
                sums[part] = sums.get(part, 0) + taken
        assert together[column] == ", ".join(map(str, sums.values())), titles[column]
    assert int(together[1]) == sum(map(minutes, LESSONS))


@pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda p: p.stem)
def test_each_exercise_has_a_row_with_a_mistake_and_a_question(path):
    found = {row[0]: row[1:] for row in rows("Exercises") if row[0][:2] == number(path)}
    ids = [task.id for task in grading.exercises(number(path))]
    assert list(found) == ids, "course/INSTRUCTOR.md has a row for each exercise, in their order"
    for name, (mistake, question) in found.items():
        assert mistake, name
        assert question, name


def demonstration(path, wanted):
    """Return the lesson with only its setup cells and the selected experiments."""
    notebook = nbformat.read(path, as_version=4)
    kept, heading = [], ""
    for cell in notebook.cells:
        for found in re.finditer(r"^## (?:Experiment (\d+)|Exercises)", cell.source, re.MULTILINE):
            heading = found[1] or "exercises"
        if not heading or heading in wanted:
            kept.append(cell)
    notebook.cells = kept
    return notebook


@pytest.mark.slow
@pytest.mark.parametrize("path", LESSONS, ids=lambda p: p.stem)
def test_demonstration_is_self_contained(path):
    (row,) = [row for row in rows("Demonstrations") if row[0] == path.name[:2]]
    wanted = re.findall(r"\d+", row[1])
    notebook = run(demonstration(path, wanted))
    assert problems(notebook) == []
    printed = [cell for cell in notebook.cells if cell.get("outputs")]
    assert len(printed) >= len(wanted)
