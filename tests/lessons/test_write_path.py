"""Lesson 11's picture of the write path follows the run."""

import asyncio

import pytest

from kvcore.cluster import run_isolated
from kvcourse.exercises.lesson11_storage.experiments import draw_write_path


def count_writes(picture):
    """Return the number of writes in process memory, in the page cache and on disk."""
    return [int(row[2]) for row in picture.table.rows]


@pytest.mark.parametrize(("sync", "cached"), [("always", 0), ("interval", 2), ("never", 5)])
def test_counts_writes_since_the_last_fsync(sync, cached):
    async def draw(cluster):
        kv = await (await cluster.connect()).jetstream().create_key_value(bucket="b")
        for _ in range(5):
            await kv.put("a", b"1")
            await asyncio.sleep(45)
        return draw_write_path(cluster, "b", "n1")

    picture = run_isolated(draw, seed=1, sync=sync)
    assert count_writes(picture) == [0, cached, 5 - cached]


@pytest.mark.parametrize("sync", ["always", "interval"])
@pytest.mark.parametrize("replicas", [1, 3])
def test_memory_bucket_is_in_process_memory(sync, replicas):
    async def draw(cluster):
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(bucket="b", storage="memory", replicas=replicas)
        for _ in range(5):
            await kv.put("a", b"1")
            await asyncio.sleep(0.1)
        return draw_write_path(cluster, "b", "n1")

    picture = run_isolated(draw, seed=1, servers=replicas, sync=sync)
    assert count_writes(picture) == [5, 0, 0]
    assert "kill -9 loses 5 writes" in picture.svg


@pytest.mark.parametrize("storage", ["file", "memory"])
def test_omits_writes_that_a_power_cut_lost(storage):
    async def draw(cluster):
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(bucket="b", storage=storage)
        for _ in range(20):
            await kv.put("a", b"1")
        await cluster.power_cut("n1")
        with pytest.raises(ValueError, match="n1 has no running replica of 'b'"):
            draw_write_path(cluster, "b", "n1")
        await cluster.restart("n1")
        info = await (await cluster.connect()).jetstream().stream_info("KV_b")
        return info.state.last_seq, draw_write_path(cluster, "b", "n1")

    kept, picture = run_isolated(draw, seed=2, sync="never")
    assert kept < 20
    assert sum(count_writes(picture)) == kept


def test_draws_the_moment_before_a_power_cut():
    async def draw(cluster):
        kv = await (await cluster.connect()).jetstream().create_key_value(bucket="b")
        for _ in range(20):
            await kv.put("a", b"1")
        failed = cluster.time()
        await cluster.power_cut("n1")
        await cluster.restart("n1")
        return draw_write_path(cluster, "b", "n1", at=failed, title="Before")

    picture = run_isolated(draw, seed=1, sync="interval")
    assert picture.alt.startswith("Before: ")
    assert count_writes(picture) == [0, 20, 0]
