"""Run the checks of exercises on stubs, right answers and wrong answers.

A stub must be "not attempted", a right answer must pass, a wrong one must get its own hint. Parts
that a wrong answer doesn't define come from the first right one. For a questionnaire, the wrong
answers are those that its questions list.

`find_gaps` lists missing answers, `find_leaks` finds answers in a published notebook, and `solve`
writes a copy of a notebook with right answers in its stub cells.
"""

import __future__

import ast
import json
import linecache
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise import Exercise, get, grade
from kvcore.lab.checks.feedback import CheckResult, VerdictStatus
from tests.support.wrong_answers import load_wrong_answers

SAMPLE = Path(__file__).with_name("sample")  # exercises that exist only for tests
RIGHT_COUNT = 2
WRONG_COUNT = 3
TIMEOUT_FACTOR = 20.0
ALL = slice(None)


@dataclass(frozen=True, slots=True)
class Grade:
    """The actual and the expected verdict for one answer."""

    id: str
    approach: str
    wanted: str
    result: CheckResult

    @property
    def got(self) -> str:
        """PASS, NOT ATTEMPTED, UNKNOWN, or the hint id of a rejection."""
        rejected = self.result.verdict.status is VerdictStatus.NOT_YET
        return self.result.hint_id if rejected else self.result.status

    @property
    def ok(self) -> bool:
        """Whether the check returned the expected verdict."""
        return self.got == self.wanted

    def __str__(self) -> str:
        comparison = f"wanted {self.wanted}, got {self.got}"
        return f"{self.id} {self.approach}: {comparison}\n{self.result.text}"


def exercises(lesson: str) -> list[Exercise]:
    """Return the exercises of a lesson such as "02", in order."""
    tasks: list[Exercise] = []
    for letter in "abcdefghijklmnopqrstuvwxyz":
        try:
            tasks.append(get(f"{lesson}{letter}"))
        except LookupError:
            return tasks
    return tasks


def grade_stubs(notebook: Path) -> list[Grade]:
    """Grade the untouched stubs of each `check(…)` call in the notebook."""
    grades = []
    for exercise_id, answers in stubs_of(notebook).items():
        result = grade(exercise_id, answers)
        grades.append(Grade(exercise_id, "stub", VerdictStatus.NOT_ATTEMPTED.text, result))
    return grades


def grade_right(lesson: str, seeds: Iterable[int], which: slice = ALL) -> list[Grade]:
    """Grade a slice of the solutions of each exercise in a lesson."""
    seed_list = list(seeds)
    grades = []
    for task in exercises(lesson):
        for solution in right_answers(task.id)[which]:
            result = grade(
                task.id, solution.ordered(task.names), seed_list, timeout_factor=TIMEOUT_FACTOR
            )
            grades.append(Grade(task.id, solution.approach, VerdictStatus.PASS.text, result))
    return grades


def grade_wrong(lesson: str, which: slice = ALL) -> list[Grade]:
    """Grade a slice of each exercise's wrong answers with the default seeds, as `check` would."""
    return [
        Grade(task.id, approach, hint, grade(task.id, answers))
        for task in exercises(lesson)
        for approach, answers, hint in list(_iter_wrong_answers(task))[which]
    ]


def _iter_wrong_answers(task: Exercise) -> Iterator[tuple[str, tuple[object, ...], str]]:
    """Yield the approach, values and expected hint ID of each wrong answer."""
    for number, (value, key) in enumerate(task.distractors, start=1):
        yield f"distractor_{number}", (value,), task.hint(key)[0]
    for name, answer in load_wrong_answers(task.id).items():
        yield name, answer.ordered(task), task.hint(answer.hint)[0]


def find_gaps(lesson: str) -> list[str]:
    """Describe each right or wrong reference answer that a lesson still lacks."""
    gaps: list[str] = []
    for task in exercises(lesson):
        needed = RIGHT_COUNT if task.kind == "code" else 1
        have = len(right_answers(task.id))
        if have < needed:
            gaps.append(f"{task.id} has {have} right answers of {needed}")
        hints = [hint for _, _, hint in _iter_wrong_answers(task)]
        if len(hints) < WRONG_COUNT:
            gaps.append(f"{task.id} has {len(hints)} wrong answers of {WRONG_COUNT}")
        unused = [key for key in task.wrong if f"{task.id}.{key}" not in hints]
        gaps += [f"{task.id}: no wrong answer meets the hint {key!r}" for key in unused]
    return gaps


def stubs_of(notebook: Path) -> dict[str, tuple[object, ...]]:
    """Map exercise IDs to the untouched stubs that the notebook passes to `check(…)`."""
    namespace: dict[str, Any] = {}
    calls: dict[str, tuple[str, ...]] = {}
    for number, cell in enumerate(_cells(notebook)):
        tree = _parse_cell(_text(cell))
        if tree is None:
            continue
        calls |= dict(_check_calls(tree))
        if "exercise" in _tags(cell):
            _execute(_text(cell), f"<{notebook.name}, cell {number}>", namespace)
        else:
            for node in tree.body:
                if isinstance(node, ast.Import | ast.ImportFrom):
                    _execute(ast.unparse(node), f"<{notebook.name}, imports>", namespace)
    for key, names in calls.items():
        missing = [name for name in names if name not in namespace]
        assert not missing, f"{key}: the cell of {missing[0]} needs the tag `exercise`"
    return {key: tuple(namespace[name] for name in names) for key, names in calls.items()}


def _execute(text: str, name: str, namespace: dict[str, Any]) -> None:
    """Execute a cell, registering its source so that `inspect` can find it."""
    linecache.cache[name] = (len(text), None, text.splitlines(keepends=True), name)
    flags = __future__.annotations.compiler_flag
    exec(compile(text, name, "exec", flags=flags, dont_inherit=True), namespace)


def _check_calls(tree: ast.Module) -> Iterator[tuple[str, tuple[str, ...]]]:
    for node in ast.walk(tree):
        match node:
            case ast.Call(func=ast.Name(id="check"), args=[ast.Constant(value=str(key)), *rest]):
                yield key, tuple(each.id for each in rest if isinstance(each, ast.Name))
            case _:
                pass


def solve(notebook: Path, target: Path, approach: int = 0) -> list[str]:
    """Write a copy of the notebook with solutions for stubs, and return the solved IDs."""
    document = json.loads(notebook.read_text(encoding="utf-8"))
    solved: list[str] = []
    tasks = {key: get(key) for key in stubs_of(notebook)}
    for cell in document["cells"]:
        if cell["cell_type"] != "code" or "exercise" not in _tags(cell):
            continue
        for key, task in tasks.items():
            text = _text(cell)
            if not _definitions(text, task.names):
                continue
            solutions = right_answers(key)
            answer = solutions[min(approach, len(solutions) - 1)]
            fresh = _replace_stubs(text, task.names, answer.source, first=key not in solved)
            cell["source"] = fresh.splitlines(keepends=True)
            solved.append(key)
    target.write_text(json.dumps(document, indent=1, ensure_ascii=False) + "\n", encoding="utf-8")
    return list(dict.fromkeys(solved))


def find_leaks(notebook: Path, lesson: str) -> list[str]:
    """Return the solutions whose code appears in the notebook, ignoring whitespace."""
    cells = "\n".join(_text(cell) for cell in _cells(notebook, code_only=False))
    page = re.sub(r"\s+", "", cells)
    leaks = []
    for task in exercises(lesson):
        for solution in right_answers(task.id):
            nodes = _definitions(solution.source, task.names)
            if any(_is_in(_bare_body(node), page) for node in nodes):
                leaks.append(f"{task.id} {solution.approach}")
    return leaks


def _is_in(body: str, page: str) -> bool:
    return bool(body) and body in page


def _bare_body(node: ast.stmt) -> str:
    """Return a definition's code without signature, docstring or whitespace."""
    if isinstance(node, ast.Assign | ast.AnnAssign):
        return re.sub(r"\s+", "", ast.unparse(node.value)) if node.value else ""
    body = list(getattr(node, "body", []))
    if body and isinstance(body[0], ast.Expr) and isinstance(body[0].value, ast.Constant):
        del body[0]
    return re.sub(r"\s+", "", "\n".join(ast.unparse(each) for each in body))


def _replace_stubs(text: str, names: tuple[str, ...], solution: str, *, first: bool) -> str:
    """Return the cell's source with the solution in place of the stubs of `names`."""
    lines = text.splitlines()
    nodes = _definitions(text, names)
    start = min(_first_line(node) for node in nodes)
    for node in sorted(nodes, key=_first_line, reverse=True):
        del lines[_first_line(node) - 1 : node.end_lineno]
    lines[start - 1 : start - 1] = solution.splitlines() if first else []
    return "\n".join(lines) + "\n"


def _first_line(node: ast.stmt) -> int:
    decorators: list[ast.expr] = getattr(node, "decorator_list", [])
    return min([node.lineno, *(each.lineno for each in decorators)])


def _definitions(text: str, names: tuple[str, ...]) -> list[ast.stmt]:
    tree = _parse_cell(text)
    nodes: list[ast.stmt] = []
    for node in tree.body if tree else []:
        match node:
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                nodes += [node] if node.name in names else []
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                nodes += [node] if name in names else []
            case _:
                pass
    return nodes


def _cells(notebook: Path, *, code_only: bool = True) -> list[dict[str, Any]]:
    document = json.loads(notebook.read_text(encoding="utf-8"))
    return [c for c in document["cells"] if not code_only or c["cell_type"] == "code"]


def _text(cell: dict[str, Any]) -> str:
    source = cell["source"]
    return source if isinstance(source, str) else "".join(source)


def _tags(cell: dict[str, Any]) -> list[str]:
    return list(cell.get("metadata", {}).get("tags", []))


def _parse_cell(text: str) -> ast.Module | None:
    """Parse a cell, allowing top-level await. Return None for non-Python, such as magics."""
    try:
        flags = ast.PyCF_ONLY_AST | ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
        tree = compile(text, "<cell>", "exec", flags=flags, dont_inherit=True)
    except SyntaxError:
        return None
    return tree if isinstance(tree, ast.Module) else None
