"""The messages between the grader and the process that runs a student's notebook.

The student's code can tamper with that process, so a report's types and sizes are validated.
"""

from typing import Annotated

from msgspec import Meta, Struct

from kvcore.classroom.problems import BoundedText, Problem
from kvcore.classroom.submissions import SubmittedLesson
from kvcore.structs import FrozenStruct

MAX_ERRORS = 50


class GradingJob(FrozenStruct):
    """A notebook to grade. `lesson` is a number such as "b1", and `time_limit` is in seconds."""

    lesson: str
    submitted: SubmittedLesson
    student: str
    extra_seeds: list[int]
    time_limit: int


class GradingReport(Struct):
    """The result of a job so far.

    Attributes:
        scores: The best score of each exercise, from 0 to 1.
        verdicts: The check's text for each of these scores.
        errors: The exception of each edited cell that failed, by the cell's index.
        problems: Reasons to review the result, without the lesson.
        build_id: The student ID that selected lesson 13's builds for these scores. It is "" if
            the student used none, and None if no answer depends on an ID.
        is_final: Whether the job has ended by itself.
        has_failed: Whether the job broke down, so that the scores may say nothing about the work.
    """

    scores: dict[str, Annotated[float, Meta(ge=0, le=1)]] = {}
    verdicts: dict[str, BoundedText] = {}
    errors: Annotated[dict[int, BoundedText], Meta(max_length=MAX_ERRORS)] = {}
    problems: Annotated[set[Problem], Meta(max_length=MAX_ERRORS)] = set()
    build_id: BoundedText | None = None
    is_final: bool = False
    has_failed: bool = False
