"""Exercise 14a: a timeout of the answer's own neither hides a race nor fails a right lock."""

import asyncio

import pytest
from nats.js.errors import KeyNotFoundError

from kvcore.lab.checks.exercise import grade
from kvcourse.exercises.lesson14_leases.a_lock import (
    acquire_create_and_delete,
    release_create_and_delete,
)
from tests.lessons.wrong_answers import exercise_14a as wrong
from tests.support.grading import TIMEOUT_FACTOR


async def acquire_get_then_create(kv, lock, owner):
    try:
        await kv.get(lock)
    except KeyNotFoundError:
        return await acquire_create_and_delete(kv, lock, owner)
    return None


async def acquire_create_then_put(kv, lock, owner):
    return await acquire_create_and_delete(kv, lock, "") and await kv.put(lock, owner.encode())


HINTS = {  # None for a right answer
    acquire_create_and_delete: None,
    acquire_get_then_create: None,
    acquire_create_then_put: "returns_rival_token",
    wrong.acquire_reads_token_afterward: "returns_rival_token",
    wrong.acquire_puts_over_tombstone: "check_then_put",
    release_create_and_delete: None,
    wrong.release_check_then_delete: "check_then_delete",
}


@pytest.mark.slow
@pytest.mark.parametrize("function", HINTS, ids=lambda function: function.__name__)
@pytest.mark.parametrize("on_timeout", ["raises", "returns", "deletes"])
@pytest.mark.parametrize(
    "seconds", [0.5, 5, *(pytest.param(n, marks=pytest.mark.repeat) for n in (1, 2, 3, 10))]
)
@pytest.mark.sweep("acquire_create_and")
def test_own_timeout_changes_the_verdict_only_if_it_is_mishandled(function, on_timeout, seconds):
    is_release = function.__name__.startswith("release")

    async def call_in_time(kv, lock, argument):
        try:
            return await asyncio.wait_for(function(kv, lock, argument), seconds)
        except TimeoutError:
            if on_timeout == "returns":
                return False if is_release else None
            if on_timeout == "deletes":
                await kv.delete(lock)
            raise

    if is_release:
        answers = acquire_create_and_delete, call_in_time
    else:
        answers = call_in_time, release_create_and_delete
    result = grade("14a", answers, [1], timeout_factor=TIMEOUT_FACTOR)

    hint = HINTS[function] or ("mishandles_timeout" if on_timeout == "deletes" else "")
    assert (bool(result), result.verdict.hint) == (not hint, hint), result.text


def test_verdict_shows_a_race_in_the_order_of_its_events():
    answers = acquire_create_and_delete, wrong.release_check_then_delete
    verdict = grade("14a", answers, [1], timeout_factor=TIMEOUT_FACTOR).verdict
    events = ["begins to release", "reads", "expires", "acquire(", "deletes", ": release("]
    for event, line in zip(events, verdict.trace[2:], strict=True):
        assert event in line, verdict.trace
    assert ">● last<" in verdict.diagram().svg
