"""Turn the notebook cell that defines a class into the source of a module.

The module has the statements of that cell that the class depends on, and the imports that they
need from any cell. Experiments and calls of `check` in the same cell are left out.
"""

import ast
import builtins
import dis
import inspect
import linecache
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import takewhile
from types import CodeType
from typing import Any, NoReturn

from kvcore.custom_code import CustomCodeError, custom_code
from kvcore.lab.checks.traceback_text import find_functions

_IPYTHON_IMPORTS = [
    ("display", "from IPython.display import display"),
    ("get_ipython", "from IPython import get_ipython"),
]
_EXERCISE_TOOLS = {"check", "replay", "save_class", "use"}
_ABSENT = object()


class IncompleteClassError(Exception):
    """A class depends on something that is not in its cell. The message names it."""


def extract_module(cls: type) -> str:
    """Return source code that defines a notebook's class without the notebook.

    Raises:
        IncompleteClassError: The class needs a method, helper or constant from another cell.
    """
    __tracebackhide__ = True
    cell, namespace = _find_cell(cls)
    source = _select_statements(cell, cls.__name__)
    defined, used = _list_globals(source)
    known = [*_list_imports([cell, *_list_cells()], namespace)]
    known += [(name, line) for name, line in _IPYTHON_IMPORTS if name not in dict(known)]
    imports = [(name, line) for name, line in known if name in used - defined]
    unshadowed_builtins = set(vars(builtins)) - _list_own(namespace)
    if missing := used - defined - set(dict(imports)) - unshadowed_builtins:
        _reject_missing(cls, missing)
    lines = sorted({line for _, line in imports}, key=lambda line: (line.startswith("from"), line))
    if type(namespace.get("annotations")).__module__ == "__future__":
        lines.insert(0, "from __future__ import annotations")
    source = "\n\n\n".join(filter(None, ["\n".join(lines), source])) + "\n"
    loaded = _run_module(source, cls)
    changed = set(_find_changed(cell, {name: namespace.get(name) for name in defined}, loaded))
    members = _find_changed(cell, vars(cls), vars(loaded[cls.__name__]))
    if changed := changed | {f"{cls.__name__}.{name}" for name in members}:
        _reject_missing(cls, changed)
    return source


def _reject_missing(cls: type, names: set[str]) -> NoReturn:
    __tracebackhide__ = True
    raise IncompleteClassError(
        f"{cls.__name__} needs {', '.join(sorted(names))}, but only its own cell is saved. "
        "Define each name in that cell and nowhere else, or stop using it. Then run the cell again."
    )


def _run_module(source: str, cls: type) -> dict[str, Any]:
    __tracebackhide__ = True
    variables: dict[str, Any] = {"__name__": cls.__module__}
    try:
        with custom_code():
            exec(source, variables)  # noqa: S102 - the learner has run the same code
    except CustomCodeError as error:
        raise IncompleteClassError(
            f"Only the cell of {cls.__name__} is saved, and alone it raises {error.__context__!r}. "
            "Move everything that the class needs into that cell, including its base classes."
        ) from None
    return variables


def _list_own(namespace: Mapping[str, object]) -> set[str]:
    """Return the variables that the learner has set, as opposed to Python or IPython."""
    return {name for name in namespace if not name.startswith("__")} - {"open", "exit", "quit"}


def _list_cells() -> list[str]:
    """Return the file names of all code in memory, such as executed cells, newest first."""
    entries = reversed(list(linecache.cache.items()))
    names = [name for name, entry in entries if len(entry) > 1 and entry[1] is None]
    return [name for name in names if not name.startswith("<kvcourse.")]  # reference solutions


def _parse_cell(cell: str) -> list[ast.stmt]:
    with suppress(SyntaxError, ValueError):
        return ast.parse("".join(linecache.getlines(cell))).body
    return []


def _find_cell(cls: type) -> tuple[str, Mapping[str, object]]:
    """Return the file name and the global variables of the cell that defines a class."""
    __tracebackhide__ = True
    places = [(each.__code__.co_filename, each.__globals__) for each in find_functions(cls)]
    # A class that inherits all its methods does not record where it was defined.
    namespace = getattr(sys.modules.get(cls.__module__), "__dict__", {})
    for cell, variables in places or [(cell, namespace) for cell in _list_cells()]:
        if any(isinstance(n, ast.ClassDef) and n.name == cls.__name__ for n in _parse_cell(cell)):
            return cell, variables
    raise IncompleteClassError(f"Define `class {cls.__name__}` at the top level of a plain cell.")


def _select_statements(cell: str, class_name: str) -> str:
    """Return a class and the statements that it depends on, with the comments above them."""
    statements = _parse_cell(cell)
    candidates = [statement for statement in statements if not _is_experiment(statement)]
    # A helper that is called above the class, as in `fill_table()`, may prepare its state.
    above = takewhile(lambda statement: class_name not in _list_targets(statement), candidates)
    helpers = {each.name for each in candidates if isinstance(each, ast.FunctionDef)}
    selected = [each for each in above if ast.unparse(each).partition("(")[0] in helpers]
    while True:
        needed = {class_name}.union(*(_list_globals(ast.unparse(each))[1] for each in selected))
        new = [s for s in candidates if s not in selected and needed & set(_list_targets(s))]
        if not new:
            break
        selected += new
    lines, start = linecache.getlines(cell), 0
    numbers: set[int] = set()
    for statement in statements:
        end = statement.end_lineno or 0
        if statement in selected:
            numbers.update(range(min(start, statement.lineno - 1), end))
        start = end
    return "".join(lines[number] for number in sorted(numbers)).strip()


def _is_experiment(statement: ast.stmt) -> bool:
    if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return False
    return any(
        isinstance(node, ast.Await | ast.AsyncFor | ast.AsyncWith)
        or (isinstance(node, ast.Call) and ast.unparse(node.func) in _EXERCISE_TOOLS)
        for node in ast.walk(statement)
    )


def _list_targets(node: ast.AST) -> Iterator[str]:
    """Yield the global names that a statement binds, or changes as in `TABLE.append(row)`."""
    match node:
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
            yield node.name
        case ast.alias():
            yield node.asname or node.name.partition(".")[0]
        case ast.Name(ctx=ast.Store()):
            yield node.id
        case (
            ast.Attribute(value=owner, ctx=ast.Store())
            | ast.Subscript(value=owner, ctx=ast.Store())
            | ast.Expr(value=ast.Call(func=ast.Attribute(value=owner)))
        ):
            while isinstance(owner, ast.Attribute | ast.Subscript):
                owner = owner.value
            yield ast.unparse(owner)
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _list_targets(child)


def _list_globals(source: str) -> tuple[set[str], set[str]]:
    """Return the global names that source code defines, and those that it uses."""
    return _scan_names(compile(source, "<cell>", "exec"))


def _scan_names(code: CodeType) -> tuple[set[str], set[str]]:
    defined: set[str] = set()
    used = set()
    for instruction in dis.get_instructions(code):
        operation, argument = instruction.opname, instruction.argval
        if isinstance(argument, CodeType):
            used |= _scan_names(argument)[1]
        elif operation in ("STORE_NAME", "STORE_GLOBAL"):
            defined.add(argument)
        elif operation == "LOAD_GLOBAL" or (operation == "LOAD_NAME" and argument not in defined):
            used.add(argument)
    return defined, {name for name in used if not name.startswith("__")}


def _list_imports(cells: list[str], namespace: Mapping[str, object]) -> Iterator[tuple[str, str]]:
    """Yield (name, statement) for each executed import whose value the name still has."""
    statements = (statement for cell in cells for statement in _parse_cell(cell))
    for node in (node for statement in statements for node in ast.walk(statement)):
        if isinstance(node, ast.Import):
            for alias in node.names:
                [name] = _list_targets(alias)
                module = sys.modules.get(alias.name if alias.asname else name)
                if alias.name in sys.modules and namespace.get(name, _ABSENT) is module:
                    yield name, f"import {ast.unparse(alias)}"
        elif isinstance(node, ast.ImportFrom) and (module := sys.modules.get(node.module or "")):
            is_star = node.names[0].name == "*"
            for alias in map(ast.alias, dir(module)) if is_star else node.names:
                [name] = _list_targets(alias)
                if name in namespace and namespace[name] is getattr(module, alias.name, _ABSENT):
                    yield name, f"from {node.module} import {ast.unparse(alias)}"


def _find_changed(
    cell: str, live: Mapping[str, object], saved: Mapping[str, object]
) -> Iterator[str]:
    """Yield the functions and constants that another cell has added or redefined."""
    other_cells = set(_list_cells()) - {cell, "<string>"}  # the source of generated methods
    for name, value in live.items():
        is_constant = name.isupper() and isinstance(value, int | float | str | bytes)
        is_foreign = inspect.isfunction(value) and value.__code__.co_filename in other_cells
        if is_foreign or (is_constant and value != saved.get(name)):
            yield name
