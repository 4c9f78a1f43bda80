"""A check's bucket starts at a high revision, which must not cost a right answer anything."""

import pytest
from nats.js.errors import KeyNotFoundError

from kvcore.lab.authoring import create_bucket, in_simulation
from kvcore.lab.checks.buckets import FIRST_REVISION
from kvcore.lab.checks.sandbox import prepare_run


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
