"""Find an answer that was saved in a file that is meant for students."""

import ast
import json
import re
import warnings
from functools import cache

from kvcore.classroom.submissions import parse_cells
from kvcore.lab.checks.answers import right_answers
from kvcore.lab.exercise_modules import list_exercise_ids

_PLACEHOLDER = re.compile(r"value=Ellipsis|id='NotImplementedError'")  # in a dumped syntax tree
_CHECKED = re.compile(r"""\bcheck\(["']\w+["'],([^)]*)""")
_FENCED_CODE = re.compile(r"(?ms)^```.*?\n(.*?)^```")


def find_answer(notebook: bytes) -> str:
    """Describe the first cell that has a solution or a filled-in stub, or return "".

    Raises:
        ValueError, msgspec.DecodeError: The notebook is corrupt.
    """
    parsed = parse_cells(notebook)
    checked = set(
        re.findall(r"\w+", " ".join(_CHECKED.findall("\n".join(it.source for it in parsed))))
    )
    cells = zip(parsed, json.loads(notebook)["cells"], strict=True)
    for position, (cell, stored) in enumerate(cells, start=1):
        if exercise_id := find_solution(cell.source):
            return f"cell {position} contains a solution of {exercise_id}"
        statements = _parse_statements(cell.source) if cell.is_code else []
        is_stub = "exercise" in stored.get("metadata", {}).get("tags", ())
        if (
            is_stub
            and statements
            and not any(_PLACEHOLDER.search(ast.dump(it)) for it in statements)
        ):
            return f"cell {position} is tagged `exercise`, but has no `...` or NotImplementedError"
        if name := _find_filled_quiz(statements, checked, is_stub=is_stub):
            return f"cell {position} has answers in `{name}`, where a quiz has only `...`"
    return ""


def _find_filled_quiz(statements: list[ast.stmt], checked: set[str], *, is_stub: bool) -> str:
    """Return the name of a quiz with answers, or "". `checked` has the arguments of `check`."""
    for statement in statements:
        match statement:
            case (
                ast.Assign(targets=[target, *_], value=value)
                | ast.AnnAssign(target=target, value=ast.expr() as value)
                | ast.AugAssign(target=target, value=value)
                | ast.Expr(value=ast.Call(func=ast.Attribute(target, "update")) as value)
            ):
                name = ast.unparse(target).partition("[")[0]
                values = list(map(ast.unparse, _list_values(value)))
                is_filled = set(values) - {"..."} and set(values) != {"None"}
                # A stub may have constants, and an experiment may reuse an answer's name.
                signs = is_stub, name in checked, "..." in values
                if is_filled and sum(signs) > 1:
                    return name
            case _:
                pass
    return ""


def _list_values(node: ast.expr) -> list[ast.expr]:
    """Return the expressions in a quiz's places for answers, without its questions."""
    match node:
        case ast.Dict(values=parts):
            pass
        case ast.DictComp(value=part) | ast.ListComp(elt=part) | ast.Lambda(body=part):
            parts = [part]
        case ast.List(elts=items) | ast.Tuple(elts=items) | ast.Set(elts=items):
            # An item may be a pair of a question and its answer.
            parts = [it.elts[-1] if isinstance(it, ast.Tuple) and it.elts else it for it in items]
        case ast.BinOp(left, ast.BitOr() | ast.Add(), right):
            parts = [left, right]
        case ast.BinOp(ast.List() | ast.Tuple() as repeated, ast.Mult()):
            parts = [repeated]
        case ast.Call(args=arguments, keywords=keywords):
            parts = [it for it in arguments if isinstance(it, ast.Dict)]
            parts += [keyword.value for keyword in keywords]
        case _:
            return [node]
    return [value for part in parts for value in _list_values(part)]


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
