"""Lesson 12's expected answers match the behavior of kvcore and nats-server."""

import asyncio

import nats
import pytest
from nats.js.errors import APIError, KeyNotFoundError

from kvcore.cluster import run_isolated
from kvcore.lab.checks.answers import right_answers
from kvcourse.exercises.lesson12_limits import a_full_stream, b_live_settings
from tests.support.require import require
from tests.support.servers import KIND_PARAMS, running

each_server = pytest.mark.parametrize("kind", KIND_PARAMS)


def run_on(kind, script):
    """Run `script(client)` against the given server implementation and return its result."""

    async def simulated(cluster):
        return await script(await cluster.connect())

    async def real(url):
        client = await nats.connect(url)
        # nats-server removes its directory of streams a moment after the last one was deleted. A
        # stream that is created in that moment gets an error, so one stream stays.
        await client.jetstream().add_stream(name="STAYS", subjects=["stays"])
        try:
            return await script(client)
        finally:
            await client.close()

    if kind == "kvcore":
        return run_isolated(simulated, seed=1, servers=1)
    require("go")
    with running(kind) as server:
        return asyncio.run(real(server.url))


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


async def ten_writes(client):
    js = client.jetstream()
    kv = await js.create_key_value(bucket="desk", history=2, max_bytes=200)
    outcomes = {}
    for name in a_full_stream.WRITES:
        if name.startswith("9"):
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
def test_12a_write_outcomes_match_server(kind):
    right = {name: question.right for name, question in a_full_stream.WRITES.items()}
    assert run_on(kind, ten_writes) == right
    assert right_answers("12a")[0].ordered(("outcomes",))[0] == right


FIELDS = {
    "history from 5 to 2": {"max_msgs_per_subject": 2},
    "max_bytes from 4000 to 100": {"max_bytes": 100},
    "storage from file to memory": {"storage": "memory"},
    "deny_delete from on to off": {"deny_delete": False},
    "retention from limits to interest": {"retention": "interest"},
    "retention from limits to workqueue": {"retention": "workqueue"},
}


async def six_changes(client):
    js = client.jetstream()
    return {
        name: await apply_change(js, f"live{number}", fields)
        for number, (name, fields) in enumerate(FIELDS.items())
    }


async def apply_change(js, bucket, fields):
    kv = await js.create_key_value(bucket=bucket, history=5, max_bytes=4000)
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
        return "removes old values" if await reads(kv) else "removes everything"
    except APIError as error:
        return "rejected" if "can not" in error.description else error.description
    finally:
        await js.delete_stream(f"KV_{bucket}")


async def reads(kv):
    try:
        return await kv.get("a") and await kv.get("b")
    except KeyNotFoundError:
        return None


@each_server
def test_12b_config_changes_match_server(kind):
    assert sorted(FIELDS) == sorted(b_live_settings.CHANGES)
    right = {name: question.right for name, question in b_live_settings.CHANGES.items()}
    assert run_on(kind, six_changes) == right
