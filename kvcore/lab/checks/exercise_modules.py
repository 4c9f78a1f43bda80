"""Find the modules of `course/kvcourse/exercises/` by the prefixes of their names.

Exercise "03b" is `lesson03_*/b_*.py`, and "b4a" is `build4_*/a_*.py`.
"""

import importlib
import re
import sys
from pathlib import Path
from types import ModuleType

_PACKAGE = "kvcourse.exercises"
_LESSON_ID = r"[b0-9][0-9]"


def import_exercise(exercise_id: str) -> ModuleType:
    """Import an exercise's module.

    Raises:
        LookupError: There is no such exercise, or the course package is missing or shadowed.
    """
    match = re.fullmatch(rf"({_LESSON_ID})([a-z])", exercise_id)
    module = _import_matching(match[1], f"{match[2]}_*.py") if match else None
    if module is None:
        raise LookupError(f"there is no exercise {exercise_id!r}")
    return module


def import_experiments(lesson: str) -> ModuleType | None:
    """Import the `experiments.py` of a lesson such as "06", or return None if it has none."""
    return _import_matching(lesson, "experiments.py") if re.fullmatch(_LESSON_ID, lesson) else None


def list_exercise_ids() -> list[str]:
    """Return the IDs of all exercises in course order, without importing them."""
    return sorted(
        path.parent.name.partition("_")[0].removeprefix("lesson").replace("build", "b")
        + path.name[0]
        for root in _import_package().__path__
        for path in Path(root).glob("*_*/[a-z]_*.py")
    )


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
    prefix = f"build{lesson[1:]}" if lesson.startswith("b") else f"lesson{lesson}"
    for root in _import_package().__path__:
        if paths := sorted(Path(root).glob(f"{prefix}_*/{file_pattern}")):
            return importlib.import_module(f"{_PACKAGE}.{paths[0].parent.name}.{paths[0].stem}")
    return None
