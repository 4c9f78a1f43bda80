"""`kvcore handout` and `kvcore grade`: the commands for instructors."""

import sys
from contextlib import AbstractContextManager, nullcontext
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, NoReturn, TextIO

import typer

from kvcore.classroom.handout import build_handout
from kvcore.lessons import UnknownLessonError, find_lesson, lessons

_Lessons = Annotated[
    list[str] | None,
    typer.Option("--lesson", help="A lesson to grade, such as 03 or b1. Repeatable; default: all."),
]
_Seeds = Annotated[
    list[int] | None,
    typer.Option("--seed", min=0, help="A seed to run after each check's own. Repeatable."),
]
_Output = Annotated[str, typer.Option(metavar="FILE", help="The CSV file; - for standard output.")]
_Student = Annotated[
    str | None, typer.Option(metavar="ID", help="Grade SUBMISSIONS as this one student's work.")
]
_Feedback = Annotated[
    Path | None, typer.Option(metavar="DIR", help="Save the notebooks with their verdicts here.")
]
_SharedBuilds = Annotated[
    bool, typer.Option("--shared-builds", help="Students solved lesson 13 without a student ID.")
]


def write_handout(
    folder: Annotated[Path, typer.Argument(metavar="DIR", help="A new or empty folder.")],
    lesson_numbers: _Lessons = None,
) -> None:
    """Write the lessons without outputs, and a GitHub Classroom workflow that grades them."""
    try:
        build_handout(folder, _select_lessons(lesson_numbers))
    except OSError as error:
        _fail("handout", str(error))
    typer.echo(f"The handout is in {folder.resolve()}")


def grade_class(
    submissions: Annotated[
        Path, typer.Argument(exists=True, help="Contains a folder ID/ or an ID.zip per student.")
    ],
    *,
    lesson_numbers: _Lessons = None,
    seeds: _Seeds = None,
    time_limit: Annotated[int, typer.Option(min=5, help="Seconds per notebook.")] = 600,
    output: _Output = "grades.csv",
    feedback: _Feedback = None,
    student: _Student = None,
    shared_builds: _SharedBuilds = False,
) -> None:
    """Grade submitted notebooks, and write a CSV with one column per exercise.

    This runs the students' code with your permissions, so use a container. Each exercise is worth
    one point. A bad submission is reported in the status column, and grading continues.
    """
    selected = _select_lessons(lesson_numbers)
    if not all(map(find_spec, ("nbgrader", "anywidget", "pandas"))):
        _fail("grade", "Install the extras first: pip install '.[course,grading]' in a checkout.")
    from kvcore.classroom.gradebook import GradingOptions, write_grades
    from kvcore.classroom.submissions import list_submissions

    if feedback and feedback.resolve().is_relative_to(submissions.resolve()):
        _fail("grade", "Choose a --feedback folder outside the submissions.")
    options = GradingOptions(selected, seeds or [], time_limit, shared_builds, feedback)
    try:
        if not student and (submissions.is_file() or any(submissions.glob("*.ipynb"))):
            _fail("grade", "Put each student's notebooks in a subfolder, or pass --student ID.")
        roster = [(student, submissions)] if student else list_submissions(submissions)
        if not roster:
            _fail("grade", f"{submissions} has no folders or ZIP archives.")
        with _open_output(output) as file:
            write_grades(roster, options, file, sys.stderr)
    except OSError as error:
        _fail("grade", str(error))


def _open_output(name: str) -> AbstractContextManager[TextIO]:
    if name == "-":
        return nullcontext(sys.stdout)
    return Path(name).open("w", encoding="utf-8", errors="replace")


def _select_lessons(lesson_numbers: list[str] | None) -> list[Path]:
    try:
        return sorted({find_lesson(number) for number in lesson_numbers or ()}) or lessons()
    except UnknownLessonError as error:
        raise typer.BadParameter(str(error), param_hint="--lesson") from None


def _fail(command: str, message: str) -> NoReturn:
    typer.echo(f"kvcore {command}: {message}", err=True)
    raise typer.Exit(1)
