"""Split a notebook into sections, and find the global names that each cell reads and binds."""

import ast
import re
import symtable
from collections.abc import Iterator

from nbformat import NotebookNode

SETUP = "Setup"
_HEADING = re.compile(r"^(##|###) (.+)", re.MULTILINE)
_DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
_COMPREHENSIONS = (ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)


def split_sections(notebook: NotebookNode) -> dict[str, list[NotebookNode]]:
    """Return the code cells by heading: each `##`, and each `###` under "Exercises".

    Cells above the first heading are the setup.
    """
    sections: dict[str, list[NotebookNode]] = {}
    chapter = title = SETUP
    for cell in notebook.cells:
        if cell.cell_type == "code":
            sections.setdefault(title, []).append(cell)
            continue
        for level, text in _HEADING.findall(cell.source):
            if level == "##":
                chapter = title = text
            elif chapter == "Exercises":
                title = text
    return sections


def find_bound_names(cell: NotebookNode) -> set[str]:
    """Return the global names that a cell assigns, defines or imports."""
    return {name for action, name in _trace_names(ast.parse(cell.source)) if action == "bind"}


def find_inputs(cell: NotebookNode, *, in_functions: bool = True) -> set[str]:
    """Return the global names that a cell needs from other cells, or from the builtins."""
    bound: set[str] = set()
    inputs, deferred = set(), set()
    for action, name in _trace_names(ast.parse(cell.source)):
        if action == "bind":
            bound.add(name)
        elif action == "defer":
            deferred.add(name)
        elif name not in bound:
            inputs.add(name)
    return inputs | (deferred - bound) if in_functions else inputs


def _trace_names(node: ast.AST) -> Iterator[tuple[str, str]]:
    """Yield ("read" | "bind" | "defer", name) in execution order. Functions defer their reads."""
    if isinstance(node, ast.Name):
        yield "read" if isinstance(node.ctx, ast.Load) else "bind", node.id
    elif isinstance(node, ast.alias):
        yield "bind", node.asname or node.name.partition(".")[0]
    elif isinstance(node, _DEFINITIONS):
        yield from (("defer", name) for name in _find_globals(node))
        yield "bind", node.name
    elif isinstance(node, (*_COMPREHENSIONS, ast.Lambda)):
        yield from (("read", name) for name in _find_globals(node))
    else:
        if isinstance(node, ast.ExceptHandler) and node.name:
            yield "bind", node.name
        if isinstance(node, ast.AugAssign) and isinstance(node.target, ast.Name):
            yield "read", node.target.id
        children = list(ast.iter_child_nodes(node))
        if isinstance(node, ast.Assign | ast.NamedExpr):
            children.reverse()  # the value is evaluated before the targets
        for child in children:
            yield from _trace_names(child)


def _find_globals(node: ast.AST) -> Iterator[str]:
    source = ast.unparse(node)
    if isinstance(node, ast.expr):
        source = f"async def _(): {source}"  # symtable rejects a top-level await
    tables = [symtable.symtable(source, "<cell>", "exec")]
    while tables:
        table = tables.pop()
        tables += table.get_children()
        for symbol in table.get_symbols():
            if symbol.is_global() and symbol.is_referenced():
                yield symbol.get_name()
