"""Write students' notebooks to the folder `class`, and grade them."""

import csv
import re
from pathlib import Path

import nbformat

from kvcore.classroom.running.jobs import GradingJob
from kvcore.classroom.running.runners import open_runner
from kvcore.classroom.submissions import SubmittedCell, SubmittedLesson, parse_cells
from kvcore.cli.app import app
from kvcore.lab.checks.answers import right_answers
from kvcore.lessons import number
from tests.support.grading import solve
from tests.support.lesson_files import require_lesson

LESSON = require_lesson("b1")


def remove_docstrings(source):
    """A solution's docstring would get the submission flagged."""
    return re.sub(r'(?s)(:\n +)""".*?"""', r'\1"own"', source)


def read_solution(exercise_id):
    return remove_docstrings(right_answers(exercise_id)[0].source)


def read_code(notebook):
    return [cell.source for cell in parse_cells(notebook.read_bytes()) if cell.is_code]


def read_solved_cells(lesson):
    solve(lesson, Path("solved.ipynb"))
    return list(map(remove_docstrings, read_code(Path("solved.ipynb"))))


def create_job(*sources, lesson=LESSON, modules=None, time_limit=600):
    cells = [SubmittedCell(is_code=True, source=source) for source in sources]
    submitted = SubmittedLesson(cells, modules or {}, [], [])
    return GradingJob(number(lesson), submitted, "ada", [], time_limit)


def run_job(*sources, **options):
    with open_runner(None, trust_students=True) as run:
        return run(create_job(*sources, **options))


def submit(student, sources, lesson=LESSON):
    path = Path("class", student, lesson.name)
    path.parent.mkdir(parents=True)
    cells = [nbformat.v4.new_code_cell(it) if isinstance(it, str) else it for it in sources]
    nbformat.write(nbformat.v4.new_notebook(cells=cells), path)
    return path


def grade_class(*options, lesson=LESSON):
    assert app(["grade", "class", f"--lesson={number(lesson)}", "--trust-students", *options]) == 0
    with open("grades.csv", encoding="utf-8") as file:
        return {row["student"]: row for row in csv.DictReader(file)}
