"""The reasons to review a result, and their text in a status."""

import re
from enum import StrEnum
from typing import Annotated, TypeAlias

from msgspec import Meta

from kvcore.structs import FrozenStruct

MAX_TEXT_CHARACTERS = 2_000
BoundedText: TypeAlias = Annotated[str, Meta(max_length=MAX_TEXT_CHARACTERS)]
NEWER_WORK = "newer work"


class ProblemKind(StrEnum):
    """What is wrong. The values are stored, and `docs/grading.md` explains them."""

    ABSENT = "absent"
    MISSING = "missing"
    UNEDITED = "unedited"
    NO_ANSWERS = "no answers"
    UNUSED = "unused"
    UNREADABLE = "unreadable"
    TOO_LARGE = "too large"
    NOT_RUN = "not run"
    IMPORT_ERROR = "import error"
    USES_SOLUTIONS = "uses solutions"
    NO_STUDENT_ID = "no student ID"
    CELL_INTERRUPTED = "cell interrupted"
    TIMEOUT = "timeout"
    CRASHED = "crashed"
    OUT_OF_MEMORY = "out of memory"
    PENDING = "pending"
    FAILED = "failed"
    KERNEL_ERROR = "kernel error"
    INCONCLUSIVE = "inconclusive"
    NOT_COUNTED = "other work not counted"
    CHANGED_BENEATH = "changed beneath its set score"
    OTHER = ""  # its detail is any other text, such as an instructor's in an imported table


class Problem(FrozenStruct):
    """A part of a status, written as `lesson: subject kind (detail)`.

    Attributes:
        lesson: Its number, or "" if this concerns the whole submission.
        subject: An exercise, `NEWER_WORK`, or "".
    """

    kind: ProblemKind
    lesson: BoundedText = ""
    subject: BoundedText = ""
    detail: BoundedText = ""

    @property
    def hides_work(self) -> bool:
        """Whether a part of the submission was not read."""
        return self.kind in (ProblemKind.UNREADABLE, ProblemKind.TOO_LARGE) and not self.lesson

    def __str__(self) -> str:
        detail = f"({self.detail})" if self.kind and self.detail else self.detail
        parts = (self.lesson and f"{self.lesson}:", self.subject, self.kind, detail)
        return " ".join(filter(None, parts))


_PROBLEM = re.compile(
    r"(?s)(?:(?P<lesson>[\dbx]\d): )?"
    rf"(?:(?:(?P<subject>{NEWER_WORK}|[\dbx]\d[a-z]) )?"
    rf"(?P<kind>{'|'.join(filter(None, ProblemKind))})"
    r"(?: \((?P<detail>.+?)\)?)?"  # a table cuts off a long detail
    r"|(?P<other>.*))"
)


def parse_problem(text: str) -> Problem:
    """Return the problem in a stored result or an imported table."""
    match = _PROBLEM.fullmatch(text)
    assert match
    parts = match.groupdict("")
    detail = parts["detail"] or parts["other"]
    return Problem(ProblemKind(parts["kind"]), parts["lesson"], parts["subject"], detail)
