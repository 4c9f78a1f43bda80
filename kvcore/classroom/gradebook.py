"""Grade a class, and keep one CSV row per student."""

import csv
import io
import re
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from kvcore.classroom.feedback import render_feedback
from kvcore.classroom.runners import GradingJob, GradingReport
from kvcore.classroom.submissions import (
    Submission,
    SubmittedFile,
    SubmittedLesson,
    list_lesson_exercises,
    parse_cells,
)
from kvcore.lessons import number, write_atomically
from kvcore.structs import FrozenStruct

_MAX_NAMED_FILES = 3


class GradingOptions(FrozenStruct):
    """The options of `kvcore grade`. `time_limit` is in seconds per notebook."""

    lessons: list[Path]
    extra_seeds: list[int]
    time_limit: int
    shared_builds: bool
    feedback: Path | None
    run: Callable[[GradingJob], GradingReport]


class GradebookError(Exception):
    """The output exists, and new rows cannot be merged into it."""


class Gradebook:
    """A CSV file, or standard output if `file` is None.

    New rows replace a student's earlier ones. Other rows and added columns are kept, and the file
    is backed up before the first change.

    Raises:
        GradebookError: The file is not a gradebook for these lessons.
    """

    def __init__(self, file: Path | None, lessons: list[Path]) -> None:
        self.exercise_ids = [key for lesson in lessons for key in list_lesson_exercises(lesson)]
        self._columns = ["student", *self.exercise_ids, "total", "possible", "status"]
        self._file = file
        self._rows: dict[str, list[dict[str, str]]] = {}  # by ID in lowercase
        self._graded: set[str] = set()
        self._needs_backup = bool(file and file.exists())
        if file and self._needs_backup:
            self._load(file)

    def _load(self, file: Path) -> None:
        advice = "Pass the same --lesson options as before, or another --output."
        try:
            with file.open(encoding="utf-8-sig", newline="") as text:
                reader = csv.DictReader(text, restval="")
                columns, rows = list(reader.fieldnames or self._columns), list(reader)
        except (UnicodeError, csv.Error) as error:
            raise GradebookError(f"{file} is not a CSV file in UTF-8: {error}") from error
        required = {name for name in columns if re.fullmatch(r"[\dbx]\d[a-z]", name)}
        if required != set(self.exercise_ids) or not set(columns).issuperset(self._columns):
            raise GradebookError(f"{file} has other columns. {advice}")
        if any(None in row for row in rows) or len(set(columns)) < len(columns):
            raise GradebookError(f"Give each column of {file} its own heading.")
        self._columns = columns
        for row in rows:
            self._rows.setdefault(row["student"].casefold(), []).append(row)

    def add(self, student: str, scores: dict[str, float], status: str) -> dict[str, str]:
        """Write a student's row, and return it. Raises OSError if the file is not writable."""
        points = {key: round(scores.get(key, 0), 3) for key in self.exercise_ids}
        points |= {"total": sum(points.values()), "possible": len(points)}
        row = {name: f"{value:g}" for name, value in points.items()}
        row |= {"student": student, "status": status}
        rows = self._rows.setdefault(student.casefold(), [])
        if self._file is None:
            print(self._format([row], has_header=not self._graded), end="", flush=True)
        else:
            if student.casefold() not in self._graded:
                row = (rows[0] if len(rows) == 1 else {}) | row
                rows.clear()
            rows.append(row)
            text = self._format(row for rows in self._rows.values() for row in rows)
            if backup := write_atomically(self._file, text.encode(), back_up=self._needs_backup):
                self._needs_backup = False
                print(f"The previous grades are in {backup}", file=sys.stderr)
        self._graded.add(student.casefold())
        return row

    def _format(self, rows: Iterable[dict[str, str]], *, has_header: bool = True) -> str:
        text = io.StringIO()
        writer = csv.DictWriter(text, self._columns, lineterminator="\n")
        if has_header:
            writer.writeheader()
        writer.writerows(rows)
        return text.getvalue()


def write_grades(
    roster: Sequence[tuple[str, list[SubmittedFile]]], options: GradingOptions, book: Gradebook
) -> None:
    """Grade each student's name and files, and write the row as soon as it is complete.

    Raises:
        OSError: The output or the feedback folder is not writable, or Docker has failed.
    """
    id_counts = Counter(_clean_id(name).casefold() for name, _ in roster)
    for name, files in roster:
        student, submission = _clean_id(name), Submission(files)
        scores: dict[str, float] = {}
        problems = ["too large"] if submission.is_too_large else []
        if submission.unreadable:
            problems.append(f"unreadable ({_join_names(submission.unreadable)})")
        for lesson in options.lessons:
            submitted = submission.select(lesson)
            report = _grade_lesson(name, lesson, submitted, options)
            scores |= {key: report.scores.get(key, 0) for key in list_lesson_exercises(lesson)}
            problems += [f"{number(lesson)}: {problem}" for problem in sorted(report.problems)]
            if options.feedback:
                target = options.feedback / student / lesson.name
                target.parent.mkdir(parents=True, exist_ok=True)
                write_atomically(target, render_feedback(lesson, submitted, report), back_up=True)
        if id_counts[student.casefold()] > 1:
            problems.append(f"duplicate ID ({str(files[0].path).partition('/')[0]})")
        row = book.add(student, scores, "; ".join(map(_clean_text, problems)) or "ok")
        print(f"{student}: {row['total']} of {row['possible']} ({row['status']})", file=sys.stderr)


def _grade_lesson(
    student: str, lesson: Path, submitted: SubmittedLesson, options: GradingOptions
) -> GradingReport:
    if submitted.cells is None:
        report = GradingReport(problems={"missing"})
    elif submitted.cells == parse_cells(lesson.read_bytes()):
        report = GradingReport(problems={"unedited"})
    else:
        student = "" if options.shared_builds else student
        report = options.run(
            GradingJob(number(lesson), submitted, student, options.extra_seeds, options.time_limit)
        )
    if submitted.unused:
        report.problems.add(f"unused ({_join_names(submitted.unused)})")
    return report


def _join_names(names: list[str]) -> str:
    rest = len(names) - _MAX_NAMED_FILES
    return ", ".join(names[:_MAX_NAMED_FILES]) + (f" and {rest} more" if rest > 0 else "")


def _clean_text(text: str) -> str:
    """Remove what could start a formula or another cell, whichever separator a spreadsheet uses."""
    return re.sub(r"[^\w .,:/()'-]|(?<=[ ,])-", "_", text[:200])


def _clean_id(name: str) -> str:
    """Return an ID that is harmless in a spreadsheet and as the name of a folder."""
    return re.sub(r'^\W|[\x00-\x1f=;"/\\:*?<>|]|[. ]$', "_", name[:60]) or "_"
