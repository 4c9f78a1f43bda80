"""Verify each row of the NATS comparison table against kvcore and nats-server.

Durations are measured in virtual time for kvcore. For nats-server they are wall-clock lower bounds,
which still hold on a busy machine.
"""

import asyncio
import json
import re
import time
import urllib.request
from pathlib import Path

import pytest
from nats.errors import Error as NatsError
from nats.errors import NoRespondersError
from nats.errors import TimeoutError as NatsTimeoutError
from nats.js.errors import APIError, BucketNotFoundError, NoKeysError, NoStreamResponseError

from kvcore.cluster import Cluster, run_isolated
from kvcore.cluster.programs import free_ports
from kvcore.cluster.remote import run_and_close
from kvcore.cluster.replicas import NoLeaderError
from kvcore.limits import SECOND_NS
from kvcourse.exercises.lesson18_real_nats.comparison import (
    EXPECTATIONS,
    NATS_VERSION,
    expectations,
    expected,
)
from tests.support.lesson_files import BY_NUMBER, read
from tests.support.require import require
from tests.support.stale_reads import count_puts_until_stale, read_from_deposed_leader
from tests.support.wait import HANG_S

ROOT = Path(__file__).resolve().parents[2]
KINDS = ("kvcore", pytest.param("nats", marks=pytest.mark.repeat))
THREE = ("n1", "n2", "n3")


def open_cluster(kind, servers, flags=()):
    make = Cluster.processes if kind == "kvcore" else Cluster.nats_processes
    return make(servers, flags=flags)


def get_expected(name, kind):
    """Return the table's entry for this server implementation."""
    return getattr(expected(name), kind)


def seconds(text):
    """Parse a table entry's minimum and maximum duration, in seconds."""
    scale = 0.001 if text.endswith("ms") else 1.0
    found = [float(number) * scale for number in re.findall(r"\d+(?:\.\d+)?", text)]
    return found[0], found[-1]


def run_scenario(kind, servers, scenario, flags=()):
    """Run `scenario` on a fresh cluster and return its result."""
    require("go")

    async def main():
        cluster = open_cluster(kind, servers, flags)
        try:
            return await scenario(cluster)
        finally:
            cluster.close()

    return asyncio.run(run_and_close(main))


async def until(condition):
    """Poll an async function until it returns a truthy value."""
    async with asyncio.timeout(HANG_S):
        while not (found := await condition()):
            await asyncio.sleep(0.05)
    return found


async def try_put(kv, value=b"v"):
    """Return a put's outcome: "acked", "unknown" or "refused"."""
    try:
        await kv.put("key", value)
    except (NoStreamResponseError, NoRespondersError):
        return "refused"
    except (NatsTimeoutError, APIError):
        return "unknown"
    return "acked"


async def connect_to(cluster, name):
    url = next(each.url for each in cluster.servers if each.name == name)
    return await cluster.connect(servers=[url], allow_reconnect=False)


# -- the table itself


def test_the_rows_name_cells_and_proofs_that_exist():
    assert len({row.id for row in EXPECTATIONS}) == len(EXPECTATIONS)
    for row in EXPECTATIONS:
        assert (ROOT / row.proof).exists(), row
        for cell in row.cells:
            lesson, _, name = cell.partition(" ")
            ids = [each.id for each in read(BY_NUMBER[lesson]).cells] if lesson in BY_NUMBER else []
            table = "course/kvcourse/exercises/lesson18_real_nats/comparison.py"
            assert name in ids, f"Update or delete {cell!r} in {table}."


def list_topics(**asked) -> list[str]:
    return list(expectations(**asked).index)


def test_table_filters_and_columns():
    assert list(expectations().columns) == ["kvcore", f"nats-server {NATS_VERSION}"]
    assert list(expectations(why=True).columns[2:]) == ["why", "shown in"]
    assert list_topics() == [row.topic for row in EXPECTATIONS]
    assert expected("election").topic in list_topics(differing=True)
    assert expected("discard").topic in list_topics(differing=False)
    assert len(list_topics(differing=True)) + len(list_topics(differing=False)) == len(EXPECTATIONS)
    with pytest.raises(LookupError, match="copies"):
        expected("weather")


# -- one server


@pytest.mark.nats
@pytest.mark.parametrize("kind", KINDS)
def test_only_nats_server_allows_atomic_batches(kind):
    async def scenario(cluster):
        js = (await cluster.connect()).jetstream(timeout=HANG_S)
        await js.create_key_value(bucket="b")
        try:
            info = await js.update_stream((await js.stream_info("KV_b")).config, allow_atomic=True)
        except APIError as error:
            return f"rejected: {error.err_code}"
        return "accepted" if info.config.allow_atomic else "ignored"

    assert run_scenario(kind, 1, scenario) == get_expected("batch", kind)


@pytest.mark.nats
@pytest.mark.parametrize("kind", KINDS)
def test_bucket_defaults(kind):
    async def scenario(cluster):
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(bucket="plain")
        for value in (b"1", b"2", b"3"):
            await kv.put("key", value)
        config = (await js.stream_info("KV_plain")).config
        return config.num_replicas, config.discard, len(await kv.history("key"))

    copies, discard, kept = run_scenario(kind, 1, scenario)
    assert str(copies) == get_expected("copies", kind)
    assert discard == get_expected("discard", kind)
    assert str(kept) == get_expected("history", kind)


@pytest.mark.nats
@pytest.mark.parametrize("kind", KINDS)
def test_restart_durability(kind):
    async def scenario(cluster):
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(bucket="disk")
        await js.create_key_value(bucket="brief", storage="memory")
        await (await js.key_value("brief")).put("key", b"v")
        for number in range(200):
            await kv.put(f"k{number}", b"v")
        await cluster.crash()
        await cluster.restart()
        js = (await cluster.connect()).jetstream()
        found = await (await js.key_value("disk")).keys()
        return 200 - len(found), await describe_bucket(js, "brief")

    lost, memory = run_scenario(kind, 1, scenario)
    assert (str(lost) if lost else "none") == get_expected("kill", kind)
    assert memory == get_expected("memory", kind)


async def describe_bucket(js, bucket):
    try:
        keys = await (await js.key_value(bucket)).keys()
    except BucketNotFoundError:
        return "gone"
    except NoKeysError:
        return "exists, but empty"
    return f"there: {keys}"


@pytest.mark.nats
@pytest.mark.parametrize("kind", KINDS)
def test_watcher_recovery_time_after_restart(kind):
    async def scenario(cluster):
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(bucket="b")
        watcher = await kv.watchall()
        assert await watcher.updates(timeout=HANG_S) is None
        await cluster.restart()
        (nc,) = cluster.clients
        await until(connected(nc))
        clock = asyncio.get_running_loop().time  # virtual in the simulator
        began = clock()
        await until(lambda: is_put_acked(kv))
        entry = await watcher.updates(timeout=HANG_S)
        assert entry.value == b"v"
        return clock() - began

    silent = run_scenario(kind, 1, scenario) if kind == "nats" else run_isolated(scenario, seed=1)
    at_once = get_expected("watcher", "kvcore")
    assert at_once == "receives the next put at once"
    if kind == "nats":
        assert silent >= seconds(get_expected("watcher", "nats"))[0] / 2  # heartbeats are 5 s apart
    else:
        assert silent < seconds(get_expected("watcher", "nats"))[0]


def connected(nc):
    async def condition():
        return nc.is_connected

    return condition


@pytest.mark.nats
def test_nats_server_syncs_every_two_minutes_and_kvcore_before_it_answers():
    port = free_ports(1)[0]

    async def scenario(_cluster):
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/varz", timeout=HANG_S) as got:
            return json.loads(got.read())["jetstream"]["config"]

    config = run_scenario("nats", 1, scenario, ("-m", str(port)))
    minutes = config["sync_interval"] / (60 * SECOND_NS)
    assert not config.get("sync_always", False)
    assert f"every {minutes:.0f} minutes" == get_expected("sync", "nats")

    async def traced(cluster):
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(bucket="b")
        began = cluster.simulation.now
        await kv.put("key", b"v")
        return [each.kind for each in cluster.simulation.records if each.time > began]

    kinds = run_isolated(traced, seed=1)
    waited = "sync" in kinds[kinds.index("receive") : kinds.index("send")]
    assert ("before it is acknowledged" if waited else "later") == get_expected("sync", "kvcore")


# -- three servers


async def lost_quorum(cluster, kind):
    """Crash and restart both followers, then crash the leader. Return the observations."""
    js = (await cluster.connect()).jetstream(timeout=30)
    await js.create_key_value(bucket="b", replicas=3, direct=True)
    leader = await until(lambda: cluster.leader("b"))
    one, two = (name for name in THREE if name != leader)
    nc = await connect_to(cluster, leader)
    kv = await nc.jetstream(timeout=1).key_value("b")
    await until(lambda: is_put_acked(kv))
    assert await try_direct_get(nc) == "a value"
    observed = {"leader": leader, "heartbeat": await longest_silence(nc)}

    await cluster.crash(one)
    await until(lambda: has_status(cluster, one, get_expected("offline", kind)))
    observed["placing"] = await until(lambda: try_create_bucket(nc))
    last = time.monotonic()
    await cluster.crash(two)
    observed["puts"] = [await try_put(kv)]
    while observed["puts"][-1] == "unknown":
        observed["puts"].append(await try_put(kv))
    observed["quorum"] = time.monotonic() - last
    observed["minority"] = await try_direct_get(nc)

    await cluster.restart(one)
    await cluster.restart(two)
    leader = await until(lambda: find_leader(cluster))
    kv = await (await connect_to(cluster, leader)).jetstream(timeout=1).key_value("b")
    await until(lambda: is_put_acked(kv))
    await until(lambda: are_current(cluster))  # every replica knows the leader
    other = next(name for name in THREE if name != leader)
    kv = await (await connect_to(cluster, other)).jetstream(timeout=1).key_value("b")
    last = time.monotonic()
    await cluster.crash(leader)
    await until(lambda: is_put_acked(kv))
    observed["election"] = time.monotonic() - last
    return observed


async def is_put_acked(kv):
    return await try_put(kv) == "acked"


async def find_leader(cluster):
    try:
        return await cluster.leader("b")
    except NatsError:
        return ""


async def has_status(cluster, name, how):
    (found,) = [each for each in await cluster.replicas("b") if each.server == name]
    return how == ("offline" if found.is_offline else "online")


async def are_current(cluster):
    try:
        return all(each.is_current for each in await cluster.replicas("b"))
    except NoLeaderError:
        return False


async def try_create_bucket(nc):
    """Return the outcome of creating a bucket, or "" while there is no meta leader."""
    try:
        await nc.jetstream(timeout=2).create_key_value(bucket="created", replicas=3)
    except NatsTimeoutError:
        return ""
    except APIError as error:
        if error.err_code == 10008:
            return ""
        return f"rejected: {error.err_code}"
    return "created"


async def try_direct_get(nc):
    try:
        answer = await nc.request("$JS.API.DIRECT.GET.KV_b.$KV.b.key", b"", timeout=2)
    except (NatsTimeoutError, NoRespondersError):
        return "no answer"
    return "a value" if answer.data == b"v" else "no answer"


async def longest_silence(nc):
    """Return the longest observed heartbeat gap of an idle bucket, in seconds."""
    found = 0.0
    for _ in range(60):
        answer = await nc.request("$JS.API.STREAM.INFO.KV_b", b"", timeout=5)
        replicas = json.loads(answer.data)["cluster"]["replicas"]
        found = max([found, *(each["active"] / SECOND_NS for each in replicas)])
        await asyncio.sleep(0.05)
    return found


@pytest.mark.nats
@pytest.mark.repeat
def test_nats_server_quorum_loss_and_election():
    observed = run_scenario("nats", 3, lambda cluster: lost_quorum(cluster, "nats"))
    assert observed["leader"] in THREE
    assert get_expected("leader", "nats") == "varies"
    assert observed["placing"] == get_expected("placing", "nats")
    assert get_expected("minority", "nats") == f"{observed['minority']}, possibly stale"
    assert observed["puts"][0] == "unknown"
    assert observed["puts"][-1] == "refused"
    assert observed["quorum"] >= seconds(get_expected("quorum", "nats"))[0] - 1
    # The election timer has been running since the last heartbeat.
    assert observed["election"] >= seconds(get_expected("election", "nats"))[0] - 1.5
    assert observed["heartbeat"] >= seconds(get_expected("heartbeat", "nats"))[0] / 2


@pytest.mark.nats
def test_kvcore_quorum_loss_and_election():
    observed = run_scenario("kvcore", 3, lambda cluster: lost_quorum(cluster, "kvcore"))
    assert observed["leader"] in THREE
    assert observed["placing"] == get_expected("placing", "kvcore")
    assert observed["minority"] == get_expected("minority", "kvcore")
    assert observed["puts"][-1] == "refused"


@pytest.mark.nats
@pytest.mark.slow
@pytest.mark.repeat
def test_direct_get_after_ack_can_be_stale_on_nats_server():
    async def scenario(cluster):
        return await count_puts_until_stale(cluster, is_direct=True, max_puts=30_000)

    assert get_expected("after", "nats") == "sometimes a stale value"
    assert run_scenario("nats", 3, scenario) > 0


@pytest.mark.slow
def test_direct_get_after_ack_is_current_on_kvcore():
    assert get_expected("after", "kvcore") == "the new value"
    assert (
        run_isolated(
            lambda it: count_puts_until_stale(it, is_direct=True, max_puts=300), seed=1, servers=3
        )
        == 0
    )


@pytest.mark.nats
@pytest.mark.slow
@pytest.mark.repeat
def test_deposed_leader_serves_stale_read_on_nats_server():
    """About one attempt in five reads a stale value, so 40 attempts suffice."""

    async def scenario(cluster):
        for _ in range(40):
            if await read_from_deposed_leader(cluster) == "10":
                return "sometimes a stale value"
        return "never an older one"

    assert run_scenario("nats", 3, scenario) == get_expected("replaced", "nats")


@pytest.mark.slow
def test_deposed_leader_serves_no_stale_read_on_kvcore():
    assert get_expected("replaced", "kvcore") == "the new value, or no answer"
    for seed in range(1, 6):
        assert run_isolated(read_from_deposed_leader, seed=seed, servers=3) in ("12", "no answer")


def test_kvcore_timeouts_match_table():
    async def scenario(cluster):
        js = (await cluster.connect()).jetstream(timeout=0.1)
        kv = await js.create_key_value(bucket="b", replicas=3)
        leader = await cluster.leader("b")
        kv = await (await connect_to(cluster, leader)).jetstream(timeout=0.05).key_value("b")
        await asyncio.sleep(1)
        began = cluster.simulation.now
        await cluster.partition([leader])
        observed = [await try_put(kv)]
        while observed[-1] == "unknown":
            observed.append(await try_put(kv))
        quorum = (cluster.simulation.now - began) / SECOND_NS
        others = [each for each in cluster.simulation.records if each.time >= began]
        campaign = next(each for each in others if each.kind == "election-timeout")
        return leader, observed[-1], quorum, (campaign.time - began) / SECOND_NS

    seen = [run_isolated(scenario, seed=seed, servers=3) for seed in (*range(1, 6), 1)]
    assert seen[0] == seen[-1]
    assert get_expected("leader", "kvcore") == "the same in each run of a seed"
    shortest, longest = seconds(get_expected("election", "kvcore"))
    heartbeat = seconds(get_expected("heartbeat", "kvcore"))[0]
    for _leader, last, quorum, campaign in seen:
        assert last == "refused"
        assert shortest - heartbeat <= campaign <= longest
        assert quorum <= seconds(get_expected("quorum", "kvcore"))[1] + 2 * heartbeat
