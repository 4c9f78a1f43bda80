"""The arguments of `kvcore grade`, and which of them go together."""

from pathlib import Path

from kvcore.classroom.messages import GradingError
from kvcore.structs import FrozenStruct

_MAX_REASON_CHARACTERS = 1_000


class GradingOptions(FrozenStruct):
    """The arguments, with absolute paths and lesson numbers. `output` is None to print only."""

    submissions: Path | None
    lessons: list[str]
    image: str | None
    trust_students: bool
    source: str
    roster: Path | None
    assignment: str | None
    change_lessons: bool
    student: str | None
    forget: str | None
    set_scores: dict[str, float]
    reason: str
    withdrawn_scores: list[str]
    output: Path | None
    feedback: Path | None
    extra_seeds: list[int]
    time_limit: int
    jobs: int
    shared_builds: bool

    @property
    def changes_scores(self) -> bool:
        """Whether the run sets or withdraws a score."""
        return bool(self.set_scores or self.withdrawn_scores)

    def check(self) -> None:
        """Raise `GradingError` if an argument contradicts another, or would have no effect."""
        if self.assignment and not self.roster:
            raise GradingError("--assignment needs Canvas's gradebook as --roster.")
        if self.change_lessons and (self.student or self.forget or not self.lessons):
            raise GradingError("--change-lessons needs --lesson, without --student or --forget.")
        if self.forget and (self.submissions or self.changes_scores):
            raise GradingError(
                "--forget only removes results. Pass it without SUBMISSIONS or scores."
            )
        if self.changes_scores and (self.submissions or not self.student or not self.output):
            raise GradingError(
                "To set or withdraw a score, pass --student and its --output, without SUBMISSIONS."
            )
        if bool(self.set_scores) != bool(self.reason) or len(self.reason) > _MAX_REASON_CHARACTERS:
            raise GradingError(
                f"--set-score goes with a --reason of up to {_MAX_REASON_CHARACTERS:,} characters, "
                "which the student sees in the feedback."
            )
        if both := self.set_scores.keys() & self.withdrawn_scores:
            raise GradingError(f"Either set or withdraw the score of {', '.join(sorted(both))}.")
        if (self.student or self.feedback) and not (self.submissions or self.changes_scores):
            raise GradingError("Pass the SUBMISSIONS to grade.")
        for path in (self.feedback, None if self.student else self.output):
            if path and self.submissions and path.is_relative_to(self.submissions):
                raise GradingError(f"Choose a place outside the submissions for {path}.")
        if self.feedback and self.feedback.is_file():
            raise GradingError(f"--feedback must be a folder, but {self.feedback} is a file.")
