"""Find an answer that was saved in a file that is meant for students."""

import ast
import json
import re
import warnings
from functools import cache

from kvcore.classroom.submissions import parse_cells
from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise_modules import list_exercise_ids

_PLACEHOLDER = re.compile(r"value=Ellipsis|id='NotImplementedError'")  # in a dumped syntax tree
_FENCED_CODE = re.compile(r"(?ms)^```.*?\n(.*?)^```")


def find_answer(notebook: bytes) -> str:
    """Describe the first cell that has a reference solution or a completed stub, or return "".

    Raises:
        ValueError, msgspec.DecodeError: The notebook is corrupt.
    """
    cells = zip(parse_cells(notebook), json.loads(notebook)["cells"], strict=True)
    for position, (cell, stored) in enumerate(cells, start=1):
        if exercise_id := find_solution(cell.source):
            return f"cell {position} contains a solution of {exercise_id}"
        statements = list(map(ast.dump, _parse_statements(cell.source))) if cell.is_code else []
        is_stub = "exercise" in stored.get("metadata", {}).get("tags", ())
        if is_stub and statements and not any(map(_PLACEHOLDER.search, statements)):
            return f"cell {position} is tagged `exercise`, but has no `...` or NotImplementedError"
    return ""


def find_solution(text: str) -> str:
    """Return the exercise whose reference solution is in Python or Markdown text, or ""."""
    for source in (text, *_FENCED_CODE.findall(text)):
        for statement in _parse_statements(source):
            if exercise_id := _index_solutions().get(ast.dump(statement)):
                return exercise_id
    return ""


def _parse_statements(source: str) -> list[ast.stmt]:
    try:
        with warnings.catch_warnings(action="ignore"):  # about escape sequences in prose
            return ast.parse(re.sub(r"(?m)^[%!].*", "", source)).body  # without IPython's magics
    except (SyntaxError, ValueError):
        return []


@cache
def _index_solutions() -> dict[str, str]:
    """Map the dumped syntax tree of each solution to its exercise, omitting imports and helpers."""
    return {
        ast.dump(statement): exercise_id
        for exercise_id in list_exercise_ids()
        for answer in right_answers(exercise_id)
        for statement in _parse_statements(answer.source)
        if _get_defined_name(statement) in answer.parts
    }


def _get_defined_name(statement: ast.stmt) -> str:
    if isinstance(statement, ast.Assign):
        return ast.unparse(statement.targets[0])
    return getattr(statement, "name", "")
