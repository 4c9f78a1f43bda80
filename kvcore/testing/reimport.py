"""Give each simulated process its own copy of the packages that a test names.

Real processes share no module or class variables, and lose them when they restart. While a callback
of a simulated process runs, `sys.modules` therefore holds that process's copies, so imports inside
functions find them too. Whatever the test's module imported from the packages is swapped as well,
so a worker that is defined next to the test also uses the copies. The test keeps the originals.
"""

import importlib
import inspect
import pkgutil
import sys
from collections.abc import Sequence
from functools import partial
from types import FunctionType, MethodType, ModuleType
from typing import Any

from kvcore.sim.runtime.application_loop import OWNER
from kvcore.testing.bindings import ValueBinding, bind_item, find_bindings, find_function_bindings


def is_in_packages(module: str, packages: Sequence[str]) -> bool:
    """Return whether a module is one of `packages`, or inside one of them."""
    return any(module == name or module.startswith(f"{name}.") for name in packages)


def import_originals(packages: Sequence[str]) -> None:
    """Import the packages before a run, so that every run starts with the same modules loaded.

    Raises:
        ModuleNotFoundError: A package is not installed.
        TypeError: `packages` is a string.
        ValueError: A package cannot be re-imported.
    """
    if isinstance(packages, str):
        raise TypeError(f"reimport takes a list of packages, such as [{packages!r}].")
    for name in packages:
        if name.partition(".")[0] in {"__main__", "kvcore", "nats", *sys.stdlib_module_names}:
            raise ValueError(f"Cannot re-import {name!r}, because the simulator depends on it.")
        importlib.import_module(name)


def load_main(packages: Sequence[str], test: object, main: Any) -> Any:
    """Import `packages` for the process that is starting, and return its copy of `main`.

    Raises:
        TypeError: `main` is a closure or a bound method that is tied to the original package.
    """
    owner = OWNER.get()
    if packages and owner is not None:
        copies = _PackageCopies(packages)
        owner.swap_modules = copies.swap
        copies.swap()
        main = copies.load(main, test)
    return pkgutil.resolve_name(main) if isinstance(main, str) else main


class _PackageCopies:
    """The private modules of one process, from its start until it exits."""

    def __init__(self, packages: Sequence[str]) -> None:
        self._packages = packages
        self._names: list[str] = []
        self._module_count = 0
        # The values that are swapped out: the copies, or the originals while the process runs.
        self._modules: dict[str, ModuleType] = {}
        self._values: list[tuple[ValueBinding, object]] = []
        for parent, _, child in (name.rpartition(".") for name in packages):
            if parent and not is_in_packages(parent, packages):
                binding = bind_item(vars(sys.modules[parent]), child)
                self._values.append((binding, binding.read()))

    def load(self, main: Any, test: object) -> Any:
        """Import the packages and return this process's copy of `main`. Call `swap` first."""
        for name in self._packages:
            importlib.import_module(name)
        origins = self._index_originals()
        for function in (unwrap_function(main), unwrap_function(test)):
            if isinstance(function, FunctionType) and function.__module__ not in self._modules:
                self._redirect_imports(function, origins)
        copy = _find_copy(main, origins)
        original = unwrap_function(copy)
        if any(getattr(original, "__globals__", None) is vars(m) for m in self._modules.values()):
            raise TypeError(
                f"Cannot re-import {original.__qualname__}, because the test created it. "
                "Create it inside the function that you pass to sim.spawn()."
            )
        return copy

    def _redirect_imports(
        self, function: FunctionType, origins: dict[int, tuple[str, str]]
    ) -> None:
        def matches(value: object) -> bool:
            return id(value) in origins

        for bindings in (
            find_bindings(function.__globals__, matches),
            find_function_bindings(function, matches),
        ):
            for binding in bindings:
                self._values.append((binding, binding.read()))
                binding.write(_find_copy(binding.read(), origins))

    def _index_originals(self) -> dict[int, tuple[str, str]]:
        """Map the identity of each module and stateful global to its module and variable name."""
        origins = {
            id(value): (module_name, name)
            for module_name, module in self._modules.items()
            for name, value in vars(module).items()
            if not name.startswith("__") and self._is_stateful(value)
        }
        return origins | {id(module): (name, "") for name, module in self._modules.items()}

    def _is_stateful(self, value: object) -> bool:
        if isinstance(value, type | FunctionType):
            return value.__module__ in self._modules
        # Unrelated modules can share one constant, and the identity says nothing about its origin.
        return isinstance(value, dict | list | set | MethodType) or (
            type(value).__module__ not in ("builtins", "typing", "__future__", "logging")
        )

    def swap(self) -> None:
        """Exchange the originals and the copies, before and after each callback."""
        if len(sys.modules) != self._module_count:
            prefixes = tuple(self._packages)
            self._names = [
                name
                for name in list(sys.modules)
                if name.startswith(prefixes) and is_in_packages(name, prefixes)
            ]
        outgoing = {name: sys.modules.pop(name) for name in self._names if name in sys.modules}
        sys.modules.update(self._modules)
        self._names = list(self._modules)
        self._modules = outgoing
        self._module_count = len(sys.modules)
        for index, (binding, value) in enumerate(self._values):
            self._values[index] = (binding, binding.read())
            binding.write(value)


def unwrap_function(function: Any) -> Any:
    """Return the function behind partials, bound methods and decorators."""
    while isinstance(function, partial):
        function = function.func
    return inspect.unwrap(getattr(function, "__func__", function))


def _find_copy(value: Any, origins: dict[int, tuple[str, str]]) -> Any:
    if id(value) in origins:
        module_name, name = origins[id(value)]
        module = importlib.import_module(module_name)
        return getattr(module, name, value) if name else module
    if isinstance(value, partial):
        return partial(_find_copy(value.func, origins), *value.args, **value.keywords)
    if isinstance(value, MethodType) and id(value.__self__) in origins:
        return getattr(_find_copy(value.__self__, origins), value.__name__)
    return value
