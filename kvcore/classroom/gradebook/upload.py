"""Build the sheet that a platform imports: one mark per student, for one assignment."""

import re
from collections.abc import Iterable

from kvcore.classroom.gradebook.results import (
    ClassResults,
    GradingStage,
    LessonResult,
    list_exercises,
)
from kvcore.classroom.gradebook.tables import collect_points, format_statuses
from kvcore.classroom.identity.rosters import ClassList, Roster
from kvcore.classroom.identity.students import CANVAS, MOODLE, Student
from kvcore.classroom.messages import GradingError
from kvcore.classroom.sheets.spreadsheets import TableRow, parse_number
from kvcore.classroom.submissions import list_lesson_exercises
from kvcore.structs import FrozenStruct

_EXCUSED = "EX"
_REFUSAL = "No sheet to upload was written."
_POINTS = re.compile(rf"(?i)[-\d.,\s]*|{_EXCUSED}|N/A")
_NEEDS_POINTS = (
    'The assignment\'s "Display Grade as" must be Points. As Complete/Incomplete, Canvas turns any '
    "mark above 0 into full marks."
)


class UploadSheet(FrozenStruct):
    """The headings and marks, with a summary and with notes on what to check."""

    rows: list[TableRow]
    summary: str
    notes: list[str]

    @property
    def has_marks(self) -> bool:
        """Whether there is a row below the headings."""
        return len(self.rows) > 1


def build_upload(
    results: ClassResults,
    class_list: ClassList,
    lessons: list[str],
    skipped: Iterable[Student],
    only_student: Student | None,
) -> UploadSheet:
    """Return the platform's sheet with the total of an assignment's `lessons`.

    Args:
        skipped: The students of this run whose number has another name in the sheet.
        only_student: The student to whom the sheet is limited, if any.

    Raises:
        GradingError: The platform would record wrong marks.
    """
    roster, exercises = class_list.sheet, list_exercises(results, lessons)
    assert roster
    _check_exercises(results, lessons)
    _check_grade_type(roster)
    counted = {student: own for student, own in results.items() if own.keys() & lessons}
    misnamed = {it.number for it in (*skipped, *class_list.find_misnamed(counted))}

    marks, absent, left_out = {}, [], {}
    for student in dict.fromkeys([*class_list.sheet_rows, *counted]):
        if only_student and student.key != only_student.key:
            continue
        if not (row := class_list.sheet_rows.get(student)):
            left_out[student] = f"not in {roster.source}'s sheet"
        elif row.cells[-1].upper() == _EXCUSED:
            left_out[student] = "excused"
        elif student.number in misnamed:
            left_out[student] = "the submission and the roster have different names"
        elif student not in counted:
            absent.append(student.label)
        elif reason := _explain_omission(counted[student], lessons):
            left_out[student] = reason
        else:
            marks[student] = _compute_mark(counted[student], exercises, roster.maximum)

    rows = [
        [*class_list.sheet_rows[student].cells[:-1], _format_mark(mark, roster)]
        for student, mark in marks.items()
    ]
    summary = (
        f"Students: {len(marks)}. Lessons: {', '.join(lessons)}. "
        f"Points: {len(exercises)}, scaled to {roster.maximum:g}."
    )
    statuses = format_statuses(results, class_list, lessons)
    notes = _describe_marks(marks, roster, class_list, statuses)
    notes += [f"It leaves out those without results: {', '.join(absent)}."] if absent else []
    notes += sorted(f"It leaves out {it.label}: {reason}." for it, reason in left_out.items())
    return UploadSheet([roster.columns, *rows], summary, [*notes, _describe_import(roster)])


def _compute_mark(own: dict[str, LessonResult], exercises: list[str], maximum: float) -> float:
    points = collect_points(own, exercises).values()
    return min(round(sum(points) / len(points) * maximum, 2), maximum)


def _format_mark(mark: float, roster: Roster) -> str:
    return f"{mark:.15g}".replace(".", roster.decimal_mark)


def _describe_marks(
    marks: dict[Student, float], roster: Roster, class_list: ClassList, statuses: dict[Student, str]
) -> list[str]:
    """Return notes on the marks that need a look."""
    changed, zeros = [], []
    for student, mark in marks.items():
        if parse_number(old := class_list.sheet_rows[student].cells[-1]) != mark:
            changed += [f"{student.label} ({old} -> {_format_mark(mark, roster)})"] if old else []
            zeros += [student.label] if mark == 0 and roster.source == MOODLE else []
    lists = {
        "It changes these marks": changed,
        "Moodle 5.3 ignores a mark of 0, so you may have to enter it by hand for": zeros,
        "First review the status of": [it.label for it in marks if statuses[it] != "ok"],
    }
    return [f"{text}: {', '.join(labels)}." for text, labels in lists.items() if labels]


def _check_exercises(results: ClassResults, lessons: list[str]) -> None:
    """Stop unless all marks would be shares of the same exercises."""
    if ungraded := ", ".join(it for it in lessons if not list_exercises(results, [it])):
        raise GradingError(f"{_REFUSAL} Nobody has been graded in lesson {ungraded}.")
    cases = []
    for lesson in lessons:
        graded = {
            student.label: sorted(own[lesson].scores)
            for student, own in results.items()
            if lesson in own and own[lesson].stage is GradingStage.GRADED
        }
        if len(set(map(tuple, graded.values()))) > 1:
            current = list_lesson_exercises(lesson)
            outdated = ", ".join(label for label, keys in graded.items() if keys != current)
            cases.append(f"{lesson}, which now has {', '.join(current) or 'none'}: {outdated}")
    if cases:
        raise GradingError(
            f"{_REFUSAL} The exercises have changed, and these students were graded on earlier "
            "ones. Regrade them, with --student if their result stays. For one who has left, pass "
            "--forget and that --lesson.",
            cases,
        )


def _check_grade_type(roster: Roster) -> None:
    # Only a GPA scale shows here. Canvas exports the other types, such as letters, as numbers.
    grades = {row.cells[-1] for row in roster.rows if not _POINTS.fullmatch(row.cells[-1])}
    if grades and roster.source == CANVAS:
        raise GradingError(
            f"{_REFUSAL} {_NEEDS_POINTS} The export has these grades:", sorted(grades)
        )


def _explain_omission(own: dict[str, LessonResult], lessons: list[str]) -> str:
    """Return why a student gets no mark, or "" if they get one."""
    known = {lesson: own[lesson] for lesson in lessons if lesson in own}
    for lesson, result in known.items():
        if result.latest.obstacle and not result.set_scores.keys() >= result.scores.keys():
            return (
                f"the latest work has no result ({lesson}: {result.latest.obstacle}). Grade it, or "
                "other work with --student, or set each score of that lesson"
            )
    if not any(result.stage is GradingStage.GRADED for result in known.values()):
        return (
            ""
            if any(it.counted_set_scores for it in known.values())
            else "no work in these lessons"
        )
    unread = ", ".join(lesson for lesson in lessons if lesson not in own)
    advice = "Grade one of their submissions in that lesson, or set its scores"
    return unread and f"they were never graded in lesson {unread}. {advice}"


def _describe_import(roster: Roster) -> str:
    if roster.source == CANVAS:
        return f'It is for "{roster.columns[-1]}". {_NEEDS_POINTS}'
    return (
        f"It overwrites marks that were changed on Moodle before {roster.rows[0].cells[1]}, when "
        "the worksheet was saved, and skips those changed since. Unless you have just downloaded "
        "that worksheet, download it again."
    )
