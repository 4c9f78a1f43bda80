"""Lesson 12's expected answers match the behavior of kvcore and nats-server.

nats-server checks the limits of a replicated bucket differently, so each test runs with one replica
and with three.
"""

import asyncio
from functools import partial

import nats
import pytest
from nats.js.errors import APIError, KeyNotFoundError, KeyWrongLastSequenceError

from kvcore.cluster import run_isolated
from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise import grade
from kvcourse.exercises.lesson12_limits import a_full_stream, b_live_settings
from tests.support import real_cluster
from tests.support.polling import poll
from tests.support.require import require
from tests.support.retry import retry_until_available
from tests.support.servers import KIND_PARAMS, running

each_server = pytest.mark.parametrize("kind", KIND_PARAMS)
each_size = pytest.mark.parametrize("replicas", [1, 3])


def run_on(kind, replicas, script):
    """Return the result of `script(js, replicas)` on that many servers of the given kind."""

    async def simulated(cluster):
        return await script((await cluster.connect()).jetstream(), replicas)

    async def real(url):
        async with await nats.connect(url) as client:
            # nats-server removes its directory of streams a moment after the last one was deleted.
            # A stream that is created in that moment gets an error, so one stream stays.
            await poll(partial(client.jetstream().add_stream, name="STAYS", subjects=["stays"]))
            return await script(client.jetstream(), replicas)

    if kind == "kvcore":
        return run_isolated(simulated, seed=1, servers=replicas)
    require("go")
    if replicas > 1:
        with real_cluster.cluster(kind, replicas) as servers:
            return asyncio.run(real(servers.url("n1")))
    with running(kind) as server:
        return asyncio.run(real(server.url))


async def create_bucket(js, name, **settings):
    """Create a bucket, and wait until writes reach its leader. The probe stores nothing."""
    kv = await js.create_key_value(bucket=name, **settings)
    with pytest.raises(KeyWrongLastSequenceError):
        await retry_until_available(partial(kv.update, "probe", b"", last=1))
    return kv


async def numbers(js):
    """The bucket's revisions, oldest first."""
    state = (await js.stream_info("KV_desk")).state
    found = []
    for seq in range(max(1, state.first_seq), state.last_seq + 1):
        try:
            await js.get_msg("KV_desk", seq)
        except APIError:
            continue
        found.append(seq)
    return found


REASONS = {(10077, "maximum bytes exceeded"): "bytes"}


async def eight_writes(js, replicas):
    kv = await create_bucket(js, "desk", history=2, max_bytes=200, replicas=replicas)
    outcomes = {}
    for name in a_full_stream.WRITES:
        if name.startswith("7"):
            config = (await js.stream_info("KV_desk")).config
            await js.update_stream(config, discard="old")
        before = await numbers(js)
        operation, key, *size = name.split(" ", 1)[1].replace(",", "").split()[:3]
        try:
            await (kv.delete(key) if operation == "delete" else kv.put(key, b"x" * int(size[0])))
        except APIError as error:
            outcomes[name] = f"rejected: {REASONS[error.err_code, error.description]}"
            continue
        after = await numbers(js)
        gone = [seq for seq in before if seq not in after]
        outcomes[name] = f"removes: {' '.join(map(str, gone))}" if gone else "stored"
    return outcomes


@each_server
@each_size
def test_12a_write_outcomes_match_server(kind, replicas):
    right = {name: question.right for name, question in a_full_stream.WRITES.items()}
    assert run_on(kind, replicas, eight_writes) == right
    assert right_answers("12a")[0].ordered(("outcomes",))[0] == right


FORMER_ANSWERS = {
    "1 put a, 10": "stored",
    "2 put a, 30": "stored",
    "3 put b, 40": "stored",
    "4 put c, 0": "rejected: bytes",
    "5 put a, 10": "removes: 1",
    "6 put a, 31": "rejected: bytes",
    "7 put a, 30, having read 1": "removes: 2",
    "8 delete b": "rejected: bytes",
    "9 put c, 10": "removes: 3",
    "10 put a, 60": "removes: 5, 4",
}


def test_12a_still_grades_a_notebook_of_release_0_2_0():
    assert grade("12a", (FORMER_ANSWERS,))
    mistake = grade("12a", (FORMER_ANSWERS | {"9 put c, 10": "stored"},))
    assert not mistake
    assert mistake.verdict.score == (9, 10)


async def free_space(js, replicas):
    kv = await create_bucket(js, "desk", history=2, max_bytes=200, replicas=replicas)
    for key in "ab":
        await kv.put(key, b"x" * 40)
    for write in (partial(kv.put, value=b"on"), kv.delete, kv.purge):
        with pytest.raises(APIError, match="maximum bytes exceeded"):
            await write("a")
    await js.purge_stream("KV_desk", subject="$KV.desk.a")
    await kv.delete("a")
    await kv.put("c", b"on")
    return await numbers(js)


@each_server
@each_size
def test_only_a_stream_purge_frees_space_in_a_full_bucket(kind, replicas):
    assert run_on(kind, replicas, free_space) == [2, 3, 4]


FIELDS = {
    "history from 5 to 2": {"max_msgs_per_subject": 2},
    "max_bytes from 4000 to 100": {"max_bytes": 100},
    "storage from file to memory": {"storage": "memory"},
    "deny_delete from on to off": {"deny_delete": False},
    "retention from limits to interest": {"retention": "interest"},
    "retention from limits to workqueue": {"retention": "workqueue"},
}


async def six_changes(js, replicas):
    return {
        name: await apply_change(js, f"live{number}", fields, replicas)
        for number, (name, fields) in enumerate(FIELDS.items())
    }


async def apply_change(js, bucket, fields, replicas):
    kv = await create_bucket(js, bucket, history=5, max_bytes=4000, replicas=replicas)
    config = (await js.stream_info(f"KV_{bucket}")).config
    await js.update_stream(config, deny_delete=True)
    for _ in range(4):
        await kv.put("a", b"x" * 20)
    await kv.put("b", b"x")
    config = (await js.stream_info(f"KV_{bucket}")).config
    try:
        await js.update_stream(config, **fields)
        left = (await js.stream_info(f"KV_{bucket}")).state.messages
        if left == 5:
            return "removes nothing"
        return "removes old values" if await can_read_keys(kv) else "removes everything"
    except APIError as error:
        return "rejected" if "can not" in error.description else error.description
    finally:
        await js.delete_stream(f"KV_{bucket}")


async def can_read_keys(kv):
    try:
        return bool(await kv.get("a") and await kv.get("b"))
    except KeyNotFoundError:
        return False


@each_server
@each_size
def test_12b_config_changes_match_server(kind, replicas):
    assert sorted(FIELDS) == sorted(b_live_settings.CHANGES)
    right = {name: question.right for name, question in b_live_settings.CHANGES.items()}
    assert run_on(kind, replicas, six_changes) == right
