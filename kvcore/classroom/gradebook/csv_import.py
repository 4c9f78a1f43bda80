"""Import a `grades.csv` that has no store beside it, such as one from an earlier release."""

import re
from itertools import count
from pathlib import Path

from kvcore.classroom.gradebook.results import GradingStage, LessonResult
from kvcore.classroom.gradebook.store import LockedStore
from kvcore.classroom.identity.students import (
    IMPORTED,
    NUMBER_COLUMN,
    Student,
    group_by,
    normalize_name,
)
from kvcore.classroom.messages import GradingError
from kvcore.classroom.problems import ProblemKind, parse_problem
from kvcore.classroom.sheets.roster_files import (
    EXERCISE_COLUMN,
    GENERATED_COLUMN,
    SET_SCORES_COLUMN,
    TABLE_HEADINGS,
)
from kvcore.classroom.sheets.spreadsheets import (
    drop_totals,
    fold_headings,
    is_reformatted_id,
    parse_number,
    quote_row,
    read_spreadsheet,
)

_NOT_SUBMITTED = {ProblemKind.ABSENT, ProblemKind.MISSING, ProblemKind.UNEDITED}


def import_grades(file: Path, store: LockedStore) -> list[str]:
    """Add the file's rows to an empty store, and return notes on what stays only in the file.

    Raises:
        GradingError: The file is not the grader's, or a spreadsheet has damaged it.
    """
    if not file.stat().st_size:
        return []
    table = read_spreadsheet(
        file,
        lambda header, _: set(fold_headings(header)) >= TABLE_HEADINGS,
        f"{file} exists, and lacks the headings student, total, possible and status. If it "
        "holds earlier grades, restore them. Otherwise, choose another --output.",
    )
    headings = fold_headings(table.header)
    exercises = list(dict.fromkeys(filter(EXERCISE_COLUMN.fullmatch, headings)))
    body = drop_totals(table.rows, headings.index("student"))
    rows = ([normalize_name(cell.strip()) for cell in row] for row in body)
    # In reverse, so that the grader's column wins against an added one with the same heading.
    records = [dict(zip(headings[::-1], row[::-1], strict=True)) for row in rows]
    records = [row for row in records if any(row[key] for key in ("student", *exercises))]
    _check_damage(file, records, exercises)

    notes = ["A regrade replaces these scores. To keep one that you chose, use --set-score."]
    if SET_SCORES_COLUMN in headings:
        notes.append(f"The column {SET_SCORES_COLUMN} stays only there, so set those again.")
    if added := [it for it in headings if it and not GENERATED_COLUMN.fullmatch(it)]:
        notes.append(f"Your columns stay only there: {', '.join(added)}. See --roster.")
    notes += [f"Skipped the totals: {quote_row(row)}" for row in table.rows[len(body) :]]
    taken: set[str] = set()
    for row in records:
        student = _choose_student(row, taken)
        if student.name != row["student"]:
            notes.append(f"{row['student']} had another row, which is now {student.name}.")
        scores = {key: parse_number(row[key]) or 0.0 for key in exercises if row[key]}
        if row["total"].replace(",", ".") != f"{round(sum(scores.values()), 3):g}":
            notes.append(f"The edited total of {student.label}, {row['total']}, stays only there.")
        store.save_student(student)
        for lesson, keys in group_by(scores, lambda key: key[:2]).items():
            result = _build_result(lesson, {key: scores[key] for key in keys}, row["status"])
            store.save_result(student, lesson, result)
    return notes


def _check_damage(file: Path, records: list[dict[str, str]], exercises: list[str]) -> None:
    damage = []
    for row in records:
        name, number = row["student"], row.get(NUMBER_COLUMN, "")
        if not name or is_reformatted_id(name) or not re.fullmatch(r"(#\d+)?", number):
            damage.append(f"the ID {f'{name} {number}'.strip()!r}")
        # A cell is empty if the student was graded without that exercise.
        filled = [key for key in exercises if row[key]]
        damage += [
            f"{name}: {key} is {row[key]!r}, but a score is from 0 to 1"
            for key in (filled if row["possible"] == str(len(filled)) else exercises)
            if (score := parse_number(row[key])) is None or not 0 <= score <= 1
        ]
    if damage:
        raise GradingError(
            f"A spreadsheet or an edit has damaged {file}, so nothing was changed. Correct these "
            "cells in a text editor, restore a backup, or choose another --output:",
            damage,
        )


def _choose_student(row: dict[str, str], taken: set[str]) -> Student:
    """Keep every row, although an ID could have several."""
    first = Student(row["student"], row.get(NUMBER_COLUMN, ""), IMPORTED)
    student, copies = first, count(2)
    while (student.number or student.label.casefold()) in taken:
        student = Student(f"copy {next(copies)} of {first.label}", "", IMPORTED)
    taken.add(student.number or student.label.casefold())
    return student


def _build_result(lesson: str, scores: dict[str, float], status: str) -> LessonResult:
    texts = (
        it for it in status.split("; ") if it not in ("ok", "") and not it.endswith("'s sheet")
    )
    problems = [it for it in map(parse_problem, texts) if it.lesson in ("", lesson)]
    has_work = any(scores.values()) or _NOT_SUBMITTED.isdisjoint(it.kind for it in problems)
    stage = GradingStage.GRADED if has_work else GradingStage.NO_WORK
    return LessonResult(stage, scores, problems, IMPORTED)
