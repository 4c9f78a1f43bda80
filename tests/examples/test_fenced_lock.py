"""`course/examples/fenced_lock.py` loses no update under faults, thanks to its fencing tokens."""

import asyncio
from functools import partial

import pytest
from nats.js.errors import InvalidKeyError

from course.examples.fenced_lock import BUCKET, FencedCounter, acquire, hold_lock, run_worker
from kvcore.cluster import run_isolated
from kvcore.testing import find_failure, simulate
from tests.support.seeds import seeds


class UnfencedCounter(FencedCounter):
    def check_token(self, token):
        """Trust every worker that believes it holds the lock."""


async def count_under_faults(sim, counter_class=FencedCounter):
    await (await sim.connect()).jetstream().create_key_value(BUCKET)
    counter = counter_class()
    sim.spawn(run_worker, counter, count=3)
    sim.always(lambda: counter.value == counter.write_count, "lost update")
    await sim.inject_faults(seconds=60)
    await asyncio.sleep(20)
    before = counter.value
    await asyncio.sleep(15)
    assert counter.value > before, "the workers have stopped"
    sim.assert_linearizable(BUCKET.bucket, stale_gets=False)


@pytest.mark.parametrize("seed", seeds(0, slow=1, soak=500))
def test_fenced_lock_loses_no_update(seed):
    simulate(seeds=[seed])(count_under_faults)()


@pytest.mark.slow
def test_fencing_prevents_the_update_that_an_unfenced_lock_loses():
    unfenced = partial(count_under_faults, counter_class=UnfencedCounter)
    failure = find_failure(unfenced, seeds=20, shrink_runs=0)
    assert str(failure.error) == "lost update"
    assert find_failure(count_under_faults, [failure.seed], faults=failure.schedule) is None


def test_lock_reports_mistakes_but_not_contention(caplog):
    async def scenario(cluster):
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(BUCKET)
        with pytest.raises(InvalidKeyError):
            await acquire(kv, "job:1")
        async with hold_lock(kv, "job") as token:
            assert await acquire(kv, "job") > token  # once the lease has expired
        assert not caplog.messages
        async with hold_lock(kv, "job"):
            await js.delete_key_value(BUCKET.bucket)
        await asyncio.wait([asyncio.create_task(acquire(kv, "job"))], timeout=5)
        assert {text.split()[0] for text in caplog.messages} == {"releasing", "acquiring"}

    run_isolated(scenario, seed=1, servers=3)
