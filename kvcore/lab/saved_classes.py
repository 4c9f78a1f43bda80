"""Carry the classes of the builds to other notebooks and to real servers, as plain files."""

import atexit
import re
import shutil
import sys
from pathlib import Path
from tempfile import mkdtemp

from kvcore.atomic_files import write_atomically
from kvcore.lab import progress_file
from kvcore.lab.checks.feedback import clip, print_message
from kvcore.lab.checks.traceback_text import find_functions
from kvcore.lab.class_source import IncompleteClassError, extract_module
from kvcore.server.config.load_class import LoadError, load_class

CLASS_NAMES = {"my_store.py": "Store", "my_log.py": "Log", "my_raft.py": "MyRaft"}  # by file


def save_class(cls: type, name: str = "my_raft.py") -> str:
    """Save a class beside the notebooks, with its imports and the helpers in its cell.

    A file that differs is backed up, for example as `my_raft.old-1.py`. A reference solution goes
    to a temporary folder instead, as does any class while `KVCOURSE_PROGRESS=off`.

    Returns:
        `FILE:CLASS`, the value for `kvcore serve --consensus`.

    Raises:
        TypeError: `cls` is not a class.
        IncompleteClassError: The class needs something that the file would lack.
        OSError: The file cannot be written. Its previous content is intact.

    Example:
        >>> save_class(Store, "my_store.py")
    """
    __tracebackhide__ = True
    if not isinstance(cls, type):
        raise TypeError(f"save_class() expects a class, not {cls!r}")

    own_file = None if cls.__module__.startswith("kvcourse.") else _locate_file(name)
    file, module_file = own_file or _make_temporary_folder() / name, _find_module_file(cls)
    if module_file == file or _has_methods_in(cls, file):
        alias = CLASS_NAMES.get(name, cls.__name__)
        message = f"{name} already defines {cls.__name__}."
        if alias != cls.__name__:
            message += f" It must also have the line `{alias} = {cls.__name__}`."
        print_message(message)
        return f"{file}:{cls.__name__}"

    source = _build_source(cls, name, is_imported=module_file is not None)
    imports_file = re.search(rf"(?m)^\s*(from|import) {re.escape(file.stem)}\b", source)
    if own_file and (imports_file or any(_has_methods_in(base, file) for base in cls.__mro__)):
        raise IncompleteClassError(
            f"{cls.__name__} depends on your own {name}, which saving it would replace. "
            "Move the class into that file, or rename the file."
        )

    file.parent.mkdir(parents=True, exist_ok=True)
    backup = write_atomically(file, source.encode(), back_up=True)
    if own_file:
        previous = f" The previous version is {backup.name}." if backup else ""
        print_message(f"Saved {cls.__name__} to {name}.{previous}")
    else:
        print_message("Nothing was saved to your folder.")
    return f"{module_file or file}:{cls.__name__}"


def load_saved(name: str) -> object:
    """Return the class in a file that a build saved, or else print why not and return `...`.

    Raises:
        ValueError: No build saves a file with this name.

    Example:
        >>> store = use("b1b", load_saved("my_store.py"))
    """
    if name not in CLASS_NAMES:
        raise ValueError(f"no build saves {name!r}; choose from {', '.join(CLASS_NAMES)}")
    file = _locate_file(name)
    if file is None or not file.exists():
        print_message(f"You have not saved {name} yet.")
        return ...
    try:
        return load_class(f"{file}:{CLASS_NAMES[name]}")
    except LoadError as error:
        print_message(f"{name} could not be loaded: {clip(str(error).replace(str(file), name))}")
        return ...


def _locate_file(name: str) -> Path | None:
    """Return a path in the learner's folder. Grading and nbval have no such folder."""
    progress = progress_file.path()
    return progress and (progress.parent / name).resolve()


def _make_temporary_folder() -> Path:
    folder = mkdtemp(prefix="kvcourse-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return Path(folder)


def _find_module_file(cls: type) -> Path | None:
    """Return the file of the module from which a class was imported, or None for a cell's class."""
    module = sys.modules.get(cls.__module__)
    file = getattr(module, "__file__", None)
    is_imported = cls.__module__ != "__main__" and hasattr(module, cls.__name__)
    return Path(file).resolve() if file and is_imported else None


def _has_methods_in(cls: type, file: Path) -> bool:
    return any(Path(each.__code__.co_filename).resolve() == file for each in find_functions(cls))


def _build_source(cls: type, name: str, *, is_imported: bool) -> str:
    __tracebackhide__ = True
    source = (
        f"from {cls.__module__} import {cls.__name__}\n" if is_imported else extract_module(cls)
    )
    alias = CLASS_NAMES.get(name, cls.__name__)
    return source if alias == cls.__name__ else f"{source}\n\n{alias} = {cls.__name__}\n"
