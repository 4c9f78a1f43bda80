"""Find state that an answer keeps between calls, such as a global counter or a class attribute.

A check calls an answer for many unrelated cases, so such state makes a case fail that would pass
alone. Only numbers, text and the top level of built-in containers are followed. Copying or
comparing anything else, even a subclass, would run the learner's code outside the sandbox.
"""

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from copy import copy
from types import CodeType, FunctionType
from typing import Any, TypeAlias

from kvcore.lab.checks.traceback_text import find_functions

_SCALARS = (bool, int, float, str, bytes, type(None))
_CONTAINERS = (list, dict, set, deque, bytearray, Counter, OrderedDict, defaultdict)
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
    return type(value) in (tuple, *_SCALARS, *_CONTAINERS) and not name.startswith("__")


def _copy(value: object) -> object:
    if type(value) is tuple:  # such as default arguments
        return tuple(map(_copy, value))
    return copy(value) if type(value) in _CONTAINERS else value


def _is_same(first: Any, second: Any) -> bool:
    if first is second or type(first) is not type(second):
        return first is second
    if type(first) is tuple:
        return len(first) == len(second) and all(map(_is_same, first, second))
    if type(first) in _CONTAINERS:
        return _list_item_ids(first) == _list_item_ids(second)
    return type(first) in _SCALARS and bool(first == second)


def _list_item_ids(container: Any) -> list[int]:
    values = container.values() if isinstance(container, dict) else ()
    return [*sorted(map(id, container)), *map(id, values)]  # A copy of a set has another order.
