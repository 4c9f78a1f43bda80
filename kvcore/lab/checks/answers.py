"""Mark the solutions in an exercise file, and load them as standalone code.

    @solution
    def double_by_adding(number): ...

    timeouts_wide = solution((1000, 3000))

The markers do nothing at run time. The loader finds them in the file's syntax tree, so use them
at the top level, under these names, and with literal keyword arguments. The loader replaces a
solution's name with the notebook's, so the file must use that name for nothing else.

A solution class may subclass a solution of an earlier exercise. The loader copies the inherited
methods into it, so that `reveal` prints one complete class. Its methods therefore replace the
earlier ones and cannot call them through `super()`.
"""

import ast
import importlib
import linecache
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType
from typing import Any, TypeVar, overload

from kvcore.lab.exercise_modules import import_exercise
from kvcore.structs import FrozenStruct

T = TypeVar("T")


def _identity(value: T) -> T:
    return value


@overload
def solution(value: T, /, *, part: str = "", approach: str = "") -> T: ...
@overload
def solution(*, part: str = "", approach: str = "") -> Callable[[T], T]: ...
def solution(value: object = _identity, /, *, part: str = "", approach: str = "") -> object:
    """Mark a function, class or value as a correct answer, and return it unchanged.

    Args:
        value: The answer. The first line of its docstring is the title that `reveal` prints.
        part: Its name in the notebook. Required if the exercise asks for several names.
        approach: A label shared by the parts of one answer.
    """
    del part, approach
    return value


class Answer(FrozenStruct):
    """A solution.

    Attributes:
        approach: Its name in the exercise file, or the label that its parts share.
        title: The heading that `reveal` prints.
        parts: Its functions, classes and values, by their names in the notebook.
        source: Its code under the notebook's names, with imports and helpers but no markers.
    """

    approach: str
    title: str
    parts: dict[str, object]
    source: str

    def ordered(self, names: tuple[str, ...]) -> tuple[object, ...]:
        """Return the parts in the order of `names`; raise KeyError if one is missing."""
        return tuple(self.parts[name] for name in names)


class _MarkedDefinition(FrozenStruct):
    name: str
    part: str = ""
    approach: str = ""


def right_answers(exercise_id: str) -> list[Answer]:
    """Return an exercise's solutions in file order; raise ValueError for invalid markers."""
    module = import_exercise(exercise_id)
    text = _read_flattened(module)
    top_level, names = _index_definitions(text), module.check.names
    approaches: dict[str, dict[str, _MarkedDefinition]] = {}
    for marked in _find_marked(top_level):
        parts = approaches.setdefault(marked.approach or marked.name, {})
        part = marked.part or (names[0] if len(names) == 1 else "")
        if part not in names:
            raise ValueError(f"{exercise_id}: {marked.name} needs `part`, one of {names}")
        if part in parts:
            raise ValueError(f"{exercise_id}: {marked.approach} defines {part} twice")
        parts[part] = marked
    answers = []
    for approach, parts in approaches.items():
        if len(parts) < len(names):
            raise ValueError(f"{exercise_id}: {approach} needs all of {names} in one `approach`")
        source = _extract_source(text, top_level, [marked.name for marked in parts.values()])
        answers.append(_build_answer(module.__name__, approach, parts, source))
    return answers


def _read_flattened(module: ModuleType) -> str:
    """Return a file's source, with the methods that solutions inherit from earlier ones inlined."""
    text = Path(module.__file__ or "").read_text(encoding="utf-8")
    top_level, lines, dependencies = _index_definitions(text), text.splitlines(), []
    for marked in reversed(list(_find_marked(top_level))):
        child = top_level[marked.name]
        if not isinstance(child, ast.ClassDef):
            continue
        base = getattr(module, marked.name).__base__
        base_module = importlib.import_module(base.__module__)
        if base_module is module or getattr(base_module, "solution", None) is not solution:
            continue
        base_text = _read_flattened(base_module)
        base_source = _extract_source(base_text, _index_definitions(base_text), [base.__name__])
        dependencies.append(base_source)
        merged = _merge_class(child, lines, base.__name__, base_source)
        lines[child.lineno - 1 : child.end_lineno] = [merged]
    return "\n".join([*dependencies, *lines])


def _merge_class(child: ast.ClassDef, lines: list[str], base_name: str, base_source: str) -> str:
    base, base_lines = _index_definitions(base_source)[base_name], base_source.splitlines()
    assert isinstance(base, ast.ClassDef)
    header = base_lines[base.lineno - 1].replace(base_name, child.name, 1)
    members = _split_members(base, base_lines) | _split_members(child, lines)
    return header + "\n" + "\n\n".join(members.values())


def _split_members(node: ast.ClassDef, lines: list[str]) -> dict[str, str]:
    members = {}
    for member in node.body:
        source = _strip_marker(lines, member)
        name = "__doc__" if isinstance(member, ast.Expr) else getattr(member, "name", source)
        members[name] = source
    return members


def _find_marked(top_level: dict[str, ast.stmt]) -> Iterator[_MarkedDefinition]:
    for name, node in top_level.items():
        if call := _find_marker(node):
            keywords = getattr(call, "keywords", [])
            options = {keyword.arg: ast.literal_eval(keyword.value) for keyword in keywords}
            yield _MarkedDefinition(name, **options)


def _find_marker(node: ast.stmt) -> ast.expr | None:
    candidates: list[ast.expr] = getattr(node, "decorator_list", [])
    if isinstance(node, ast.Assign | ast.AnnAssign) and isinstance(node.value, ast.Call):
        candidates = [node.value]
    return next((call for call in candidates if _get_callee(call) == "solution"), None)


def _get_callee(node: ast.expr) -> str:
    return ast.unparse(node.func if isinstance(node, ast.Call) else node)


def _build_answer(
    module_name: str, approach: str, parts: dict[str, _MarkedDefinition], source: str
) -> Answer:
    for part, marked in parts.items():
        source = re.sub(rf"\b{marked.name}\b", part, source)
    # A separate file name lets the sandbox tell the answer's lines from the check's.
    file = f"<{module_name} {approach}>"
    linecache.cache[file] = (len(source), None, source.splitlines(keepends=True), file)
    namespace: dict[str, Any] = {"__name__": module_name}
    exec(compile(source, file, "exec", dont_inherit=True), namespace)  # noqa: S102 - course code
    values = {part: namespace[part] for part in parts}
    return Answer(approach, _choose_title(approach, values), values, source)


def _choose_title(approach: str, parts: dict[str, object]) -> str:
    for part, value in parts.items():
        if callable(value) and value.__doc__:
            return value.__doc__.strip().splitlines()[0].rstrip(".")
        approach = approach.removeprefix(part)
    return re.sub(r"_|(?=[A-Z])", " ", approach).strip().lower()


def _index_definitions(text: str) -> dict[str, ast.stmt]:
    """Map each top-level name in a file to the statement that defines it."""
    definitions: dict[str, ast.stmt] = {}
    for node in ast.parse(text).body:
        match node:
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                definitions[node.name] = node
            case ast.Assign(targets=[target]) | ast.AnnAssign(target=target):
                names = [child.id for child in ast.walk(target) if isinstance(child, ast.Name)]
                definitions |= dict.fromkeys(names, node)
            case ast.Import() | ast.ImportFrom():
                definitions |= {_get_bound_name(alias): node for alias in node.names}
            case _:
                pass
    return definitions


def _extract_source(text: str, top_level: dict[str, ast.stmt], names: list[str]) -> str:
    """Return the definitions of `names`, with the imports and helpers that they use."""
    wanted, lines = _find_dependencies(top_level, names), text.splitlines()
    imports: dict[str, list[str]] = {}
    bodies = []
    for node in sorted(set(wanted.values()), key=lambda node: node.lineno):
        if isinstance(node, ast.Import | ast.ImportFrom):
            used = [alias for alias in node.names if wanted.get(_get_bound_name(alias)) is node]
            imports.setdefault(getattr(node, "module", ""), []).extend(map(ast.unparse, used))
        else:
            bodies.append(_strip_marker(lines, node))
    header = [f"import {module}" for module in imports.pop("", [])]
    header += [f"from {module} import {', '.join(sorted(imports[module]))}" for module in imports]
    return "\n\n\n".join(filter(None, ["\n".join(header), *bodies])) + "\n"


def _get_bound_name(imported: ast.alias) -> str:
    return imported.asname or imported.name.split(".")[0]


def _find_dependencies(top_level: dict[str, ast.stmt], names: list[str]) -> dict[str, ast.stmt]:
    """Return the definitions of `names` and of everything that they use, transitively."""
    definitions: dict[str, ast.stmt] = {}
    pending = list(names)
    while pending:
        name = pending.pop()
        if name in definitions or name not in top_level or name == "solution":
            continue
        definitions[name] = top_level[name]
        pending += [child.id for child in ast.walk(top_level[name]) if isinstance(child, ast.Name)]
    return definitions


def _strip_marker(lines: list[str], node: ast.stmt) -> str:
    """Return the source of a top-level statement without its marker."""
    marker = _find_marker(node)
    if isinstance(node, ast.Assign | ast.AnnAssign) and isinstance(marker, ast.Call):
        return _unwrap_value(lines, marker)
    kept = [call for call in getattr(node, "decorator_list", []) if call is not marker]
    return "\n".join("\n".join(lines[span.lineno - 1 : span.end_lineno]) for span in [*kept, node])


def _unwrap_value(lines: list[str], marker: ast.Call) -> str:
    """Turn `name = solution(value, ...)` into `name = value`, keeping layout and comments."""
    value = marker.args[0]
    source = ast.get_source_segment("\n".join(lines), value) or ""
    if value.lineno > marker.lineno:
        if "\n" in source and not isinstance(value, ast.Dict | ast.List | ast.Call | ast.DictComp):
            source = f"(\n    {source}\n)"  # its line breaks may rely on the call's parentheses
        else:
            source = source.replace("\n    ", "\n")
    # Column offsets count UTF-8 bytes.
    target = lines[marker.lineno - 1].encode()[: marker.col_offset].decode()
    comment = lines[(marker.end_lineno or 0) - 1].encode()[marker.end_col_offset :].decode()
    return target + source + comment
