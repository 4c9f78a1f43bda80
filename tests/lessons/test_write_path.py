"""Lesson 11's picture of the write path follows the run."""

import asyncio

import pytest

from kvcore.cluster import run_isolated
from kvcourse.exercises.lesson11_storage.experiments import draw_write_path


@pytest.mark.parametrize(("sync", "cached"), [("always", 0), ("interval", 2), ("never", 5)])
def test_counts_writes_since_the_last_fsync(sync, cached):
    async def draw(cluster):
        kv = await (await cluster.connect()).jetstream().create_key_value(bucket="b")
        for _ in range(5):
            await kv.put("a", b"1")
            await asyncio.sleep(45)
        return draw_write_path(cluster, "b", "n1")

    rows = run_isolated(draw, seed=1, sync=sync).table.rows
    assert [int(row[2]) for row in rows] == [0, cached, 5 - cached]
