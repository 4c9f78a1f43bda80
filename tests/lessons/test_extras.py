"""The extras: their checks' traces and timeouts, and the counterexamples of Extra 3."""

import asyncio
import re

import pytest

from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise import get, grade
from kvcourse.exercises.extra1_multi_key.a_multi_key_update import load_with_random_version
from kvcourse.exercises.extra3_raft_rules.experiments import draw_election, play_delayed_x
from kvcourse.small_raft import SmallRaft
from tests.lessons.wrong_answers.exercise_x1a import save_after_a_pause
from tests.support.grading import TIMEOUT_FACTOR
from tests.support.wrong_answers import edit_solution


@pytest.mark.slow
def test_load_may_time_out_while_the_check_holds_its_request():
    async def load_page(kv):
        return await asyncio.wait_for(load_with_random_version(kv), 1)

    result = grade("x1a", (save_after_a_pause, load_page), timeout_factor=TIMEOUT_FACTOR)
    assert result, result.text


@pytest.mark.parametrize(
    ("exercise", "old", "new", "trace"),
    [
        ("x1a", "uuid.uuid4().hex", '"v"', r"A puts html.v.*\nA crashes\nR reads current"),
        (
            "x1b",
            'return "unknown"',
            'return "not done"',
            r"times out.*\n.* reads the history .*\n.* returns 'not done'\nthe delayed update",
        ),
    ],
)
def test_trace_lists_calls_and_faults_in_order(exercise, old, new, trace):
    answer = edit_solution(exercise, "", old, new).ordered(get(exercise))
    verdict = grade(exercise, answer, timeout_factor=TIMEOUT_FACTOR).verdict
    assert re.search(trace, "\n".join(verdict.trace))


def test_unsafe_commit_rule_has_a_trace_after_it_passes():
    answer = tuple(right_answers("x3b")[0].parts.values())
    result = grade("x3b", answer, [1], timeout_factor=TIMEOUT_FACTOR)
    assert result, result.text
    story = r"n1 acks.*(n\d) leads.*\1 appends tea.*n1 truncates.*was acked"
    assert re.search(story, " ".join(result.verdict.trace))
    assert "n1 (follower) has entries up to 5 " in result.verdict.diagram().alt  # as in the trace


def test_only_without_the_term_rule_does_the_old_leader_commit():
    broken, correct = play_delayed_x(), play_delayed_x(SmallRaft)
    assert "Then a commits X. Shared voters: c" in draw_election(*broken, *"ecd").alt
    assert "X was never committed" in draw_election(*correct, *"ecd").alt
    assert [group.leaders for group, _ in (broken, correct)] == [["a", "e"], ["e"]]
