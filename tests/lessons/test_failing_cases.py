"""The checks of lessons 01 to 09 replay only what failed, and 03a applies its stated limits."""

import asyncio
from contextlib import suppress

import pytest
from nats.js.errors import KeyWrongLastSequenceError

from kvcore.lab.authoring import Rejected
from kvcore.lab.checks.exercise import get, grade
from tests.support.grading import TIMEOUT_FACTOR
from tests.support.wrong_answers import edit_solution

pytestmark = pytest.mark.slow


class Spy:
    """A function that counts its calls, including those of the copies that 04b makes."""

    def __init__(self, function):
        self.function, self.call_count = function, 0

    def __call__(self, *arguments):
        self.call_count += 1
        return self.function(*arguments)

    def __deepcopy__(self, _memo):
        return self


@pytest.mark.parametrize(
    ("key", "old", "new", "call_count"),
    [
        ("01a", "backslashreplace", "ignore", 1),
        ("02a", "message.data, message.seq", "message.data, len(stream)", 1),
        ("03a", "== 30", "== 52", 1),
        ("03a", "rejections == 30", "True", 2),  # one call on each client
        ("04a", "n - majority", "n // 3", 1),
        ("04b", "request.term == me.term and", "False and", 1),
        ("04b", ") >= (", ") == (", 2),  # each server asks the other
        ("05a", "return commit", "return 0", 1),
        ("08a", "<= t", "< t", 1),
        ("08b", 'return "trimmed"', 'return "no trace"', 1),
    ],
)
def test_case_makes_only_the_failing_calls(key, old, new, call_count):
    task = get(key)
    answers = edit_solution(key, "", old, new).ordered(task)
    case = grade(key, answers, timeout_factor=TIMEOUT_FACTOR).verdict.case

    spy = Spy(answers[0])
    with pytest.raises(Rejected):
        case.run(task.learner((spy, *answers[1:])))
    assert spy.call_count == call_count


@pytest.mark.parametrize("attempts", [20, 51])
def test_counter_at_the_stated_limits_passes(attempts):
    increment = edit_solution("03a", "", "== 30", f"== {attempts}").value

    result = grade("03a", (increment,), [1], timeout_factor=TIMEOUT_FACTOR)
    assert result.status == "PASS", result.text


@pytest.mark.parametrize(("timeout", "backoff"), [(1, 1), (2, 2.5)])
def test_counter_with_a_timeout_shorter_than_its_backoff_passes(timeout, backoff):
    async def increment(kv, key):
        for _ in range(30):
            entry = await asyncio.wait_for(kv.get(key), timeout)
            number = int(entry.value) + 1
            with suppress(KeyWrongLastSequenceError):
                await asyncio.wait_for(kv.update(key, b"%d" % number, last=entry.revision), timeout)
                return number
            await asyncio.sleep(backoff)  # virtual time
        raise KeyWrongLastSequenceError

    result = grade("03a", (increment,), [1], timeout_factor=TIMEOUT_FACTOR)
    assert result.status == "PASS", result.text
