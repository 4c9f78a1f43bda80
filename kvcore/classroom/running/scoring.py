"""Score answers inside a submission's kernel, at each `check` and whenever the grader asks.

This withholds credit for shortcuts such as `Store = use("b1b", Store)`. It shares a process with
the student's code, so it is no defense against deliberate tampering.
"""

import ast
import itertools
import linecache
import operator
import sys
from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec

import kvcore.lab
from kvcore.classroom.problems import MAX_TEXT_CHARACTERS
from kvcore.classroom.running.build_ids import PER_STUDENT_EXERCISES, grade_with_ids
from kvcore.cluster.notebook.shell import running_ipython
from kvcore.lab.checks.answer_output import AnswerOutput
from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise import Exercise, get, grade_own_work
from kvcore.lab.checks.feedback import CheckResult, VerdictStatus
from kvcore.lab.checks.inheritance import is_course_code
from kvcore.lab.exercise_modules import import_exercise

_Answers = tuple[object, ...]
_MAX_INPUTS = 100  # so that a loop that asks until it gets an answer ends


class ScoreNotes(msgspec.Struct):
    """The best answer to an exercise so far, and the reasons to review any of its answers."""

    exercise_id: str
    score: float = 0.0
    is_attempted: bool = False
    verdict: str = ""
    build_id: str | None = None
    uses_solutions: bool = False
    is_inconclusive: bool = False
    is_checking: bool = False


class AnswerScorer:
    """Scores a notebook's answers, and replaces its `check` and `use`.

    Args:
        exercise_ids: The lesson's exercises.
        extra_seeds: The seeds to run after each check's own.
        student_ids: The IDs that the student may have worked with, the likeliest first.
        publish: Receives an exercise's notes whenever they change.
    """

    def __init__(
        self,
        exercise_ids: list[str],
        extra_seeds: list[int],
        student_ids: list[str],
        publish: Callable[[ScoreNotes], object],
    ) -> None:
        self._extra_seeds = extra_seeds
        self._student_ids = student_ids
        self._publish = publish
        self._notes: dict[str, ScoreNotes] = {}
        self._pending: dict[str, list[_Answers]] = {key: [] for key in exercise_ids}
        self._latest: dict[str, tuple[_Answers, CheckResult]] = {}
        self._credited: dict[str, _Answers] = {}
        self._called_references: set[str] = set()

    def check(
        self,
        exercise_id: str,
        *answers: object,
        seed: int | None = None,
        seeds: int | None = None,
        timeout_factor: float = 1.0,
    ) -> CheckResult:
        """Score answers, and return what the student's `check` returns with the default seeds."""
        # A loop over seeds would otherwise repeat the whole check for each one.
        may_reuse = seed is not None or seeds is not None
        return self._check(get(exercise_id), answers, max(timeout_factor, 1), may_reuse=may_reuse)

    def use(self, exercise_id: str, *answers: object) -> object:
        """Return passing answers unchanged, and otherwise a reference that reports its calls."""
        task = get(exercise_id)
        if self._check(task, answers, 1, may_reuse=True):
            return task.learner(answers)
        # Plain values cannot report that they were used, so they are withheld.
        pairs = zip(self._load_traced_reference(task), answers, strict=True)
        return task.learner(tuple(part if callable(part) else own for part, own in pairs))

    def score(self, exercise_id: str, namespace: Mapping[str, object]) -> ScoreNotes:
        """Score the answers in `namespace`, and those that were checked under other names."""
        task, notes = get(exercise_id), self._get_notes(exercise_id)
        if all(name in namespace for name in task.names):
            self._queue(task, tuple(namespace[name] for name in task.names))
        candidates, self._pending[exercise_id] = self._pending[exercise_id], []
        for answers in candidates:
            if notes.score < 1:
                self._score_answers(task, answers, 1)
        self._publish(notes)
        return notes

    def _get_notes(self, exercise_id: str) -> ScoreNotes:
        return self._notes.setdefault(exercise_id, ScoreNotes(exercise_id))

    def _queue(self, task: Exercise, answers: _Answers) -> None:
        for other_id, pending in self._pending.items():
            # The exercises of a build lesson share one class.
            is_match = get(other_id).names == task.names and len(answers) == len(task.names)
            if is_match and not any(_are_identical(answers, queued) for queued in pending):
                pending.append(answers)

    def _check(
        self, task: Exercise, answers: _Answers, factor: float, *, may_reuse: bool
    ) -> CheckResult:
        self._queue(task, answers)
        latest, result = self._latest.get(task.id, ((), None))
        # A dict may have been changed in place since it passed.
        is_settled = _are_identical(answers, self._credited.get(task.id, ())) and all(
            map(callable, answers)
        )
        if result is not None and _are_identical(answers, latest) and (may_reuse or is_settled):
            return result
        notes = self._get_notes(task.id)
        notes.is_checking = factor == 1  # Longer limits are spent from the cell's own time.
        self._publish(notes)
        try:
            result = self._score_answers(task, answers, factor)
            for repeated in filter(self._pending.__contains__, task.repeats if result else ()):
                self.score(repeated, {})
            has_gaps = not _are_identical(answers, tuple(map(_fill_unanswered, answers)))
            may_be_extra_seed = self._extra_seeds and result.verdict.seed not in _list_seeds(task)
            if not result and (has_gaps or may_be_extra_seed):
                with AnswerOutput().hold():
                    result = grade_own_work(task.id, answers, timeout_factor=factor)
                self._latest[task.id] = answers, result
            return result
        finally:
            notes.is_checking = False
            self._publish(notes)

    def _score_answers(self, task: Exercise, answers: _Answers, factor: float) -> CheckResult:
        # The default seeds always run, because they are known to expose the common mistakes.
        seeds = dict.fromkeys([*_list_seeds(task), *self._extra_seeds])

        def grade(candidate: _Answers) -> CheckResult:
            with AnswerOutput().hold():
                filled = tuple(map(_fill_unanswered, candidate))
                return grade_own_work(task.id, filled, seeds, timeout_factor=factor)

        self._called_references.clear()
        if task.id in PER_STUDENT_EXERCISES:
            result, build_id = grade_with_ids(answers, self._student_ids, grade)
        else:
            result, build_id = grade(answers), None
        self._latest[task.id] = answers, result

        notes, status = self._get_notes(task.id), result.verdict.status
        objection = self._find_objection(task, answers, result)
        value, is_attempted = 0 if objection else result.credit, result.is_attempted
        if value == 1:
            self._credited[task.id] = answers
        # Checking `NaiveStore` to see it fail is an experiment, not a shortcut.
        notes.uses_solutions |= bool(
            objection and (result or not any(map(is_course_code, answers)))
        )
        if status is VerdictStatus.UNKNOWN and not objection:
            notes.is_inconclusive = True
        elif (value, is_attempted) >= (notes.score, notes.is_attempted):
            notes.score, notes.is_attempted = value, is_attempted
            notes.verdict, notes.build_id = objection or result.text, build_id
        return result

    def _find_objection(self, task: Exercise, answers: _Answers, result: CheckResult) -> str:
        """Return why answers earn no credit whatever their verdict, or ""."""
        if any(map(is_course_code, answers)):
            return "No credit for the course's own code."
        if result.verdict.inherited:
            return result.text
        # A later exercise's reference may solve this one too. Earlier ones may be built upon.
        if any(called >= task.id for called in self._called_references):
            return "No credit for calling the reference solution."
        return ""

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


def _list_seeds(task: Exercise) -> range:
    return range(1, task.seeds + 1)


def _are_identical(first: _Answers, second: _Answers) -> bool:
    return len(first) == len(second) and all(map(operator.is_, first, second))


def _fill_unanswered(answer: object) -> object:
    """Turn the gaps in a partly answered quiz into wrong answers, so that the rest can count."""
    if not isinstance(answer, Mapping) or not any(value is ... for value in answer.values()):
        return answer
    if all(value is ... or callable(value) for value in answer.values()):
        return answer
    return {key: "unanswered" if value is ... else value for key, value in answer.items()}


_scorer: AnswerScorer


def install(
    exercise_ids: list[str], extra_seeds: list[int], student_ids: list[str], notes_file: str
) -> None:
    """Prepare this kernel for grading, before the notebook imports `check` and `use`.

    Notes are appended to `notes_file` as lines of JSON. Unlike a cell's output, a file doesn't
    depend on what IPython displays, and survives the kernel.
    """
    global _scorer  # noqa: PLW0603 - outside the notebook's namespace, which `%reset` clears
    stream = Path(notes_file).open("ab", buffering=0)  # noqa: SIM115 - for the kernel's lifetime

    def publish(notes: ScoreNotes) -> None:
        notes.verdict = clip_text(notes.verdict)
        notes.build_id = notes.build_id and clip_text(notes.build_id)
        stream.write(msgspec.json.encode(notes) + b"\n")

    _scorer = AnswerScorer(exercise_ids, extra_seeds, student_ids, publish)
    for module in (kvcore.lab, sys.modules[kvcore.lab.use.__module__]):
        vars(module).update(check=_scorer.check, use=_scorer.use)
    _answer_prompts(running_ipython().kernel)


def _answer_prompts(kernel: object) -> None:
    """Press Enter at `input()`, and continue at a debugger's prompt, so that the cell goes on."""
    counter = itertools.count()

    def answer(prompt: object = "", stream: object = None) -> str:  # noqa: ARG001 - as `getpass`
        if "pdb" in str(prompt).lower():
            return "continue"
        if next(counter) >= _MAX_INPUTS:
            raise EOFError
        return ""

    vars(kernel).update(raw_input=answer, getpass=answer)


def score(exercise_id: str) -> None:
    """Score the notebook's current answer to an exercise."""
    _scorer.score(exercise_id, vars(sys.modules["__main__"]))


def clip_text(text: str) -> str:
    """Return text that fits in a report, without the lone surrogates that JSON rejects."""
    return text[:MAX_TEXT_CHARACTERS].encode(errors="replace").decode()
