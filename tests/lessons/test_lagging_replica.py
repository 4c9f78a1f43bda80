"""Solutions stay correct when a lagging replica serves a read, as it can on nats-server."""

import asyncio
import json

import pytest
from nats.js.errors import (
    KeyNotFoundError,
    KeyWrongLastSequenceError,
    NoKeysError,
    NoStreamResponseError,
)

from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.simulated_check import in_simulation
from kvcourse.exercises.lesson08_history.b_undelete import undelete_through_history
from kvcourse.exercises.lesson10_consumers.a_worker import credit_once
from kvcourse.exercises.lesson16_fleet.b_client import ConfigClientWatchAndPoll
from kvcourse.exercises.lesson16_fleet.fleet import KEY, V1, make_release

each_approach = pytest.mark.parametrize("approach", [0, 1])


def run(scenario):
    async def open_bucket(cluster, _seed):
        js = (await cluster.connect()).jetstream()
        await scenario(js, await js.create_key_value(bucket="limits", history=5))

    in_simulation(open_bucket, seed=1)


def override_reply(kv, method, key, reply):
    """For half a second of virtual time, make a method return or raise `reply` for one key."""
    original, loop = getattr(kv, method), asyncio.get_running_loop()
    end, calls = loop.time() + 0.5, []

    async def call(name, *args, **options):
        if name != key or loop.time() >= end:
            return await original(name, *args, **options)
        calls.append(name)
        assert len(calls) < 10, "retries without backoff"
        if isinstance(reply, Exception):
            raise reply
        return reply

    setattr(kv, method, call)


@each_approach
@pytest.mark.parametrize("watched_key", ["k", "missing"], ids=["stale", "empty"])
def test_get_text_does_not_trust_a_new_watch(approach, watched_key):
    get_text = right_answers("01a")[approach].parts["get_text"]

    async def scenario(_js, kv):
        await kv.put("k", b"old")
        override_reply(kv, "watch", "k", await kv.watch(watched_key))
        await kv.put("k", b"")
        assert await get_text(kv, "k") == ""

    run(scenario)


@each_approach
@pytest.mark.parametrize("is_empty", [False, True])
def test_as_of_waits_for_a_complete_history(approach, is_empty):
    as_of = right_answers("08a")[approach].parts["as_of"]

    async def scenario(_js, kv):
        await kv.put("k", b"old")
        await kv.put("k", b"new")
        old, new = await kv.history("k")
        override_reply(kv, "history", "k", NoKeysError() if is_empty else [old])
        assert await as_of(kv, "k", new.created) == b"new"

    run(scenario)


def test_undelete_never_overwrites_a_live_value():
    async def scenario(js, kv):
        await kv.put("k", b"old")
        await kv.delete("k")
        stale = await kv.history("k")
        await kv.put("k", b"new")
        override_reply(kv, "history", "k", stale)
        assert await undelete_through_history(js, kv, "k") == "alive"
        override_reply(kv, "history", "k", stale)
        override_reply(kv, "get", "k", KeyNotFoundError(stale[-1]))
        with pytest.raises(KeyWrongLastSequenceError):
            await undelete_through_history(js, kv, "k")

    run(scenario)


def test_stale_archive_does_not_credit_twice():
    async def scenario(_js, kv):
        payment = {"account": "ann", "amount": 7}
        await kv.put("ann", b'{"balance": 0}')
        await credit_once(kv, payment, 1)
        override_reply(kv, "get", "done.1", KeyNotFoundError())
        with pytest.raises(KeyWrongLastSequenceError):
            await credit_once(kv, payment, 1)
        assert json.loads((await kv.get("ann")).value)["balance"] == 7

    run(scenario)


@each_approach
def test_load_page_waits_for_its_parts(approach):
    save_page, load_page = right_answers("x1a")[approach].ordered(("save_page", "load_page"))

    async def scenario(_js, kv):
        await save_page(kv, b"html", b"css", 0)
        for key in set(await kv.keys()) - {"current"}:
            override_reply(kv, "get", key, KeyNotFoundError())
        assert await load_page(kv) == (b"html", b"css", 3)

    run(scenario)


@pytest.mark.parametrize("error", [KeyWrongLastSequenceError, NoStreamResponseError])
def test_forced_outcome_retries_with_backoff(error):
    outcome_of = right_answers("x1b")[1].parts["outcome_of"]

    async def scenario(_js, kv):
        revision = await kv.put("k", b"old")
        override_reply(kv, "update", "k", error())
        assert await outcome_of(kv, "k", b"mine", revision) == "not done"

    run(scenario)


def test_config_client_survives_a_watch_that_starts_slowly():
    async def scenario(_js, kv):
        release = make_release(V1, by="ann")
        await kv.put(KEY, json.dumps(release).encode())
        override_reply(kv, "watch", KEY, asyncio.InvalidStateError())
        client = ConfigClientWatchAndPoll({}, asyncio.get_running_loop().time)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(client.follow(lambda: asyncio.sleep(0, kv)), 2)
        assert client.get() == release

    run(scenario)


@pytest.mark.parametrize(("approach", "expected"), [(0, "unknown"), (1, "not done")])
def test_outcome_survives_an_empty_history(approach, expected):
    outcome_of = right_answers("x1b")[approach].parts["outcome_of"]

    async def scenario(_js, kv):
        revision = await kv.put("k", b"old")
        override_reply(kv, "history", "k", NoKeysError())
        assert await outcome_of(kv, "k", b"mine", revision) == expected

    run(scenario)
