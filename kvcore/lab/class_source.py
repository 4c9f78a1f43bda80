"""Turn the notebook cell that defines a class into the source of a module.

The module has the statements of that cell that the class depends on, and the imports that they
need from any cell. Experiments and calls of `check` in the same cell are left out.
"""

import ast
import builtins
import inspect
import linecache
import symtable
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress

from kvcore.lab.checks.traceback_text import find_functions

_BUILTINS = set(vars(builtins)) - {"display", "get_ipython"}  # IPython adds these two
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
    known = _list_imports([cell, *_list_cells()], namespace)
    imports = [(name, line) for name, line in known if name in used - defined]
    # A notebook's variable may shadow a built-in.
    missing = used - defined - {name for name, _ in imports} - (_BUILTINS - _list_own(namespace))
    missing.update(_find_replaced(cell, {name: namespace.get(name) for name in defined}, cls))
    if missing:
        raise IncompleteClassError(
            f"{cls.__name__} needs {', '.join(sorted(missing))}, but only its own cell is saved. "
            "Define each of them in that cell, and run it again."
        )
    lines = sorted({line for _, line in imports}, key=lambda line: (line.startswith("from"), line))
    if type(namespace.get("annotations")).__module__ == "__future__":
        lines.insert(0, "from __future__ import annotations")
    return "\n\n\n".join(filter(None, ["\n".join(lines), source])) + "\n"


def _list_own(namespace: Mapping[str, object]) -> set[str]:
    """Return the variables that the learner has set, as opposed to Python or IPython."""
    return {name for name in namespace if not name.startswith("__")} - {"open", "exit", "quit"}


def _list_cells() -> list[str]:
    """Return the file names of all code in memory, such as executed cells, newest first."""
    entries = reversed(list(linecache.cache.items()))
    return [name for name, entry in entries if len(entry) > 1 and entry[1] is None]


def _parse_cell(cell: str) -> list[ast.stmt]:
    with suppress(SyntaxError, ValueError):
        return ast.parse("".join(linecache.getlines(cell))).body
    return []


def _find_cell(cls: type) -> tuple[str, Mapping[str, object]]:
    """Return the file name and the global variables of the cell that defines a class."""
    places = [(each.__code__.co_filename, each.__globals__) for each in find_functions(cls)]
    # A class that inherits all its methods does not record where it was defined.
    namespace = getattr(sys.modules.get(cls.__module__), "__dict__", {})
    for cell, variables in places + [(cell, namespace) for cell in _list_cells()]:
        if any(isinstance(n, ast.ClassDef) and n.name == cls.__name__ for n in _parse_cell(cell)):
            return cell, variables
    raise IncompleteClassError(f"Define `class {cls.__name__}` at the top level of a cell.")


def _select_statements(cell: str, class_name: str) -> str:
    """Return a class and the statements that it depends on, with the comments above them."""
    statements, needed = _parse_cell(cell), {class_name}
    selected: list[ast.stmt] = []
    while new := [s for s in statements if s not in selected and needed & set(_list_targets(s))]:
        selected += new
        for statement in new:
            needed |= _list_globals(ast.unparse(statement))[1]
    lines, start = linecache.getlines(cell), 0
    numbers: set[int] = set()
    for statement in statements:
        end = statement.end_lineno or 0
        if statement in selected:
            numbers.update(range(min(start, statement.lineno - 1), end))
        start = end
    return "".join(lines[number] for number in sorted(numbers)).strip()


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
            ast.Attribute(value=ast.Name(id=name), ctx=ast.Store())
            | ast.Subscript(value=ast.Name(id=name), ctx=ast.Store())
            | ast.Expr(value=ast.Call(func=ast.Attribute(value=ast.Name(id=name))))
        ):
            yield name
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _list_targets(child)


def _list_globals(source: str) -> tuple[set[str], set[str]]:
    """Return the global names that source code defines, and those that it uses."""
    defined, used = set(), set()
    tables = [symtable.symtable(source, "<cell>", "exec")]
    for table in tables:
        tables += table.get_children()
        for symbol in filter(symtable.Symbol.is_global, table.get_symbols()):
            if table is tables[0] and (symbol.is_assigned() or symbol.is_imported()):
                defined.add(symbol.get_name())
            elif symbol.is_declared_global():
                used.add(symbol.get_name())  # `count += 1` is only an assignment to symtable
            if symbol.is_referenced():
                used.add(symbol.get_name())
    return defined, {name for name in used if not name.startswith("__")}


def _list_imports(cells: list[str], namespace: Mapping[str, object]) -> Iterator[tuple[str, str]]:
    """Yield (name, statement) for each executed import whose value the name still has."""
    for node in (node for cell in cells for node in _parse_cell(cell)):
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


def _find_replaced(cell: str, values: Mapping[str, object], cls: type) -> Iterator[str]:
    """Yield the methods and helpers that another cell has added or redefined."""
    members = {f"{cls.__name__}.{name}": value for name, value in vars(cls).items()}
    other_cells = set(_list_cells()) - {cell, "<string>"}  # the source of generated methods
    for name, value in {**values, **members}.items():
        if inspect.isfunction(value) and value.__code__.co_filename in other_cells:
            yield name
