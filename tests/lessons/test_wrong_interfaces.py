"""A check blames the answer, and not itself, if the answer has the wrong interface."""

import gc

import pytest

from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise import get, grade
from kvcore.lab.checks.traceback_text import find_functions
from kvcore.lab.exercise_modules import list_exercise_ids
from tests.support.grading import TIMEOUT_FACTOR

FUNCTIONS = {
    "plain": "def {name}(*args, **options): return len(args)",
    "async": "async def {name}(*args, **options): return len(args)",
    "no parameters": "def {name}(): return 1",
    "no methods": "def {name}(*args, **options): return len(args)",
}


def imitate(solution, mistake):
    """Return a function, class or dict like `solution`, whose functions all have the mistake."""
    if isinstance(solution, dict):
        return {key: imitate(value, mistake) for key, value in solution.items()}
    if isinstance(solution, tuple | list):
        return type(solution)(imitate(item, mistake) for item in solution)
    source = FUNCTIONS[mistake].format(name="Answer")
    if isinstance(solution, type):
        names = [] if mistake == "no methods" else [n for n in dir(solution) if n[0] != "_"]
        methods = [FUNCTIONS[mistake].format(name=name) for name in names]
        constructor = "def __init__(self, *args): self.args = args"
        source = "\n    ".join(["class Answer:", constructor, *methods])
    namespace = {"__name__": "__main__"}
    exec(compile(source, "<answer>", "exec"), namespace)
    return namespace["Answer"]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:coroutine .*Answer.* was never awaited")
@pytest.mark.usefixtures("paused_gc")  # the warning fails if collected in a namedtuple constructor
def test_wrong_interface_is_rejected():
    not_rejected = []
    for key in list_exercise_ids():
        solution = right_answers(key)[0].ordered(get(key).names)
        for mistake in FUNCTIONS if find_functions(solution) else ():
            result = grade(key, imitate(solution, mistake), timeout_factor=TIMEOUT_FACTOR)
            if result.status != "NOT YET" or result.hint_id.endswith(".unexpected"):
                not_rejected.append(f"{mistake}: {result.text}")
    gc.collect()  # or an unawaited coroutine warns in a later test, outside the filter above
    assert not_rejected == []
