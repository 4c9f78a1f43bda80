"""Find the modules of `course/kvcourse/exercises/` by the prefixes of their names.

Exercise "04b" is `lesson04_*/b_*.py`, "b4a" is `build4_*/a_*.py`, and "x1a" is `extra1_*/a_*.py`.
"""

import importlib
import re
import sys
from pathlib import Path
from types import ModuleType

from kvcore.lessons import number

_PACKAGE = "kvcourse.exercises"
_LESSON_ID = r"[bx0-9][0-9]"
_FOLDER_PREFIXES = {"b": "build", "x": "extra"}


def import_exercise(exercise_id: str) -> ModuleType:
    """Import an exercise's module.

    Raises:
        LookupError: There is no such exercise, or the course package is missing or shadowed.
    """
    match = re.fullmatch(rf"({_LESSON_ID})([a-z])", str(exercise_id))
    module = _import_matching(match[1], f"{match[2]}_*.py") if match else None
    if module is None:
        raise LookupError(f'there is no exercise {exercise_id!r}; use an ID such as "02a" or "b1a"')
    return module


def list_exercise_ids() -> list[str]:
    """Return the IDs of all exercises in course order, without importing them."""
    return sorted(
        number(Path(path.parent.name.removeprefix("lesson"))) + path.name[0]
        for root in _import_package().__path__
        for path in Path(root).glob("*_*/[a-z]_*.py")
    )


def get_check_version(exercise_id: str) -> int:
    """Return the current version of an exercise's check."""
    _import_package()  # names the cause if the course is missing or shadowed
    return int(sys.modules["kvcourse"].CHECK_VERSIONS.get(exercise_id, 1))


def _import_package() -> ModuleType:
    try:
        return importlib.import_module(_PACKAGE)
    except ModuleNotFoundError:
        # A kernel that `kvcore lab` did not start searches the notebook's folder first.
        if file := getattr(sys.modules.get("kvcourse"), "__file__", None):
            message = f"{file} shadows the `kvcourse` package. Rename it and restart the kernel."
        else:
            message = "The `kvcourse` package with the exercises is missing. Reinstall kvcore."
        raise LookupError(message) from None


def _import_matching(lesson: str, file_pattern: str) -> ModuleType | None:
    prefix = _FOLDER_PREFIXES.get(lesson[0], f"lesson{lesson[0]}") + lesson[1]
    for root in _import_package().__path__:
        if paths := sorted(Path(root).glob(f"{prefix}_*/{file_pattern}")):
            return importlib.import_module(f"{_PACKAGE}.{paths[0].parent.name}.{paths[0].stem}")
    return None
