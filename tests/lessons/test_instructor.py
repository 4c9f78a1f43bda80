"""`course/INSTRUCTOR.md` agrees with the lessons."""

import re

import nbformat
import pytest

from kvcore.lessons import COURSE, PARTS, START_PAGE, find_lesson, number
from tests.support import grading
from tests.support.lesson_files import LESSONS, NOTEBOOKS, cells
from tests.support.sections import split_sections

GUIDE = (COURSE / "INSTRUCTOR.md").read_text(encoding="utf-8")
*BUILDS, COMPLETE_RAFT = sorted(COURSE.glob("build_*.ipynb"))
SCHEDULED = [*LESSONS, *BUILDS, find_lesson("x3"), COMPLETE_RAFT]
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
    assert [int(row[1]) for row in lessons] == [minutes(path) for path in SCHEDULED]


def test_guide_readme_and_start_page_name_the_same_parts():
    for path in (COURSE / "INSTRUCTOR.md", COURSE.parent / "README.md", COURSE / START_PAGE):
        found = re.findall(r"(?:\*\*|### )(Part [IV]+: [^*\\]+|Extras)", path.read_text("utf-8"))
        assert found == list(PARTS.values()), path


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
        order = sorted(sums, key=lambda part: [int(each) for each in re.findall(r"\d+", part)])
        assert together[column] == ", ".join(str(sums[part]) for part in order), titles[column]
    assert int(together[1]) == sum(map(minutes, SCHEDULED))


@pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda p: p.stem)
def test_each_exercise_has_a_row_with_a_mistake_and_a_question(path):
    found = {row[0]: row[1:] for row in rows("Exercises") if row[0][:2] == number(path)}
    ids = [task.id for task in grading.exercises(number(path))]
    assert list(found) == ids, "course/INSTRUCTOR.md has a row for each exercise, in their order"
    for name, (mistake, question) in found.items():
        assert mistake, name
        assert question, name


@pytest.mark.parametrize("path", LESSONS, ids=lambda p: p.stem)
def test_demonstration_names_sections_of_its_lesson(path):
    """`test_sections.py` shows that each of them runs after the setup."""
    (row,) = [row for row in rows("Demonstrations") if row[0] == path.name[:2]]
    wanted = {f"Experiment {each}" for each in re.findall(r"\d+", row[1])}
    sections = split_sections(nbformat.read(path, as_version=4))
    assert wanted
    assert wanted <= {title.partition(":")[0] for title in sections}
