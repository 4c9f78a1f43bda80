"""Score answers inside a submission's kernel. nbgrader's test cells call `score`.

This withholds credit for shortcuts such as `Store = use("b1b", Store)`. It shares a process with
the student's code, so it is no defense against deliberate tampering.
"""

import ast
import linecache
import operator
import os
import sys
from collections.abc import Mapping

import msgspec

import kvcore.lab
from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise import Exercise, get, grade
from kvcore.lab.checks.exercise_modules import import_exercise
from kvcore.lab.checks.feedback import VerdictStatus

USES_SOLUTIONS = "uses solutions"


class ScoreNotes(msgspec.Struct):
    """The best answer to an exercise so far, and the reasons to review any of its answers."""

    score: float = 0.0
    is_attempted: bool = False
    verdict: str = ""
    problems: set[str] = set()


class InconclusiveCheckError(Exception):
    """A check returned UNKNOWN, so the instructor should look at the answer."""


class AnswerScorer:
    """Scores a notebook's answers, and replaces its `check` and `use`."""

    def __init__(self, exercise_ids: list[str], extra_seeds: list[int], student: str) -> None:
        self.notes = {key: ScoreNotes() for key in exercise_ids}
        self._extra_seeds = extra_seeds
        self._student = student
        self._pending: dict[str, list[tuple[object, ...]]] = {key: [] for key in exercise_ids}
        self._passing: dict[str, tuple[object, ...]] = {}
        self._called_references: set[str] = set()

    def check(self, exercise_id: str, *answers: object, **_options: object) -> bool:
        """Queue answers for scoring, in case the notebook has renamed or later rebinds them."""
        names = get(exercise_id).names
        for other_id, pending in self._pending.items():
            # The exercises of a build lesson share one class.
            is_match = get(other_id).names == names and len(answers) == len(names)
            if is_match and not any(_are_identical(answers, queued) for queued in pending):
                pending.append(answers)
        return True

    def use(self, exercise_id: str, *answers: object) -> object:
        """Return passing answers unchanged, and otherwise a reference that reports its calls."""
        task = get(exercise_id)
        self.check(exercise_id, *answers)
        if self._score_answers(task, answers) == 1:
            return task.learner(answers)
        # Plain values cannot report that they were used, so they are withheld.
        pairs = zip(self._load_traced_reference(task), answers, strict=True)
        return task.learner(tuple(part if callable(part) else own for part, own in pairs))

    def score(self, exercise_id: str, namespace: Mapping[str, object]) -> float:
        """Return the best score, from 0 to 1, of the queued answers and those in `namespace`.

        Raises:
            InconclusiveCheckError: A check was inconclusive, and no answer earned credit.
        """
        task = get(exercise_id)
        if all(name in namespace for name in task.names):
            self.check(exercise_id, *(namespace[name] for name in task.names))
        candidates, self._pending[exercise_id] = self._pending[exercise_id], []
        scores = [self._score_answers(task, answers) for answers in candidates]
        if None in scores and not any(scores):
            raise InconclusiveCheckError(exercise_id)
        return max(filter(None, scores), default=0.0)

    def _score_answers(self, task: Exercise, answers: tuple[object, ...]) -> float | None:
        if _are_identical(answers, self._passing.get(task.id, ())):
            return 1.0
        if any(map(_is_course_code, answers)):
            return self._withhold_credit(task, "No credit for the course's own code.")
        if base := _find_passing_base(task, answers):
            reason = f"No credit for inheriting the course's {base.__name__}, which already passes."
            return self._withhold_credit(task, reason)
        claimed = os.environ.get("KVCOURSE_STUDENT", "").strip()
        if claimed.casefold() != self._student.strip().casefold():
            self._get_notes(task).problems.add(f"different ID ({claimed[:60]})")
        os.environ["KVCOURSE_STUDENT"] = self._student
        self._called_references.clear()
        # The default seeds always run, because they are known to expose the common mistakes.
        seeds = dict.fromkeys([*range(1, task.seeds + 1), *self._extra_seeds])
        result = grade(task.id, tuple(map(_fill_unanswered, answers)), seeds)
        # A later exercise's reference may solve this one too. Earlier ones may be built upon.
        if any(called >= task.id for called in self._called_references):
            return self._withhold_credit(task, "No credit for calling the reference solution.")
        if result.verdict.status is VerdictStatus.UNKNOWN:
            return None
        if result:
            self._passing[task.id] = answers
        passed_count, total_count = result.verdict.score or (0, 1)
        value = 1.0 if result else min(passed_count, total_count - 1) / total_count
        is_attempted = result.verdict.status is not VerdictStatus.NOT_ATTEMPTED
        return self._record(task, value, result.text, is_attempted=is_attempted)

    def _get_notes(self, task: Exercise) -> ScoreNotes:
        return self.notes.setdefault(task.id, ScoreNotes())  # `use` may name another lesson's

    def _withhold_credit(self, task: Exercise, reason: str) -> float:
        self._get_notes(task).problems.add(USES_SOLUTIONS)
        return self._record(task, 0.0, reason, is_attempted=True)

    def _record(self, task: Exercise, value: float, verdict: str, *, is_attempted: bool) -> float:
        notes = self._get_notes(task)
        if (value, is_attempted) >= (notes.score, notes.is_attempted):
            notes.score, notes.is_attempted, notes.verdict = value, is_attempted, verdict
        return value

    def _load_traced_reference(self, task: Exercise) -> list[object]:
        source, file = right_answers(task.id)[0].source, f"<reference of {task.id}>"
        linecache.cache[file] = (len(source), None, source.splitlines(keepends=True), file)
        tree = ast.parse(source)
        for node in ast.walk(tree):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                call = ast.Call(ast.Name("_report_call", ast.Load()), [], [])
                node.body.insert(0, ast.Expr(call))
        namespace: dict[str, object] = {
            "__name__": import_exercise(task.id).__name__,
            "_report_call": lambda: self._called_references.add(task.id),
        }
        exec(compile(ast.fix_missing_locations(tree), file, "exec"), namespace)  # noqa: S102
        return [namespace[name] for name in task.names]


def _are_identical(first: tuple[object, ...], second: tuple[object, ...]) -> bool:
    return len(first) == len(second) and all(map(operator.is_, first, second))


def _is_course_code(answer: object) -> bool:
    """Return whether an answer consists only of functions and classes that the course provides."""
    if isinstance(answer, Mapping):
        answer = list(answer.values())
    if isinstance(answer, list | tuple):
        return bool(answer) and all(map(_is_course_code, answer))
    module = str(getattr(answer, "__module__", ""))
    return callable(answer) and module.startswith(("kvcore.", "kvcourse."))


def _find_passing_base(task: Exercise, answers: tuple[object, ...]) -> type | None:
    """Return a class of the course that an answer inherits, and that passes in the answer's place.

    Unlike a list of forbidden classes, this also covers the exercises that a fork adds.
    """
    for index, answer in enumerate(answers):
        for base in filter(_is_course_code, answer.__mro__ if isinstance(answer, type) else ()):
            owner = getattr(sys.modules.get(base.__module__), "check", None)
            is_earlier_reference = isinstance(owner, Exercise) and owner.id < task.id
            with_base = (*answers[:index], base, *answers[index + 1 :])
            if not is_earlier_reference and grade(task.id, with_base):
                return base
    return None


def _fill_unanswered(answer: object) -> object:
    """Turn the gaps in a partly answered quiz into wrong answers, so that the rest can count."""
    if not isinstance(answer, Mapping):
        return answer
    if all(value is ... or callable(value) for value in answer.values()):
        return answer
    return {key: "unanswered" if value is ... else value for key, value in answer.items()}


_scorer: AnswerScorer


def install(exercise_ids: list[str], extra_seeds: list[int], student: str) -> None:
    """Prepare this kernel for grading, before the notebook imports `check` and `use`."""
    global _scorer  # noqa: PLW0603 - outside the notebook's namespace, which `%reset` clears
    _scorer = AnswerScorer(exercise_ids, extra_seeds, student)
    for module in (kvcore.lab, sys.modules[kvcore.lab.use.__module__]):
        vars(module).update(check=_scorer.check, use=_scorer.use)


class _ScoreOutput:
    """A score as text, which `%precision` cannot round, with its notes as JSON."""

    def __init__(self, notes: ScoreNotes) -> None:
        self._notes = notes

    def __repr__(self) -> str:
        return f"{self._notes.score:.6f}"

    def _repr_json_(self) -> object:
        return msgspec.to_builtins(self._notes)


def score(exercise_id: str) -> None:
    """Show the notebook's best score for an exercise, from 0 to 1, as the cell's result."""
    _scorer.score(exercise_id, vars(sys.modules["__main__"]))
    # The notebook may have turned off the display of a cell's last expression.
    sys.displayhook(_ScoreOutput(_scorer.notes[exercise_id]))
