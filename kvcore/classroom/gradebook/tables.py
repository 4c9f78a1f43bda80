"""Turn the stored results into the table of grades, and into a sheet for a platform."""

import re
from collections import Counter
from collections.abc import Iterable
from typing import TypeAlias

from kvcore.classroom.gradebook.results import GradingStage, LessonResult
from kvcore.classroom.identity.rosters import Roster, assign_rows
from kvcore.classroom.identity.students import (
    IMPORTED,
    NAMES,
    NUMBER_COLUMN,
    GradingError,
    Student,
    clean_id,
)
from kvcore.classroom.sheets.spreadsheets import TableRow, parse_number

ClassResults: TypeAlias = dict[Student, dict[str, LessonResult]]  # and then by lesson number

_INCOMPLETE = {GradingStage.PENDING, GradingStage.FAILED}
_MAX_STATUS_CHARACTERS = 30_000  # a spreadsheet and the csv module both limit a cell's length


def list_exercises(results: ClassResults, lessons: Iterable[str]) -> list[str]:
    """Return the exercises of `lessons`, and of every other lesson in which someone has work."""
    wanted = set(lessons)
    return sorted(
        {
            key
            for own in results.values()
            for lesson, result in own.items()
            if lesson in wanted or result.stage >= GradingStage.FAILED or result.checks == IMPORTED
            for key in result.scores
        }
    )


def build_table(
    results: ClassResults, exercises: list[str], rosters: list[Roster]
) -> list[TableRow]:
    """Return the headings, and a row for each student who has results or is in a roster."""
    students = set(results)
    own_columns: list[str] = []
    own_cells: dict[Student, list[str]] = {}
    for roster in rosters:
        listed = {row.student: row.cells for row in assign_rows(roster, list(students))}
        students.update(listed)
        if roster.source == NAMES:
            own_columns, own_cells = roster.columns, listed
    has_numbers = any(student.number for student in students)
    lessons = list(dict.fromkeys(key[:2] for key in exercises))
    statuses = _format_statuses(results, lessons)

    numbers = [NUMBER_COLUMN] * has_numbers
    table: list[TableRow] = [
        ["student", *exercises, "total", "possible", "status", *numbers, *own_columns]
    ]
    for student in sorted(students, key=lambda it: (it.name.casefold(), it.key)):
        points = _list_points(results.get(student, {}), exercises)
        status = statuses.get(student, "absent")
        cells = own_cells.get(student, [""] * len(own_columns))
        row: list[str | float] = [
            clean_id(student.name),
            *points,
            round(sum(points), 3),
            len(points),
        ]
        row += [status, student.number] if has_numbers else [status]
        row += [cell if (value := parse_number(cell)) is None else value for cell in cells]
        table.append(row)
    return table


def _format_statuses(results: ClassResults, lessons: list[str]) -> dict[Student, str]:
    ids = {
        student: {
            it.build_id.casefold() for key, it in own.items() if it.build_id and key in lessons
        }
        for student, own in results.items()
    }
    holders = Counter(build_id for own in ids.values() for build_id in own)
    return {
        student: format_status(
            own, lessons, [f"13: shared ID ({it})" for it in ids[student] if holders[it] > 1]
        )
        for student, own in results.items()
    }


def _list_points(own: dict[str, LessonResult], exercises: list[str]) -> list[float]:
    return [own[key[:2]].scores.get(key, 0) if key[:2] in own else 0 for key in exercises]


def format_status(
    own: dict[str, LessonResult], lessons: list[str], more: Iterable[str] = ()
) -> str:
    """Return a student's problems in these lessons, or "ok"."""
    problems = [
        problem
        for lesson in lessons
        for problem in (own[lesson].problems if lesson in own else [f"{lesson}: missing"])
    ]
    cleaned = map(_clean_text, dict.fromkeys([*problems, *more]))
    return "; ".join(cleaned)[:_MAX_STATUS_CHARACTERS] or "ok"


def _clean_text(text: str) -> str:
    """Remove what could start a formula or another cell, whichever separator a spreadsheet uses."""
    return re.sub(r"[^\w .,:/()'-]|(?<![^ ,])-", "_", text[:200])


def build_upload(
    results: ClassResults, exercises: list[str], roster: Roster
) -> tuple[list[TableRow], list[str]]:
    """Return a platform's sheet with the marks for `exercises`, and notes on what to check.

    Raises:
        GradingError: A result's number is not that of the roster's student, as with a group.
    """
    lessons = list(dict.fromkeys(key[:2] for key in exercises))
    statuses = _format_statuses(results, lessons)
    by_number = {student.number: student for student in results}
    sheet: list[TableRow] = [roster.columns]
    changed, flagged, excused, unmarked, others = [], [], [], [], []
    for row in roster.rows:
        student = by_number.get(row.student.number, row.student)
        own, (*cells, old) = results.get(student, {}), row.cells
        stages = {result.stage for lesson, result in own.items() if lesson in lessons}
        if old.upper() == "EX":
            excused.append(student.label)
        elif GradingStage.GRADED not in stages or stages & _INCOMPLETE:
            unmarked += [student.label] if stages else []
        elif not roster.agrees_on_name(row, student):
            others.append(f"{student.label}: the roster has {row.student.label}")
        else:
            share = sum(_list_points(own, exercises)) / len(exercises)
            mark = min(round(share * roster.maximum, 2), roster.maximum)
            sheet.append([*cells, f"{mark:.15g}".replace(".", roster.decimal_mark)])
            flagged += [student.label] if statuses[student] != "ok" else []
            if old and parse_number(old) != mark:
                changed.append(f"{student.label} ({old} -> {mark:g})")
    if others:
        raise GradingError("No sheet to upload was written. Are these groups?", others)
    notes = {
        "It changes these marks": changed,
        "First review the status of": flagged,
        "It leaves out the excused": excused,
        "It leaves out those whose work was not graded": unmarked,
    }
    return sheet, [f"{text}: {', '.join(labels)}." for text, labels in notes.items() if labels]
