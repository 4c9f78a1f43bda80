"""Grade a class and write one CSV row per student."""

import csv
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import TextIO

import nbformat

from kvcore.classroom.autograde import NotebookGrading, list_lesson_exercises
from kvcore.classroom.submissions import SubmissionError, read_lesson
from kvcore.lab.checks.feedback import clip
from kvcore.lessons import number
from kvcore.structs import FrozenStruct


class GradingOptions(FrozenStruct):
    """The options of `kvcore grade`. `time_limit` is in seconds per notebook."""

    lessons: list[Path]
    extra_seeds: list[int]
    time_limit: int
    shared_builds: bool
    feedback: Path | None


def write_grades(
    submissions: Sequence[tuple[str, Path]], options: GradingOptions, output: TextIO, log: TextIO
) -> None:
    """Grade each (student ID, path), and write its row as soon as it is complete.

    Raises:
        OSError: The output or the feedback folder is not writable.
    """
    ids = [key for lesson in options.lessons for key in list_lesson_exercises(lesson)]
    writer = csv.writer(output, lineterminator="\n")
    writer.writerow(["student", *ids, "total", "possible", "status"])
    id_counts = Counter(student.casefold() for student, _ in submissions)
    for student, submission in submissions:
        scores, problems = _grade_submission(student, submission, options)
        if id_counts[student.casefold()] > 1:
            problems.append(f"duplicate ID ({submission.name})")
        status = "; ".join(problems) or "ok"
        points = [round(scores.get(key, 0), 3) for key in ids]
        numbers = [f"{value:g}" for value in (*points, sum(points), len(ids))]
        writer.writerow([student, *numbers, status])
        output.flush()
        print(f"{student}: {sum(points):g} of {len(ids)} ({status})", file=log)


def _grade_submission(
    student: str, submission: Path, options: GradingOptions
) -> tuple[dict[str, float], list[str]]:
    scores: dict[str, float] = {}
    problems = []
    for lesson in options.lessons:
        try:
            submitted = read_lesson(submission, lesson.name)
        except SubmissionError as error:
            problems.append(f"{number(lesson)}: {error}")
            continue
        grading = NotebookGrading(lesson, options.time_limit)
        try:
            grading.run(submitted, "" if options.shared_builds else student, options.extra_seeds)
        except (RuntimeError, nbformat.ValidationError) as error:  # no kernel, or a bad message
            grading.problems.add(f"kernel error ({clip(str(error))})")
        scores |= grading.scores
        problems += [f"{number(lesson)}: {problem}" for problem in sorted(grading.problems)]
        if options.feedback:
            target = options.feedback / student / lesson.name
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_text(nbformat.writes(grading.notebook), "utf-8", errors="replace")
    return scores, problems
