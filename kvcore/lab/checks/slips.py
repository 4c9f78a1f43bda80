"""Explain a rejection by a slip in Python, such as a missing `await`, whatever the exercise.

A check's own hints assume that the code does what it seems to do, so they would mislead.
"""

import ast
import inspect
import linecache
import re
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from types import FunctionType
from typing import Any

from msgspec.structs import replace

from kvcore.lab.checks.feedback import Verdict
from kvcore.lab.checks.stubs import parse_definition
from kvcore.lab.checks.traceback_text import find_functions, find_source_files

_NEVER_AWAITED = "coroutine '(?P<name>.+)' was never awaited"
_ORIGIN = r'\n.*\n  File "(?P<file>.+)", line (?P<line>\d+)'
_recordings: list[dict[str, str]] = []  # a stack, because checks can be nested


@contextmanager
def record_unawaited(answers: object) -> Iterator[dict[str, str]]:
    """Collect the names of coroutines that never ran, with the learner's line, or else ""."""
    files, own = find_source_files(answers), {f.__qualname__ for f in find_functions(answers)}
    unawaited: dict[str, str] = {}
    show, depth = warnings.showwarning, sys.get_coroutine_origin_tracking_depth()

    def record(message: Any, category: Any, *location: Any) -> None:
        # Python's location is the line that frees the coroutine, which may be unrelated.
        match = re.match(_NEVER_AWAITED + _ORIGIN, str(message))
        if match and match["file"] in files:
            file, number = match["file"], int(match["line"])
            unawaited[match["name"]] = f"line {number}, `{linecache.getline(file, number).strip()}`"
            show(str(message).partition("\n")[0], category, file, number)
        elif match and match["name"] in own:  # The check has called it.
            unawaited.setdefault(match["name"], "")
        else:
            show(message, category, *location)

    _recordings.append(unawaited)
    sys.set_coroutine_origin_tracking_depth(1)
    try:
        with warnings.catch_warnings():
            warnings.filterwarnings("default", _NEVER_AWAITED)
            warnings.showwarning = record  # type: ignore[assignment]
            yield unawaited
    finally:
        sys.set_coroutine_origin_tracking_depth(depth)
        _recordings.pop()


def note_returned_call(value: object) -> None:
    """Record that a plain function has returned a call of nats-py, which the check then awaits."""
    name = value.__qualname__ if inspect.iscoroutine(value) else ""
    if _recordings and name.startswith(("KeyValue.", "JetStreamContext.")):
        _recordings[-1][name] = "the `return` of a plain `def`"


def diagnose_slip(
    verdict: Verdict, answers: object, solutions: object, unawaited: dict[str, str]
) -> Verdict:
    """Return the rejection, with another hint if a slip explains it."""
    observed = verdict.observed
    expected = {function.__name__: function for function in find_functions(solutions)}
    pairs = [(f, expected[f.__name__]) for f in find_functions(answers) if f.__name__ in expected]
    has_coroutine = bool(re.search("coroutine object|'coroutine'|is a coroutine", observed))

    for name, place in unawaited.items():
        if place:
            observed = f"{name.rpartition('.')[2]}() is not awaited at {place}; {observed}"
            return replace(verdict, observed=observed, hint="await")
    for function, solution in pairs:
        # A learner may await a helper method that a solution calls directly.
        is_called = has_coroutine or function.__qualname__ in unawaited
        if is_called and is_needlessly_async(function, solution):
            observed = f"{function.__qualname__} is an `async def`; {observed}"
            return replace(verdict, observed=observed, hint="async")
    if has_coroutine:
        return replace(verdict, hint="await")

    if verdict.hint in ("error", "loop", "wait"):
        return verdict
    if re.search("returned <(built-in|bound) method ", observed):
        return replace(verdict, hint="uncalled")
    for function, solution in pairs if "None" in observed else ():
        if "print" in function.__code__.co_names and _returns(solution) and not _returns(function):
            return replace(verdict, hint="prints")
    return verdict


def is_needlessly_async(answer: object, solution: object) -> bool:
    """Return whether the answer is an `async def`, although the solution is a plain function."""
    is_plain = inspect.isfunction(solution) and not inspect.iscoroutinefunction(solution)
    return is_plain and inspect.iscoroutinefunction(answer)


def _returns(function: FunctionType) -> bool:
    """Return whether a function may return a value other than None."""
    definition = parse_definition(function)
    return definition is None or any(
        isinstance(node, ast.Return)
        and not re.match(r"return( None)?$|return print\(", ast.unparse(node))
        for node in ast.walk(definition)
    )
