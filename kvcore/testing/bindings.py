"""Find and replace the references that code holds to an imported object.

Patching `time.monotonic` does not affect `from time import monotonic`, a default argument such as
`clock=time.monotonic`, or a dataclass's `default_factory`. Each of those is a separate binding.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from types import CellType, FunctionType
from typing import Any, NamedTuple

Namespace = dict[str, Any]


class ValueBinding(NamedTuple):
    """A place that holds a reference: a variable, a class attribute or a default argument."""

    read: Callable[[], Any]
    write: Callable[[Any], None]


def bind_item(namespace: Namespace, name: str) -> ValueBinding:
    """Return the binding of a dictionary entry, which reads as None if it is missing."""
    return ValueBinding(partial(namespace.get, name), partial(namespace.__setitem__, name))


def find_bindings(namespace: Namespace, matches: Callable[[Any], bool]) -> Iterator[ValueBinding]:
    """Yield the matching bindings in a module's globals and in its own functions and classes."""
    for name, value in list(namespace.items()):
        # `isinstance` would evaluate lazy proxies.
        if matches(value):
            yield bind_item(namespace, name)
        elif type(value) is FunctionType and value.__globals__ is namespace:
            yield from find_function_bindings(value, matches)
        elif issubclass(type(value), type) and value.__module__ == namespace.get("__name__"):
            yield from _find_class_bindings(value, matches)


def find_function_bindings(
    function: FunctionType, matches: Callable[[Any], bool]
) -> Iterator[ValueBinding]:
    """Yield the matching default arguments and closure variables of a function."""
    for index, value in enumerate(function.__defaults__ or ()):
        if matches(value):
            yield _bind_default(function, index)
    keyword_defaults = function.__kwdefaults__ or {}
    for name, value in keyword_defaults.items():
        if matches(value):
            yield bind_item(keyword_defaults, name)
    for cell in function.__closure__ or ():
        if matches(_read_cell(cell)):
            yield ValueBinding(partial(_read_cell, cell), partial(setattr, cell, "cell_contents"))


def _find_class_bindings(cls: type, matches: Callable[[Any], bool]) -> Iterator[ValueBinding]:
    for name, value in list(vars(cls).items()):
        if matches(value):
            yield ValueBinding(partial(vars(cls).get, name), partial(type.__setattr__, cls, name))
        elif type(value) is FunctionType:
            yield from find_function_bindings(value, matches)


def _bind_default(function: Any, index: int) -> ValueBinding:
    def write(value: object) -> None:
        defaults = function.__defaults__
        function.__defaults__ = (*defaults[:index], value, *defaults[index + 1 :])

    return ValueBinding(lambda: function.__defaults__[index], write)


def _read_cell(cell: CellType) -> object:
    with suppress(ValueError):  # the variable is not assigned yet
        return cell.cell_contents
    return None
