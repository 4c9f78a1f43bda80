"""Turn the stored results into the table of grades."""

import re
from collections import Counter
from collections.abc import Iterable

from kvcore.classroom.gradebook.results import (
    ClassResults,
    GradingStage,
    LessonResult,
    list_exercises,
)
from kvcore.classroom.identity.rosters import ClassList, RosterRow
from kvcore.classroom.identity.students import IMPORTED, NUMBER_COLUMN, Student, clean_id
from kvcore.classroom.problems import Problem, ProblemKind
from kvcore.classroom.sheets.roster_files import SET_SCORES_COLUMN
from kvcore.classroom.sheets.spreadsheets import Numeral, TableRow, is_numeral

_MAX_STATUS_CHARACTERS = 30_000  # a spreadsheet and the csv module both limit a cell's length


def build_table(
    results: ClassResults, class_list: ClassList, lessons: Iterable[str]
) -> list[TableRow]:
    """Return the headings, and a row for each student who has results or is in a roster.

    The table has these `lessons`, and every other one in which someone has work.
    """
    shown = {
        lesson
        for own in results.values()
        for lesson, it in own.items()
        if it.stage >= GradingStage.FAILED or it.checks == IMPORTED or it.set_scores
    }
    exercises = list_exercises(results, shown.union(lessons))
    statuses = format_statuses(results, class_list, sorted({key[:2] for key in exercises}))
    own_columns = class_list.own_list.columns if class_list.own_list else []
    students = {*results, *class_list.sheet_rows, *class_list.own_rows}
    optional = {
        SET_SCORES_COLUMN: {it: _describe_set_scores(own) for it, own in results.items()},
        NUMBER_COLUMN: {student: student.number for student in students},
    }
    optional = {heading: cells for heading, cells in optional.items() if any(cells.values())}

    table: list[TableRow] = [
        ["student", *exercises, "total", "possible", "status", *optional, *own_columns]
    ]
    for student in sorted(students, key=lambda it: (it.name.casefold(), it.key)):
        points = collect_points(results.get(student, {}), exercises)
        row: list[str | float] = [clean_id(student.name), *(points.get(it, "") for it in exercises)]
        row += [round(sum(points.values()), 3), len(points)]
        row += [statuses.get(student, ProblemKind.ABSENT.value)]
        row += [cells.get(student, "") for cells in optional.values()]
        listed = class_list.own_rows.get(student)
        table.append([*row, *(_list_own_cells(listed) if listed else [""] * len(own_columns))])
    return table


def _list_own_cells(row: RosterRow) -> list[str]:
    return [
        Numeral(cell) if is_numeral(cell) and index not in row.texts else cell
        for index, cell in enumerate(row.cells)
    ]


def _describe_set_scores(own: dict[str, LessonResult]) -> str:
    return "; ".join(
        f"{key}: {it.score:g} instead of {result.scores[key]:g} ({it.reason})"
        for result in own.values()
        for key, it in sorted(result.counted_set_scores.items())
    )


def collect_points(own: dict[str, LessonResult], exercises: list[str]) -> dict[str, float]:
    """Return a student's score in each exercise, except those that their result doesn't have."""
    points = {key: score for result in own.values() for key, score in result.points.items()}
    return {key: points.get(key, 0) for key in exercises if key in points or key[:2] not in own}


def format_statuses(
    results: ClassResults, class_list: ClassList, lessons: list[str]
) -> dict[Student, str]:
    """Return each student's status, with the problems that only the whole class reveals."""
    ids = {
        student: {
            it.build_id.casefold() for key, it in own.items() if it.build_id and key in lessons
        }
        for student, own in results.items()
    }
    holders = Counter(build_id for own in ids.values() for build_id in own)
    statuses = {}
    for student, own in results.items():
        shared = [f"13: shared ID ({it})" for it in ids[student] if holders[it] > 1]
        statuses[student] = format_status(own, lessons, shared + class_list.list_remarks(student))
    return statuses


def format_status(
    own: dict[str, LessonResult], lessons: list[str], more: Iterable[str] = ()
) -> str:
    """Return a student's problems in these lessons, or "ok"."""
    problems = [
        str(problem)
        for lesson in lessons
        for problem in (
            own[lesson].list_problems(lesson)
            if lesson in own
            else [Problem(ProblemKind.MISSING, lesson)]
        )
    ]
    cleaned = map(_clean_text, dict.fromkeys([*problems, *more]))
    return "; ".join(cleaned)[:_MAX_STATUS_CHARACTERS] or "ok"


def _clean_text(text: str) -> str:
    """Remove what could start a formula or another cell, whichever separator a spreadsheet uses."""
    return re.sub(r"[^\w .,:/()'-]|(?<![^ ,])-", "_", text[:200])
