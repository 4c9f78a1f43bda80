"""Recognize a submission's code that reaches for the solutions, or that was pasted from one."""

import ast
import re
from collections.abc import Iterator

from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise import get
from kvcore.lab.exercise_modules import import_exercise

# Solutions are in modules such as `a_lock`. The fleet example implements lesson 16's components.
_SOLUTION_ACCESS = (
    r"right_answers|import_exercise|examples.fleet|kvcourse.*\b[a-z]_[a-z]"
    # Each of these modules has a class that passes a build.
    r"|\b(from|import) .*\b(small_raft|kvcore_(store|log|raft))\b|kvcourse.*\breference\b"
)


def shows_solutions(code: str, lesson: str, exercise_ids: list[str]) -> bool:
    """Return whether the lines that `code` adds to the text of `lesson` use a solution."""
    signs, known_lines = [_SOLUTION_ACCESS], set(lesson.splitlines())
    if re.search(r"\bexec\b", code):  # Reading source code is harmless.
        signs.append("getsource")
    for key in exercise_ids:
        # A student's variable may have the name of a solution's module.
        module = import_exercise(key).__name__.rpartition(".")[2]
        signs.append(rf"(\bimport .*|^\s+(?=\w+( as \w+)?,?\)?$)|[./])\b{module}\b")
        for title, imports in _outline_solutions(key):
            signs += [re.escape(f'"""{title}')] if title not in lesson else []
            known_lines.update(imports)
    pattern = re.compile("|".join(signs))
    new_lines = set(code.splitlines()) - known_lines
    return any(pattern.search(line) for line in new_lines if not line.lstrip().startswith("#"))


def _outline_solutions(exercise_id: str) -> Iterator[tuple[str, list[str]]]:
    """Yield the title of each solving function or class, and the imports that `reveal` prints."""
    for answer in right_answers(exercise_id):
        imports = re.findall(r"(?m)^from .*", answer.source)
        for node in ast.parse(answer.source).body:
            if getattr(node, "name", "") in get(exercise_id).names:
                docstring = ast.get_docstring(node) or ""  # type: ignore[arg-type]
                yield docstring.partition("\n")[0], imports
