"""A student's result in one lesson, and which of the work that they hand in counts."""

import re
from collections.abc import Container
from enum import IntEnum
from typing import TypeAlias

from msgspec import field
from msgspec.structs import replace

from kvcore.classroom.identity.students import Student
from kvcore.structs import FrozenStruct

# These are read from the status, because an imported table has nothing else.
_UNGRADED = re.compile(r"\w+: (?:newer work )?(pending|failed|unreadable)")
_FAILED = re.compile(r"(\w+: )?(kernel error.*|\w+ inconclusive)", re.DOTALL)
_NO_WORK = re.compile(r"\w+: (missing|unedited|no answers)")
_OTHER_WORK = re.compile(r"\w+: (unedited|unused).*", re.DOTALL)
_UNREADABLE = re.compile(r"unreadable \(.*|too large", re.DOTALL)


class GradingStage(IntEnum):
    """How far the grading of a lesson got. A result never gives way to an earlier stage."""

    PENDING = 0
    NO_WORK = 1  # missing, unedited or unreadable
    FAILED = 2
    GRADED = 3


class SetScore(FrozenStruct):
    """A score that the instructor has set. `computed` is the check's score at that time."""

    score: float
    reason: str
    computed: float


class LessonResult(FrozenStruct):
    """One student's scores in one lesson.

    The fields from `superseded` on are the lesson's history, which outlasts a new result.

    Attributes:
        scores: Those that the checks computed.
        problems: The parts of the status, such as "b1: timeout".
        checks: The release and the hash of the checks, or `IMPORTED`.
        seeds: The instructor's additional seeds.
        build_id: The student ID that selected lesson 13's builds.
        work: The hash of the code, or of an unreadable submission. It is "" if there is neither.
        superseded: The hashes of the student's earlier work.
        version: The highest file ID from Canvas so far.
        feedback: The path of the latest feedback, as bytes because it need not be Unicode.
        newer: The student's latest work, while that has no result.
        uncounted: Why the work that was last handed in doesn't count, or "".
    """

    stage: GradingStage
    scores: dict[str, float]
    problems: list[str]
    checks: str = ""
    seeds: tuple[int, ...] = ()
    build_id: str | None = None
    work: str = ""
    superseded: tuple[str, ...] = ()
    version: int = 0
    feedback: bytes = b""
    newer: "LessonResult | None" = None
    uncounted: str = ""
    set_scores: dict[str, SetScore] = field(default_factory=dict)

    @property
    def points(self) -> dict[str, float]:
        """The scores that count."""
        return self.scores | {key: it.score for key, it in self.set_scores.items()}

    @property
    def latest(self) -> "LessonResult":
        """What became of the student's latest work."""
        return self.newer or self

    @property
    def obstacle(self) -> str:
        """Why this work has no result: "pending", "failed" or "unreadable". Otherwise, ""."""
        if self.stage is GradingStage.FAILED or any(map(_FAILED.fullmatch, self.problems)):
            return "failed"
        if all(any(map(it.fullmatch, self.problems)) for it in (_NO_WORK, _UNREADABLE)):
            return "unreadable"
        return next((it[1] for it in map(_UNGRADED.fullmatch, self.problems) if it), "")

    def list_problems(self, lesson: str) -> list[str]:
        """Return the parts of the status, including those that the history adds."""
        problems = list(self.problems)
        if self.newer:
            problems.append(f"{lesson}: newer work {self.newer.obstacle}")
            problems += filter(_UNREADABLE.fullmatch, self.newer.problems)
        if self.uncounted:
            problems.append(f"{lesson}: other work not counted ({self.uncounted})")
        return problems + [
            f"{lesson}: {key} changed beneath its set score"
            for key, it in self.set_scores.items()
            if it.computed != self.scores.get(key, 0)
        ]

    def is_followed_by(self, new: "LessonResult") -> bool:
        """Return whether `new` is for later work than any so far."""
        if new.version and new.version != self.version:
            return new.version > self.version
        return new.work not in (self.work, self.latest.work, *self.superseded)

    def forget_unreadable(self, new: "LessonResult") -> "LessonResult":
        """Stop waiting for unreadable work, since `new` is from a submission that replaces it."""
        if self.latest.obstacle != "unreadable" or self.latest.work == new.work:
            return self
        history = replace(self, superseded=(*self.superseded, self.latest.work), newer=None)
        readable = [it for it in self.problems if not _UNREADABLE.fullmatch(it)]
        return history if self.newer else replace(history, work="", problems=readable)

    def merge(self, new: "LessonResult", *, is_stated: bool) -> "tuple[LessonResult, bool]":
        """Return what to store after `new`, and whether its scores count.

        Args:
            is_stated: Whether `--student` has made this the latest work, however old it is.
        """
        is_known_older = 0 < new.version < self.version
        if not new.work:
            if self.stage <= GradingStage.NO_WORK and not self.latest.work:
                return _count(new, self), True
            signs = [match[1] for match in map(_OTHER_WORK.fullmatch, new.problems) if match]
            if signs and self.stage is GradingStage.GRADED and not is_known_older:
                return replace(self, uncounted=signs[-1]), False
            return self, False

        if not (is_stated or self.is_followed_by(new) or new.work == self.latest.work):
            # While the latest work has no result, the table shows that of earlier work.
            is_shown = new.work == self.work or self.stage < GradingStage.GRADED
            if new.stage is GradingStage.GRADED and is_shown and self.latest.obstacle:
                return replace(_count(new, self), newer=self.latest), True
            return replace(
                self, uncounted=self.uncounted if is_known_older else "superseded"
            ), False

        earlier = {*self.superseded, self.work, self.latest.work} - {new.work, ""}
        merged = replace(
            self,
            superseded=tuple(sorted(earlier)),
            version=max(self.version, new.version),
            newer=None,
            uncounted=self.uncounted if is_known_older else "",
        )
        is_blank = any(it.endswith(": no answers") for it in new.problems)
        if new.stage >= self.stage and not (
            is_blank and any(self.scores.values()) and not is_stated
        ):
            return _count(new, merged), True
        if new.work == self.work:  # a regrade, so this work does have a result
            return merged, False
        if new.obstacle:
            return replace(merged, newer=new), False
        return replace(merged, uncounted="no answers"), False


ClassResults: TypeAlias = dict[Student, dict[str, LessonResult]]  # and then by lesson number
NO_RESULT = LessonResult(GradingStage.PENDING, {}, [])


def list_exercises(results: ClassResults, lessons: Container[str]) -> list[str]:
    """Return the exercises that these lessons had when they were graded."""
    kept = (it for own in results.values() for lesson, it in own.items() if lesson in lessons)
    return sorted({key for result in kept for key in result.points})


def _count(new: LessonResult, history: LessonResult) -> LessonResult:
    fields = ("stage", "scores", "problems", "checks", "seeds", "build_id", "work")
    return replace(history, **{name: getattr(new, name) for name in fields})
