"""Redirect the calls that application code makes to the standard library.

Application code is the test, the application and their libraries, while they run on the virtual
loop. kvcore, development tools and other threads always reach the real function.

A module that is first imported during a run also reaches the real function while it loads, unless
it is re-imported for every process. Otherwise, the run that loads it would differ from the rest.
"""

import gc
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from datetime import datetime
from functools import cache, partial, update_wrapper
from types import BuiltinFunctionType, FrameType, FunctionType, MethodType, ModuleType
from typing import Any, Literal
from weakref import WeakKeyDictionary

from kvcore.sim.runtime.loop import VirtualLoop, get_virtual_loop
from kvcore.sim.runtime.user_clocks import UserClock
from kvcore.testing.bindings import Namespace, ValueBinding, find_bindings
from kvcore.testing.reimport import is_in_packages

_TOOLS = (
    *("_pytest", "execnet", "pluggy", "pytest_timeout", "xdist"),
    *("IPython", "comm", "ipykernel", "ipywidgets", "jupyter_client", "pyodide_kernel", "tqdm"),
    *("_pydev_bundle", "_pydevd_bundle", "bdb", "coverage", "debugpy", "pdb", "pydevd"),
    *("psutil", "tempfile"),  # they need the real process ID and unique file names
)
_FORWARDING_MODULES = ("time_machine", __name__)
_FORWARDING_FUNCTIONS = ("run_in_executor", "_run_job")
_SOURCE_MODULES = ("time", "posix", "nt", "_socket", "asyncio.runners", "asyncio.events")
_FUNCTION_TYPES = (BuiltinFunctionType, FunctionType, UserClock, partial)

_active: dict[VirtualLoop | None, "CallRouter"] = {}
_scans: WeakKeyDictionary[ModuleType, tuple[int, list[ValueBinding]]] = WeakKeyDictionary()


class CallRouter(ExitStack):
    """The substitutes for one run. Closing the router restores everything that it replaced."""

    def __init__(self, loop: VirtualLoop, reimport: Sequence[str], extra: Iterable[Namespace]):
        super().__init__()
        self.loop = loop
        self.substitutes: dict[tuple[object, str], Callable[..., Any]] = {}
        self._reimport = reimport
        # They run at arbitrary moments. Hypothesis installs one that reads the clock.
        self._gc_callbacks = [getattr(each, "__code__", None) for each in gc.callbacks]
        self._imports: dict[tuple[str, str], list[ValueBinding]] = {}
        for binding in _find_imported_names(extra):
            if _is_replaceable(value := binding.read()):
                self._imports.setdefault((value.__module__, value.__name__), []).append(binding)

    def intercept(self, owner: Any, name: str, substitute: Callable[..., Any]) -> None:
        """Send application calls of a module's function or a class's method to `substitute`."""
        self.substitutes[owner, name] = substitute
        is_method = isinstance(owner, type) and not isinstance(getattr(owner, name), MethodType)
        wrapper = _RoutedMethod if is_method else _RoutedFunction
        self.replace(owner, name, wrapper(owner, name))

    def replace(self, owner: Any, name: str, value: object) -> None:
        """Replace an attribute for all callers, also where it has been imported by name."""
        if isinstance(owner, ModuleType):
            for module in (owner.__name__, getattr(vars(owner)[name], "__module__", "")):
                for binding in self._imports.pop((module, name), ()):
                    self.callback(binding.write, binding.read())
                    binding.write(value)
        if name in vars(owner):
            self.callback(setattr, owner, name, vars(owner)[name])
        else:
            self.callback(delattr, owner, name)
        setattr(owner, name, value)

    def find_application_frames(self, frame: FrameType | None) -> list[FrameType]:
        """Return the application frames behind a call, innermost first, or [] for other callers."""
        frames: list[FrameType] = []
        while frame is not None and frame.f_code.co_qualname != "Handle._run":
            module = frame.f_globals.get("__name__") or ""
            kind = _classify_module(module)
            if kind == "kvcore" and frame.f_code.co_name not in _FORWARDING_FUNCTIONS:
                break
            if kind == "tool" or (_is_import(frame) and not is_in_packages(module, self._reimport)):
                return []
            if kind == "application":
                if frame.f_code in self._gc_callbacks:
                    return []
                frames.append(frame)
            frame = frame.f_back
        return frames


@contextmanager
def route_calls(
    loop: VirtualLoop, reimport: Sequence[str], namespaces: Iterable[Namespace]
) -> Iterator[CallRouter]:
    """Activate a router for the application code on `loop`."""
    with CallRouter(loop, reimport, namespaces) as router:
        router.callback(_active.pop, loop)
        _active[loop] = router
        yield router


def find_router(caller: FrameType) -> CallRouter | None:
    """Return the active router if `caller` runs on behalf of application code."""
    router = _active.get(get_virtual_loop())
    return router if router and router.find_application_frames(caller) else None


class _RoutedFunction:
    """A wrapper that is not tied to one run, because a module may import it by name and keep it."""

    def __init__(self, owner: object, name: str) -> None:
        update_wrapper(self, getattr(owner, name), updated=())
        self._real = getattr(owner, name)
        self._key = (owner, name)

    def __call__(self, /, *args: Any, **options: Any) -> Any:
        __tracebackhide__ = True
        router = find_router(sys._getframe(1))  # noqa: SLF001
        function = router.substitutes.get(self._key, self._real) if router else self._real
        return function(*args, **options)

    def __deepcopy__(self, _memo: object) -> "_RoutedFunction":
        return self


class _RoutedMethod(_RoutedFunction):
    def __get__(self, instance: object, _owner: type | None = None) -> Callable[..., Any]:
        return self if instance is None else MethodType(self, instance)


@cache
def _classify_module(name: str) -> Literal["application", "kvcore", "neutral", "tool"]:
    package = name.partition(".")[0]
    if package in _TOOLS:
        return "tool"
    if package in sys.stdlib_module_names or name in _FORWARDING_MODULES:
        return "neutral"
    return "kvcore" if package == "kvcore" else "application"


def _is_import(frame: FrameType) -> bool:
    return (
        frame.f_code.co_name == "<module>"
        and frame.f_back is not None
        and frame.f_back.f_code.co_filename.startswith("<frozen importlib")
    )


def _is_replaceable(value: Any) -> bool:
    return value is datetime or (
        type(value) in _FUNCTION_TYPES and value.__module__ in _SOURCE_MODULES
    )


def _find_imported_names(namespaces: Iterable[Namespace]) -> Iterator[ValueBinding]:
    scan = partial(find_bindings, matches=_is_replaceable)
    for namespace in namespaces:
        yield from scan(namespace)
    for name, module in list(sys.modules.items()):
        # Reading an attribute of a subclass can trigger a lazy import.
        if type(module) is ModuleType and _classify_module(name) == "application":
            size, bindings = _scans.get(module, (0, []))
            if size != len(vars(module)) or name == "__main__":
                bindings = list(scan(vars(module)))
                _scans[module] = (len(vars(module)), bindings)
            yield from bindings
