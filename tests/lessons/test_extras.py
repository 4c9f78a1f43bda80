"""The checks of the extras accept answers that have timeouts of their own."""

import asyncio

import pytest

from kvcore.lab.checks.exercise import grade
from kvcourse.exercises.extra1_multi_key.a_multi_key_update import load_with_random_version
from tests.lessons.wrong_answers.exercise_x1a import save_after_a_pause
from tests.support.grading import TIMEOUT_FACTOR


@pytest.mark.slow
def test_load_may_time_out_while_the_check_holds_its_request():
    async def load_page(kv):
        return await asyncio.wait_for(load_with_random_version(kv), 1)

    result = grade("x1a", (save_after_a_pause, load_page), timeout_factor=TIMEOUT_FACTOR)
    assert result, result.text
