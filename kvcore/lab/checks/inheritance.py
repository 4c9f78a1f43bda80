"""Tell the course's code from a learner's. `check` and the grader apply the same rules."""

import sys
from collections.abc import Callable, Mapping


def is_course_code(answer: object) -> bool:
    """Return whether an answer consists only of functions and classes that the course provides."""
    if isinstance(answer, Mapping):
        answer = list(answer.values())
    if isinstance(answer, list | tuple):
        return bool(answer) and all(map(is_course_code, answer))
    module = str(getattr(answer, "__module__", ""))
    return callable(answer) and module.startswith(("kvcore.", "kvcourse."))


def find_passing_base(
    exercise_id: str, answers: tuple[object, ...], passes: Callable[[tuple[object, ...]], object]
) -> str:
    """Name a class of the course that an answer inherits, and that passes in its place, or "".

    Unlike a list of forbidden classes, this also covers the exercises that a fork adds. The
    solution of an earlier exercise may be inherited.
    """
    for index, answer in enumerate(answers):
        if not isinstance(answer, type) or is_course_code(answer):
            continue
        for base in filter(is_course_code, answer.__mro__):
            owner = getattr(sys.modules.get(base.__module__), "check", None)
            is_earlier = getattr(owner, "id", exercise_id) < exercise_id
            if not is_earlier and passes((*answers[:index], base, *answers[index + 1 :])):
                return base.__name__
    return ""
