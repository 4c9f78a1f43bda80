"""The recipe in docs/production.md, run unchanged, follows a key while its watch is silent."""

import asyncio
import re
from contextlib import aclosing
from functools import partial
from unittest.mock import AsyncMock

import nats
import pytest
from nats.js.errors import ServiceUnavailableError

from kvcore.cluster import run_isolated
from tests.support import real_cluster
from tests.support.polling import poll
from tests.support.require import ROOT
from tests.support.wait import HANG_S

RECOVERY_SECONDS = 30  # virtual; nats-py has replaced a lost consumer by then


@pytest.fixture
def follow():
    page = (ROOT / "docs" / "production.md").read_text(encoding="utf-8")
    (recipe,) = re.findall(r"^```python\n(.*?)^```", page, flags=re.DOTALL | re.MULTILINE)
    namespace = {}
    exec(recipe, namespace)
    return namespace["follow"]


def is_from_get(entry):
    return entry.created is None  # only a watch reports the time


def run_with_lost_consumer(follow, change):
    """Delete the consumer of a followed key, call `change`, and return the entries that follow."""

    async def scenario(cluster):
        async def collect():
            async for entry in follow(kv, "k"):
                entries.append(entry)  # noqa: PERF401 - the task is canceled

        js = (await cluster.connect()).jetstream()
        kv, entries = await js.create_key_value(bucket="flags", history=5), []
        await kv.put("k", b"on")
        task = asyncio.create_task(collect())
        await asyncio.sleep(1)
        (consumer,) = await js.consumers_info("KV_flags")
        await js.delete_consumer("KV_flags", consumer.name)
        await change(kv)
        await asyncio.sleep(RECOVERY_SECONDS)
        assert task.cancel(), task.exception()
        assert entries[0].value == b"on"
        return entries[1:]

    return run_isolated(scenario, seed=1)


def test_get_finds_the_latest_value_and_the_recovered_watch_repeats_nothing(follow):
    async def put_twice(kv):
        await kv.put("k", b"skipped")
        await kv.put("k", b"off")

    (entry,) = run_with_lost_consumer(follow, put_twice)
    assert entry.value == b"off"
    assert is_from_get(entry)


@pytest.mark.parametrize(("method", "operation"), [("delete", "DEL"), ("purge", "PURGE")])
def test_get_finds_a_tombstone(follow, method, operation):
    (entry,) = run_with_lost_consumer(follow, lambda kv: getattr(kv, method)("k"))
    assert entry.operation == operation
    assert is_from_get(entry)


def test_failed_and_stale_gets_are_ignored(follow):
    async def put_and_disturb_gets(kv):
        stale = await kv.get("k")
        await kv.put("k", b"off")
        replies = [nats.errors.TimeoutError(), ServiceUnavailableError(), await kv.get("k")]
        kv.get = AsyncMock(side_effect=replies + [stale] * RECOVERY_SECONDS)

    (entry,) = run_with_lost_consumer(follow, put_and_disturb_gets)
    assert entry.value == b"off"
    assert is_from_get(entry)


def test_waits_for_a_key_that_does_not_exist_yet(follow):
    async def scenario(cluster):
        kv = await (await cluster.connect()).jetstream().create_key_value(bucket="flags")
        async with aclosing(follow(kv, "k")) as entries:
            first = asyncio.ensure_future(anext(entries))
            await asyncio.sleep(5)
            await kv.put("k", b"on")
            assert (await first).value == b"on"

    run_isolated(scenario, seed=1)


async def create_bucket(servers):
    """Create a bucket with three replicas, and return its leader."""
    async with await nats.connect(servers.url("n1")) as client:
        js = client.jetstream()
        await poll(partial(js.create_key_value, bucket="flags", replicas=3))
        info = await poll(partial(js.stream_info, "KV_flags"), lambda info: info.cluster.leader)
        return info.cluster.leader


async def follow_on_a_follower(follow, js, kv, leader):
    """Return the entries of a watch whose consumer is on a follower, and that follower."""
    while True:  # nats-server places each consumer on a random replica
        entries = follow(kv, "k")
        assert (await anext(entries)).value == b"on"
        (consumer,) = await js.consumers_info("KV_flags")
        if consumer.cluster.leader != leader:
            return entries, consumer.cluster.leader
        await entries.aclose()
        await js.delete_consumer("KV_flags", consumer.name)


@pytest.mark.nats
@pytest.mark.serial  # the get must precede nats-py's heartbeat check
@pytest.mark.repeat
def test_follows_a_key_after_nats_server_loses_the_follower_with_its_consumer(follow):
    async def scenario(leader):
        async with await nats.connect(servers.url(leader)) as client, asyncio.timeout(HANG_S):
            js = client.jetstream()
            kv = await poll(partial(js.key_value, "flags"))
            await poll(partial(kv.put, "k", b"on"))
            entries, follower = await follow_on_a_follower(follow, js, kv, leader)
            async with aclosing(entries):
                servers.kill(follower)
                await poll(partial(kv.put, "k", b"off"))
                return await anext(entries)

    with real_cluster.cluster("nats-server") as servers:
        entry = asyncio.run(scenario(asyncio.run(create_bucket(servers))))
    assert entry.value == b"off"
    assert is_from_get(entry)
