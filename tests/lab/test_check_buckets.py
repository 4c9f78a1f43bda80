"""A check's bucket starts at a high revision, which must not cost a right answer anything."""

import asyncio
from types import FunctionType

import pytest
from nats.js.errors import KeyNotFoundError

from kvcore.lab.authoring import create_bucket, in_simulation
from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.buckets import FIRST_REVISION
from kvcore.lab.checks.exercise import get, grade
from kvcore.lab.checks.sandbox import prepare_run
from kvcourse.exercises.lesson06_partitions.scenarios import entries_of
from tests.support.grading import TIMEOUT_FACTOR


async def read_every_revision(cluster, _seed):
    js = (await cluster.connect()).jetstream()
    high, low = await create_bucket(js, bucket="high"), await js.create_key_value(bucket="low")
    assert [await high.put("a", b"high"), await low.put("a", b"low")] == [FIRST_REVISION, 1]

    start = cluster.time()
    for revision in range(1, FIRST_REVISION):
        with pytest.raises(KeyNotFoundError):
            await high.get("a", revision)
    assert cluster.time() == start
    return (await high.get("a", FIRST_REVISION)).value, (await low.get("a", 1)).value


def test_reading_the_unused_revisions_takes_no_time():
    with prepare_run(None):
        assert in_simulation(read_every_revision, seed=1) == (b"high", b"low")


@pytest.mark.slow
@pytest.mark.parametrize("exercise_id", ["06b", "16a"])
def test_a_pause_for_each_revision_stays_within_the_time_limit(exercise_id):
    async def read_slowly(kv, key):
        entries = await entries_of(kv, key)
        await asyncio.sleep(0.2 * max((entry.revision for entry in entries), default=0))
        return entries

    solution = right_answers(exercise_id)[0].parts[get(exercise_id).names[0]]
    answer = FunctionType(solution.__code__, solution.__globals__ | {"entries_of": read_slowly})
    result = grade(exercise_id, (answer,), timeout_factor=TIMEOUT_FACTOR)
    assert result.verdict.status.name == "PASS", result.verdict.observed
