"""The tracks on the start page agree with the lessons, and include their own prerequisites."""

import re

import pytest

from kvcore.lessons import COURSE, START_PAGE, find_lesson, number
from tests.lessons.test_instructor import minutes
from tests.lessons.test_navigation import list_links, read_prose
from tests.lessons.test_structure import ROOT, cells, exercise_ids, read

(TRACKS_CELL,) = [cell for cell in read(COURSE / START_PAGE).cells if cell.id == "tracks"]
TRACKS = dict(section.split("\n", 1) for section in TRACKS_CELL.source.split("\n### ")[1:])
ESSENTIALS = {
    lesson: (experiments, exercises, int(duration))
    for lesson, experiments, exercises, duration in re.findall(
        r"^\| \[(\d\d) .*\) \| (.+) \| (.+) \| (\d+) \|$", TRACKS["Essentials"], re.MULTILINE
    )
}
each_track = pytest.mark.parametrize("track", ["Essentials", "Practitioner", "University"])


def list_lessons(track):
    """Return a track's lessons in order, as (number, minutes) pairs."""
    essentials = [(lesson, duration) for lesson, (*_, duration) in ESSENTIALS.items()]
    if track == "Essentials":
        return essentials
    paths = [COURSE / link for link in list_links(TRACKS[track])]
    whole = [(number(path), minutes(path)) for path in paths]
    return essentials + whole if track == "Practitioner" else whole


def find_prerequisites(prose):
    """Return the lessons named in the first sentence that starts with "You need"."""
    sentence = re.search(r"^You need (.+?)(\. |\.$)", prose, re.MULTILINE)[1]
    return {
        f"{lesson:02}"
        for first, last in re.findall(r"\b(\d\d)\b(?: to (\d\d))?", sentence)
        for lesson in range(int(first), int(last or first) + 1)
    }


def test_finds_lists_and_ranges_of_prerequisites():
    prose = "You need lessons 02 (streams) and 04 to 06. Lesson 09 helps."
    assert find_prerequisites(prose) == {"02", "04", "05", "06"}


@each_track
def test_prerequisites_come_earlier_in_the_track(track):
    completed = set()
    for lesson, _ in list_lessons(track):
        assert find_prerequisites(read_prose(find_lesson(lesson))) <= completed, lesson
        completed.add(lesson)


@each_track
def test_start_page_readme_and_guide_state_the_duration(track):
    half_hours = round(sum(duration for _, duration in list_lessons(track)) / 30)
    hours = f"{half_hours / 2:g} hours"
    assert f"About {hours}" in TRACKS[track]
    for path in (ROOT / "README.md", COURSE / "INSTRUCTOR.md"):
        assert f"**{track}** ({hours})" in path.read_text()


@pytest.mark.parametrize("lesson", ESSENTIALS)
def test_lesson_has_its_essential_parts_and_names_them(lesson):
    experiments, exercises, duration = ESSENTIALS[lesson]
    path = find_lesson(lesson)
    prose = read_prose(path)
    required = re.findall(r"^## Experiment (\d+):(?!.*\(optional\))", prose, re.MULTILINE)
    assert set(experiments.split(", ")) <= set(required)
    assert {lesson + letter for letter in exercises.split(", ")} <= set(exercise_ids(path))
    summary = rf"\({duration} minutes\): experiments {experiments}; exercises? {exercises}\."
    assert re.search(summary, read(path).cells[0].source)


@pytest.mark.parametrize("lesson", ESSENTIALS)
def test_lesson_marks_exactly_the_parts_that_the_essentials_skip(lesson):
    experiments, exercises, _ = ESSENTIALS[lesson]
    parts = re.findall(
        r"^(?:## Experiment |### \(|### \d\d)(\w+)(.*\n\n.*)",
        read_prose(find_lesson(lesson)),
        re.MULTILINE,
    )
    marks = ("(optional)\n", "*Not in the essentials track.*")
    unmarked = [name for name, start in parts if not any(mark in start for mark in marks)]
    assert ", ".join(unmarked) == f"{experiments}, {exercises}"


@pytest.mark.parametrize("lesson", ESSENTIALS)
def test_each_section_starts_its_own_cell(lesson):
    """Otherwise, skipping a section also skips the conclusion of the previous one."""
    markdown = cells(find_lesson(lesson), "markdown")
    assert [cell.id for cell in markdown if "\n## " in cell.source] == []
