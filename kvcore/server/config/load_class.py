"""Load a class from a user's Python file, as in `--consensus raft.py:MyRaft`."""

import sys
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from traceback import extract_tb
from typing import Any


class LoadError(Exception):
    """A user's class cannot be loaded. For an error in the file, the message gives the line."""


def load_class(reference: str) -> Any:
    """Execute the file in a `FILE:CLASS` reference and return the class.

    Raises:
        LoadError: The reference is malformed, the file or class is missing, or the file raises.
    """
    file, colon, name = reference.rpartition(":")
    if not colon or not name.isidentifier():
        raise LoadError(f"{reference!r} is not FILE:CLASS, such as raft.py:MyRaft")

    path = Path(file).resolve()
    module_name = f"custom_{path.stem}"  # a file named random.py must not replace that module
    spec = spec_from_file_location(module_name, path)
    if not path.is_file() or spec is None or spec.loader is None:
        raise LoadError(f"there is no Python file {file}")

    module = module_from_spec(spec)
    sys.modules[module_name] = module  # dataclasses look up their module here
    if str(path.parent) not in sys.path:
        sys.path.append(str(path.parent))  # for helper modules; last, so that they shadow nothing
    try:
        spec.loader.exec_module(module)
    except Exception as error:  # user code can raise anything
        lines = [
            frame.lineno for frame in extract_tb(error.__traceback__) if frame.filename == str(path)
        ]
        line = getattr(error, "lineno", None) or (lines[-1] if lines else 0)
        raise LoadError(f"{file}, line {line}: {type(error).__name__}: {error}") from error

    if not isinstance(loaded_class := getattr(module, name, None), type):
        classes = [
            key for key, value in vars(module).items() if _is_class_defined_in(value, module_name)
        ]
        raise LoadError(f"{file} has no class {name}; it has {', '.join(classes) or 'none'}")
    return loaded_class


def _is_class_defined_in(value: object, module: str) -> bool:
    return isinstance(value, type) and value.__module__ == module
