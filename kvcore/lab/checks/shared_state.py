"""Find state that an answer keeps between calls, such as a global counter or a class attribute.

A check calls an answer for many unrelated cases, so such state makes a case fail that would pass
alone. Only numbers, text and the top level of built-in containers are followed.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from copy import copy
from types import CodeType, FunctionType
from typing import TypeAlias

from kvcore.lab.checks.traceback_text import find_functions

_CONTAINERS = (list, dict, set, deque, bytearray)
_Variable: TypeAlias = tuple[str, object, str]  # a label, its owner and the attribute's name


class _Globals:
    """A function's global variables as attributes."""

    def __init__(self, function: FunctionType) -> None:
        self.__dict__ = function.__globals__


class SharedState:
    """The variables that outlive a call of some answers, with their values before any check."""

    def __init__(self, answers: tuple[object, ...]) -> None:
        self.answers = answers
        self._variables = list(_find_variables(answers))
        self._before: dict[str, object] = {}
        self._original: dict[str, object] = {}  # only those that a check has changed

    def start_check(self) -> None:
        """Remember the current values."""
        self._before = self._read()

    def end_check(self) -> None:
        """Note which variables have changed since `start_check`."""
        for label, value in self._read().items():
            if label in self._before and not _is_same(value, self._before[label]):
                self._original.setdefault(label, self._before[label])

    def find_cause(self, passes: Callable[[], bool]) -> str:
        """Name the changed variables if a case passes only with their original values."""
        current = {label: value for label, value in self._read().items() if label in self._original}
        if (
            current
            and self._call_with(self._original, passes)
            and not self._call_with(current, passes)
        ):
            return " and ".join(current)
        return ""

    def _read(self) -> dict[str, object]:
        return {
            label: _copy(getattr(owner, name))
            for label, owner, name in self._variables
            if hasattr(owner, name)
        }

    def _call_with(self, values: dict[str, object], function: Callable[[], bool]) -> bool:
        with ExitStack() as stack:
            for label, owner, name in self._variables:
                if label in values and hasattr(owner, name):
                    stack.callback(setattr, owner, name, getattr(owner, name))
                    setattr(owner, name, _copy(values[label]))
            return function()


def _find_variables(answers: tuple[object, ...]) -> Iterator[_Variable]:
    for owner in (base for it in answers if isinstance(it, type) for base in it.__mro__):
        names = [name for name, value in vars(owner).items() if _is_data(name, value)]
        yield from ((f"`{owner.__name__}.{name}`", owner, name) for name in names)

    functions = find_functions(answers)
    for function in functions:  # The loop appends the helpers that it finds.
        yield f"a default argument of `{function.__name__}`", function, "__defaults__"
        for name in list_names(function.__code__):
            value = function.__globals__.get(name, ...)
            if _is_data(name, value):
                yield f"`{name}`", _Globals(function), name
            is_helper = (
                isinstance(value, FunctionType) and value.__globals__ is function.__globals__
            )
            if is_helper and value not in functions:
                functions += find_functions(value)


def list_names(code: CodeType) -> list[str]:
    """Return the global and attribute names that code uses, also in its nested functions."""
    inner = (constant for constant in code.co_consts if isinstance(constant, CodeType))
    return [*code.co_names, *(name for each in inner for name in list_names(each))]


def _is_data(name: str, value: object) -> bool:
    kinds = (int, float, str, bytes, tuple, type(None), *_CONTAINERS)
    return isinstance(value, kinds) and not name.startswith("__")


def _copy(value: object) -> object:
    if type(value) is tuple:  # such as default arguments
        return tuple(map(_copy, value))
    return copy(value) if isinstance(value, _CONTAINERS) else value


def _is_same(first: object, second: object) -> bool:
    try:
        return bool(first is second or first == second)
    except (TypeError, ValueError):  # Arrays have no truth value.
        return False
