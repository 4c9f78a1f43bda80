"""A student's result in one lesson, and which of the work that they hand in counts."""

from collections.abc import Container
from enum import IntEnum
from typing import TypeAlias

from msgspec import field
from msgspec.structs import replace

from kvcore.classroom.identity.students import Student
from kvcore.classroom.problems import NEWER_WORK, Problem, ProblemKind
from kvcore.structs import FrozenStruct

_FAILURES = {ProblemKind.FAILED, ProblemKind.KERNEL_ERROR, ProblemKind.INCONCLUSIVE}
_NO_WORK = {ProblemKind.MISSING, ProblemKind.UNEDITED, ProblemKind.NO_ANSWERS}
_OTHER_WORK = {ProblemKind.UNEDITED, ProblemKind.UNUSED}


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
    problems: list[Problem]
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
    def counted_set_scores(self) -> dict[str, SetScore]:
        """The set scores, without those of exercises that have been removed."""
        return {key: it for key, it in self.set_scores.items() if key in self.scores}

    @property
    def points(self) -> dict[str, float]:
        """The scores that count."""
        return self.scores | {key: it.score for key, it in self.counted_set_scores.items()}

    @property
    def latest(self) -> "LessonResult":
        """What became of the student's latest work."""
        return self.newer or self

    @property
    def obstacle(self) -> ProblemKind | None:
        """Why this work has no result: `PENDING`, `FAILED` or `UNREADABLE`. Otherwise, None."""
        # The stage isn't enough, because an imported table has only the problems.
        kinds = {it.kind for it in self.problems if not it.hides_work}
        if self.stage is GradingStage.FAILED or kinds & _FAILURES:
            return ProblemKind.FAILED
        if kinds & _NO_WORK and any(it.hides_work for it in self.problems):
            return ProblemKind.UNREADABLE
        return next(
            (it for it in (ProblemKind.PENDING, ProblemKind.UNREADABLE) if it in kinds), None
        )

    def list_problems(self, lesson: str) -> list[Problem]:
        """Return the parts of the status, including those that the history adds."""
        problems = list(self.problems)
        if self.newer and (obstacle := self.newer.obstacle):
            problems.append(Problem(obstacle, lesson, NEWER_WORK))
            problems += [it for it in self.newer.problems if it.hides_work]
        if self.uncounted:
            problems.append(Problem(ProblemKind.NOT_COUNTED, lesson, detail=self.uncounted))
        return problems + [
            Problem(ProblemKind.CHANGED_BENEATH, lesson, key)
            for key, it in self.counted_set_scores.items()
            if it.computed != self.scores[key]
        ]

    def is_followed_by(self, new: "LessonResult") -> bool:
        """Return whether `new` is for later work than any so far."""
        if new.version and new.version != self.version:
            return new.version > self.version
        return new.work not in (self.work, self.latest.work, *self.superseded)

    def forget_unreadable(self, new: "LessonResult") -> "LessonResult":
        """Stop waiting for unreadable work, since `new` is from a submission that replaces it."""
        if self.latest.obstacle is not ProblemKind.UNREADABLE or self.latest.work == new.work:
            return self
        history = replace(self, superseded=(*self.superseded, self.latest.work), newer=None)
        readable = [it for it in self.problems if not it.hides_work]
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
            signs = [it.kind for it in new.problems if it.kind in _OTHER_WORK]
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
        is_blank = any(it.kind is ProblemKind.NO_ANSWERS for it in new.problems)
        if new.stage >= self.stage and not (
            is_blank and any(self.scores.values()) and not is_stated
        ):
            return _count(new, merged), True
        if new.work == self.work:  # a regrade, so this work does have a result
            return merged, False
        if new.obstacle:
            return replace(merged, newer=new), False
        return replace(merged, uncounted=ProblemKind.NO_ANSWERS), False


ClassResults: TypeAlias = dict[Student, dict[str, LessonResult]]  # and then by lesson number
NO_RESULT = LessonResult(GradingStage.PENDING, {}, [])


def list_exercises(results: ClassResults, lessons: Container[str]) -> list[str]:
    """Return the exercises that these lessons had when they were graded."""
    kept = (it for own in results.values() for lesson, it in own.items() if lesson in lessons)
    return sorted({key for result in kept for key in result.scores})


def align_exercises(results: ClassResults) -> ClassResults:
    """Give results that weren't graded the exercises of those that were.

    A regrade doesn't replace an absent student's result, which could keep a removed exercise alive.
    """
    graded: dict[str, set[str]] = {}
    for own in results.values():
        for lesson, result in own.items():
            if result.stage is GradingStage.GRADED:
                graded.setdefault(lesson, set()).update(result.scores)

    def align(lesson: str, result: LessonResult) -> LessonResult:
        if result.stage is GradingStage.GRADED or lesson not in graded:
            return result
        return replace(
            result, scores={it: result.scores.get(it, 0) for it in sorted(graded[lesson])}
        )

    return {
        student: {lesson: align(lesson, it) for lesson, it in own.items()}
        for student, own in results.items()
    }


def _count(new: LessonResult, history: LessonResult) -> LessonResult:
    fields = ("stage", "scores", "problems", "checks", "seeds", "build_id", "work")
    return replace(history, **{name: getattr(new, name) for name in fields})
