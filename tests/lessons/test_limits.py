"""Lesson 11's expected answers match the behavior of kvcore and nats-server."""

import asyncio
import json
from random import Random

import nats
import pytest
from nats.js.errors import APIError, KeyNotFoundError

from kvcore.cluster import run_isolated
from kvcore.lab.checks.answers import right_answers
from kvcourse.exercises.lesson11_limits import a_full_stream, b_discard_policy, c_live_settings
from kvcourse.exercises.lesson11_limits.limit_model import (
    CORRECT_MODEL,
    MISCONCEPTIONS,
    Stored,
    predict_outcome,
    size_of,
)
from tests.support.require import require
from tests.support.servers import running
from tests.support.wait import HANG_S

SEEDS = (1, 2, 3, 4)
each_server = pytest.mark.parametrize(
    "kind", ["kvcore", pytest.param("nats-server", marks=pytest.mark.nats)]
)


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
def test_11a_write_outcomes_match_server(kind):
    right = {name: question.right for name, question in a_full_stream.WRITES.items()}
    assert run_on(kind, ten_writes) == right
    assert right_answers("11a")[0].ordered(("outcomes",))[0] == right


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
def test_11c_config_changes_match_server(kind):
    assert sorted(FIELDS) == sorted(c_live_settings.CHANGES)
    right = {name: question.right for name, question in c_live_settings.CHANGES.items()}
    assert run_on(kind, six_changes) == right


async def send_writes(client, seed):
    """Send the check's generated writes and return their outcomes."""
    js, rng, outcomes = client.jetstream(), Random(seed), []
    for number, cfg in enumerate(b_discard_policy.generate_configs(rng)):
        name, there = f"SCRAP{number}", []
        fields = {key: value for key, value in cfg.items() if key != "history"}
        history = cfg["history"]
        await js.add_stream(name=name, subjects=["s.>"], max_msgs_per_subject=history, **fields)
        for write in b_discard_policy.generate_writes(rng):
            headers = {"KV-Operation": "DEL"} if write.header else None
            try:
                ack = await js.publish(write.subject, write.body, headers=headers)
            except APIError as error:
                outcomes.append(error.description)
                continue
            left, size = await get_stream_contents(client, name)
            outcomes.append([each.revision for each in there if each.revision not in left])
            there.append(Stored(ack.seq, write.subject, size_of(write)))
            there = [each for each in there if each.revision in left]
            assert sum(each.size for each in there) == size
        await js.delete_stream(name)
    return outcomes


async def get_stream_contents(client, name):
    """The revisions that a stream still has, and its bytes."""
    told = await client.request(
        f"$JS.API.STREAM.INFO.{name}", b'{"deleted_details": true}', timeout=HANG_S
    )
    state = json.loads(told.data)["state"]
    numbers = range(state["first_seq"], state["last_seq"] + 1)
    return [seq for seq in numbers if seq not in (state.get("deleted") or ())], state["bytes"]


@each_server
@pytest.mark.parametrize("seed", SEEDS)
def test_11b_expected_outcomes_match_server(kind, seed):
    assert run_on(kind, lambda client: send_writes(client, seed)) == [
        case.outcome for case in b_discard_policy.generate_cases(seed)
    ]


@pytest.mark.parametrize("seed", SEEDS)
def test_11b_model_and_solutions_match_expected_outcomes(seed):
    admits = [each.ordered(("admit",))[0] for each in right_answers("11b")]
    for case in b_discard_policy.generate_cases(seed):
        assert predict_outcome(CORRECT_MODEL, case.write, case.state, case.cfg) == case.outcome
        for admit in admits:
            assert admit(case.write, list(case.state), dict(case.cfg)) == case.outcome


def test_default_seeds_expose_every_misconception():
    cases = [case for seed in (1, 2) for case in b_discard_policy.generate_cases(seed)]
    for belief in MISCONCEPTIONS:
        given = [predict_outcome(belief, case.write, case.state, case.cfg) for case in cases]
        assert given != [case.outcome for case in cases], belief
