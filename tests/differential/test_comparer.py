"""Unit tests for the comparison of script results."""

import pytest

from tests.differential.comparer import LATE, Comparer
from tests.differential.script import Op
from tests.differential.session import NotYetError, Step
from tests.support.call_records import walk

LATE_KINDS = [NotYetError("d1: never received the last"), TimeoutError()]


def step(value: object) -> Step:
    return Step(Op("stop"), {}, dict(walk(value)))


def paths(ours: list[Step], theirs: list[Step]) -> list[tuple[int, str]]:
    return [(each.at, each.path) for each in Comparer().compare(ours, theirs)]


def test_equal_results_do_not_differ() -> None:
    assert paths([step(1), step([2])], [step(1), step([2])]) == []


@pytest.mark.parametrize("late", LATE_KINDS)
def test_timeout_on_both_servers_is_a_difference(late: Exception) -> None:
    assert paths([step(1), step(late)], [step(1), step(late)]) == [(1, LATE)]


@pytest.mark.parametrize("late", LATE_KINDS)
def test_kvcore_timeout_is_reported_before_other_differences(late: Exception) -> None:
    assert paths([step(1), step(late)], [step(2), step(3)]) == [(1, LATE)]


@pytest.mark.parametrize("late", LATE_KINDS)
def test_nats_server_timeout_is_an_ordinary_difference(late: Exception) -> None:
    found = paths([step(1)], [step(late)])
    assert found
    assert LATE not in [path for _, path in found]
