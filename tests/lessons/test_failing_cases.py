"""Checks report and replay what failed, and apply only the stated limits."""

import asyncio
import re
from contextlib import suppress

import pytest
from nats.js.errors import KeyWrongLastSequenceError

from kvcore.lab.authoring import Rejected
from kvcore.lab.checks.exercise import get, grade
from tests.support.grading import TIMEOUT_FACTOR
from tests.support.wrong_answers import edit_solution, load_wrong_answers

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


def test_verdict_names_the_wrong_key():
    answer = load_wrong_answers("16a")["publish_one_key_per_field"].value
    verdict = grade("16a", (answer,), timeout_factor=TIMEOUT_FACTOR).verdict
    assert verdict.observed.endswith("you wrote the key 'by'")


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


def grade_edit(key, old, new):
    answers = edit_solution(key, "", old, new).ordered(get(key))
    return grade(key, answers, timeout_factor=TIMEOUT_FACTOR)


@pytest.mark.parametrize(("key", "seconds"), [("06b", 10), ("06b", 30), ("16a", 10)])
@pytest.mark.sweep("16a")
def test_retry_with_long_pauses_passes(key, seconds):
    result = grade_edit(key, "sleep(0.2)", f"sleep({seconds})")
    assert result.status == "PASS", result.text


@pytest.mark.parametrize(
    ("key", "old", "new", "text"),
    [
        ("03a", ", last=entry.revision", "", "updates page1 to 118 if the key does not exist"),
        ("03a", "last=entry.revision", "last=entry.value", "updates page1 to 118 with last=b'117'"),
        ("03a", "return number", "pass", " more …, "),
        ("06b", "sleep(0.2)", "sleep(200)", "never returned in 120 simulated seconds"),
        ("06b", "update(key, value, last=revision)", "put(key, value)", "another writer was first"),
        (
            "08b",
            "update(key, entry.value, last=entries[-1].revision)",
            'put("limit", entry.value)',
            "wrote to another key",
        ),
        ("16a", "sleep(0.2)", "sleep(200)", "never returned in 90 simulated seconds"),
    ],
)
def test_verdict_says_briefly_what_happened(key, old, new, text):
    observed = grade_edit(key, old, new).verdict.observed
    assert text in observed
    assert len(observed) < 250


@pytest.mark.parametrize(
    ("key", "name", "steps"),
    [
        ("03a", "increment_retries_any_error", "update times out.*reads page1: 117.*revision 702"),
        ("03a", "increment_trusts_matching_value", "no reply.*other puts.*update times out"),
        ("06b", "store_once_trusts_history_after_get", "rejected.*reads oil.*reads the history"),
    ],
)
def test_trace_is_in_the_order_of_events(key, name, steps):
    answer = load_wrong_answers(key)[name].value
    trace = grade(key, (answer,), timeout_factor=TIMEOUT_FACTOR).verdict.trace
    assert re.search(steps, " ".join(trace))


def test_commit_rule_that_never_commits_fails_the_no_op_case():
    verdict = grade_edit("05a", "return majority_index", "return commit").verdict
    assert "no-op" in verdict.observed
    assert verdict.case.title == "a leader's no-op that reaches all 5 servers"
