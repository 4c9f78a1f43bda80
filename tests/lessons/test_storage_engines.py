"""Lesson 11's expected answers match the simulator."""

import pytest

from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise import grade
from kvcore.verify.model_checker import Bounds
from kvcourse.exercises.lesson11_storage import a_lost_writes, b_fsync_order, fault_cases

SEEDS = range(1, 7)


@pytest.mark.parametrize("case", fault_cases.CASES)
@pytest.mark.slow
def test_11a_data_loss_matches_simulation(case):
    losses = [fault_cases.run_case(case, seed).lost for seed in SEEDS]
    assert ("some" if any(losses) else "none") == a_lost_writes.LOSSES[case].right, losses


def test_11a_covers_every_fault_case():
    assert list(a_lost_writes.LOSSES) == list(fault_cases.CASES)


def test_11a_wrong_answer_reports_measured_loss():
    right = dict(right_answers("11a")[0].ordered(("lost",))[0])
    verdict = grade("11a", (right | {"R3, interval, power cut of all": "none"},)).verdict
    assert "of 20 acked writes" in verdict.observed


@pytest.mark.slow
def test_references_of_11b_are_explored_in_more_than_ten_thousand_states():
    for reference in right_answers("11b"):
        verdict = b_fsync_order.check.check(reference.ordered(("persist",))[0], (1,))
        states = int(verdict.observed.split()[0].replace(",", ""))
        assert states >= 10_000


def test_small_election_state_space_is_fully_explored():
    persist = right_answers("11b")[0].ordered(("persist",))[0]
    bounds = Bounds(terms=2, proposals=0, restarts=1, in_flight=3, states=100_000)
    found = b_fsync_order.PowerCutChecker(persist, bounds).search()
    assert found.counterexample is None
    assert found.is_complete
