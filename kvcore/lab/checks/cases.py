"""Remember which case of a check failed, so that `replay` can run it alone.

By default, a case is a whole seed. A check that runs many cases per seed can be more precise:

    run_case(f"the schedule {name}", partial(run_schedule, schedule, seed), answer)
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from kvcore.lab.checks.traceback_text import walk_causes
from kvcore.structs import FrozenStruct

_ATTRIBUTE = "_failed_case"


class CheckCase(FrozenStruct):
    """A part of a check. `run` takes the answer, which may have been edited, and raises to fail."""

    title: str
    run: Callable[[Any], object]


@contextmanager
def mark_case(title: str, run: Callable[[Any], object]) -> Iterator[None]:
    """Declare that `run` reproduces any failure inside this block. The innermost block wins."""
    try:
        yield
    except BaseException as error:  # a time limit raises KeyboardInterrupt
        setattr(error, _ATTRIBUTE, find_case(error) or CheckCase(title, run))
        raise


def run_case(title: str, run: Callable[[Any], object], learner: object) -> None:
    """Call `run(learner)` as a case of its own."""
    with mark_case(title, run):
        run(learner)


def find_case(error: BaseException | None) -> CheckCase | None:
    """Return the case in which an error or one of its causes was raised, if it was marked."""
    cases = (getattr(cause, _ATTRIBUTE, None) for cause in walk_causes(error))
    return next(filter(None, cases), None)
