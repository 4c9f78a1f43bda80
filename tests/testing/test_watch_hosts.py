"""With `like="nats"`, a watch depends on one replica. tests/interop compares with nats-server."""

import asyncio
from functools import partial

import pytest
from nats.js.api import ConsumerConfig

from kvcore.cluster.simulated import run_isolated
from kvcore.node.streams.watch_hosts import HOST
from tests.support.polling import poll

SERVERS = {"n1", "n2", "n3"}

run_like_nats = partial(run_isolated, seed=1, servers=3, like="nats")


async def create_bucket(cluster):
    """Create a bucket that n1 leads, through a client of n2."""
    js = (await cluster.connect(server="n2")).jetstream()
    kv = await js.create_key_value(bucket="b", replicas=3)
    await cluster.move_leader("b", "n1")
    await asyncio.sleep(1)
    await kv.put("k", b"")
    return js, kv


async def open_watch_on_each_host(js):
    """Return an ordered consumer per host. Unlike with `kv.watch`, the client replaces none."""
    watches = {}
    while watches.keys() != SERVERS:
        watch = await js.subscribe(
            "$KV.b.k", config=build_config(), idle_heartbeat=5, flow_control=True
        )
        watches[(await watch.consumer_info()).config.metadata[HOST]] = watch
    return watches


def build_config():
    return ConsumerConfig(
        ack_policy="none", deliver_policy="new", max_deliver=1, inactive_threshold=300
    )


async def find_stalled(kv, watches):
    """Write, and return the hosts of the watches that receive nothing."""
    before = {host: watch.pending_msgs for host, watch in watches.items()}
    await poll(partial(kv.put, "k", b""))
    await asyncio.sleep(1)
    return {host for host, watch in watches.items() if watch.pending_msgs == before[host]}


@pytest.mark.parametrize(("fault", "repair"), [("crash", "restart"), ("pause", "resume")])
def test_watch_is_stalled_exactly_while_its_host_is_lost(fault, repair):
    async def scenario(cluster):
        js, kv = await create_bucket(cluster)
        watches = await open_watch_on_each_host(js)
        assert not await find_stalled(kv, watches)
        await getattr(cluster, fault)("n3")
        assert await find_stalled(kv, watches) == {"n3"}
        await getattr(cluster, repair)("n3")
        await asyncio.sleep(3)
        assert {watch.pending_msgs for watch in watches.values()} == {2}

    run_like_nats(scenario)


@pytest.mark.parametrize(("lost", "other"), [("n1", "n3"), ("n3", "n1")])
def test_watch_keeps_its_host_across_elections(lost, other):
    async def scenario(cluster):
        js, kv = await create_bucket(cluster)
        watches = await open_watch_on_each_host(js)
        await cluster.crash(lost)
        assert await find_stalled(kv, watches) == {lost}
        for leader in ("n2", other, "n2"):
            await cluster.move_leader("b", leader)
            assert await find_stalled(kv, watches) == {lost}
        assert watches[lost].pending_msgs == 0  # not even the message that a new leader repeats
        await cluster.restart(lost)
        await asyncio.sleep(3)
        assert watches[lost].pending_msgs

    run_like_nats(scenario)


def test_slow_host_keeps_delivering_under_steady_writes():
    async def scenario(cluster):
        js, kv = await create_bucket(cluster)
        watches = await open_watch_on_each_host(js)
        await cluster.slow_links("n3", 0.1)
        for _ in range(40):
            await kv.put("k", b"")
            await asyncio.sleep(0.05)
        assert watches["n3"].pending_msgs > 5

    run_like_nats(scenario)


def test_idle_host_sends_heartbeats_again_after_a_pause():
    async def scenario(cluster):
        js, _ = await create_bucket(cluster)
        watch = (await open_watch_on_each_host(js))["n3"]
        inbox = await (await cluster.connect(server="n2")).subscribe(watch.subject)
        await cluster.pause("n3")
        with pytest.raises(TimeoutError):
            await inbox.next_msg(timeout=6)
        await cluster.resume("n3")
        assert (await inbox.next_msg(timeout=3)).headers["Status"] == "100"

    run_like_nats(scenario)


@pytest.mark.parametrize("like", ["kvcore", "nats"])
def test_some_listings_time_out_for_two_seconds_only_like_nats(like):
    async def count_timeouts(kv, delay):
        await asyncio.sleep(delay)
        results = await asyncio.gather(*(kv.keys() for _ in range(15)), return_exceptions=True)
        timeouts = sum(isinstance(result, TimeoutError) for result in results)
        assert results.count(["k"]) == 15 - timeouts > 0
        return timeouts

    async def scenario(cluster):
        _, kv = await create_bucket(cluster)
        await cluster.crash("n3")
        return await asyncio.gather(count_timeouts(kv, 0), count_timeouts(kv, 2.01))

    early, late = run_like_nats(scenario, like=like)
    assert (bool(early), late) == (like == "nats", 0)


def test_concurrent_and_repeated_requests_for_one_watch_agree_on_its_host():
    async def scenario(cluster):
        js, _ = await create_bucket(cluster)
        options = {"deliver_subject": "out", "idle_heartbeat": 5, "metadata": {"own": "x"}}
        add = partial(js.add_consumer, "KV_b", build_config(), name="w", **options)
        infos = [*await asyncio.gather(add(), add(), add()), await add()]
        assert len({info.config.metadata[HOST] for info in infos}) == 1
        assert infos[-1].config.metadata["own"] == "x"

    run_like_nats(scenario)


@pytest.mark.parametrize(("like", "durable"), [("kvcore", None), ("nats", "d")])
def test_durable_consumers_and_kvcore_watches_have_no_host(like, durable):
    async def scenario(cluster):
        js, _ = await create_bucket(cluster)
        options = {"deliver_subject": "out", "idle_heartbeat": 5, "durable_name": durable}
        assert (
            HOST not in (await js.add_consumer("KV_b", build_config(), **options)).config.metadata
        )

    run_like_nats(scenario, like=like)
