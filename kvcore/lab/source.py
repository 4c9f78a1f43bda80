"""Display source code in a notebook.

Lessons show kvcore's code instead of copying it, so that it is never out of date. Line numbers are
omitted, because an unrelated edit would otherwise change a lesson's output.
"""

import inspect
import textwrap
from pathlib import Path

from kvcore.lab.panels import render_python, show_panel

_PACKAGE = Path(__file__).resolve().parents[1]


def format_source(item: object, *, docstring: bool = True) -> str:
    """Return the file name and source code of a function, method, class or module."""
    target = inspect.unwrap(item) if callable(item) else item
    target = target.fget if isinstance(target, property) else target
    text = textwrap.dedent(inspect.getsource(target)).rstrip()  # type: ignore[arg-type]
    if not docstring:
        text = _strip_docstring(text)
    return f"# {_format_path(target)}\n{text}"


def show_source(item: object, *, docstring: bool = True) -> None:
    """Display the file name and source code of a function, method, class or module.

    Example:
        >>> from kvcore.raft.rules import can_grant_vote
        >>> show_source(can_grant_vote, docstring=False)
    """
    text = format_source(item, docstring=docstring)
    heading, _, code = text.partition("\n")
    show_panel(heading.removeprefix("# "), render_python(code), text=text)


def _format_path(target: object) -> str:
    file = Path(inspect.getsourcefile(target) or "?")  # type: ignore[arg-type]
    if file.is_relative_to(_PACKAGE):
        return file.relative_to(_PACKAGE.parent).as_posix()
    return file.name


def _strip_docstring(text: str) -> str:
    import ast

    tree = ast.parse(text)
    node = tree.body[0] if tree.body else tree
    body = getattr(node, "body", [])
    if not body or ast.get_docstring(node) is None:  # type: ignore[arg-type]
        return text
    lines = text.splitlines()
    del lines[body[0].lineno - 1 : body[0].end_lineno]
    return "\n".join(lines)
