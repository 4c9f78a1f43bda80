"""The player's view of real servers, built by polling them."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from unittest.mock import patch

import pytest
from nats.js.api import KeyValueConfig

from kvcore.cluster import Cluster, NotSupportedError
from kvcore.cluster.observer import Bucket, LatestValue, Observation
from kvcore.cluster.remote import run_and_close
from kvcore.lab import player
from kvcore.lab.cluster_player.live_player import draw_cards
from kvcore.lab.cluster_player.live_reader import LiveReader, build_state, diff_states
from tests.support.retry import retry_until_available
from tests.support.wait import HANG_S, eventually

UP = {"n1": "up", "n2": "up", "n3": "up"}


def report(state="FOLLOWER", term=2, vote="n1", committed=3, entries=(1, 2, 2)):
    log = {str(i): {"term": t, "kind": "COMMAND"} for i, t in enumerate(entries, 1)}
    told = {"state": state, "term": term, "voted_for": vote, "committed": committed}
    return told | {"pindex": len(entries), "entries": log}


def make_observation(servers=UP, /, **reports):
    return Observation(servers, {name: {"KV_b": each} for name, each in reports.items()})


def no_partition(_name):
    return ()


def split(name):
    return ("n2", "n3") if name == "n1" else ("n1",)


def told(before, after):
    return [words for _, words, _ in diff_states(before, after)]


LED = build_state(make_observation(n1=report("LEADER"), n2=report(), n3=report()), {}, no_partition)


def test_crashed_server_keeps_last_observed_log():
    down = make_observation(
        UP | {"n1": "crashed"}, n2=report("LEADER", 3, "n2"), n3=report(term=3, vote="n2")
    )
    state = build_state(down, LED, no_partition)
    replicas = state["groups"]["KV_b"]["replicas"]
    assert replicas["n1"] == LED["groups"]["KV_b"]["replicas"]["n1"]
    assert replicas["n2"]["votes"] == {"n2": True, "n3": True}
    assert told(LED, state) == [
        "n1 is down; what it had synced is on its disk",
        "n2 becomes leader in term 3",
    ]
    rows = draw_cards(state, "KV_b").table.rows
    assert [row[:2] for row in rows] == [("n1", "crashed"), ("n2", "leader"), ("n3", "follower")]


def test_overwritten_entry_appears_truncated():
    alone = report("LEADER", entries=(1, 2, 2, 2))
    before = build_state(make_observation(n1=alone, n2=report(), n3=report()), LED, no_partition)
    later = {"term": 3, "vote": "n2", "committed": 5, "entries": (1, 2, 2, 3, 3)}
    others = {"n2": report("LEADER", **later), "n3": report(**later)}
    state = build_state(make_observation(n1=report(**later), **others), before, no_partition)
    replica = state["groups"]["KV_b"]["replicas"]["n1"]
    assert replica["log"] == {"1": 1, "2": 2, "3": 2, "4": 3, "5": 3}
    assert replica["truncated"] == {"4": 2}
    assert "n1 truncates #4: never committed" in told(before, state)
    assert "#4 to #5 are committed" in told(before, state)


def test_partition_event_lists_sides():
    seen = make_observation(n1=report("LEADER"), n2=report(), n3=report())
    apart = build_state(seen, LED, split)
    assert apart["partition"]["n2"] == {"n1": True}
    assert told(LED, apart) == ["Network partition: n1 ‖ n2 n3"]
    assert told(apart, build_state(seen, apart, no_partition)) == ["The network is healed"]


def test_uses_stream_messages_when_raft_log_is_unavailable():
    bucket = Bucket({"last_seq": 7}, {"leader": "n2", "replicas": [{"name": "n1", "lag": 2}]})
    bucket.keys = ("gone", "size")
    bucket.messages = (LatestValue(7, "gone", None), LatestValue(5, "size", "10"))
    group = build_state(Observation(UP, {}, {"KV_b": bucket}), {}, no_partition)["groups"]["KV_b"]
    assert group["values"] == {"size": "10"}
    assert list(group["replicas"]["n2"]["log"]) == ["5", "7"]
    assert group["replicas"]["n1"] == {"role": "follower", "lag": 2}


def test_keeps_values_while_bucket_is_unavailable():
    seen = make_observation(n1=report("LEADER"), n2=report(), n3=report())
    bucket = Bucket({"last_seq": 1}, {}, ("size",), (LatestValue(1, "size", "10"),))
    before = build_state(Observation(UP, seen.groups, {"KV_b": bucket}), LED, no_partition)
    assert told(before, build_state(seen, before, no_partition)) == []


@asynccontextmanager
async def bucket_on(cluster, replicas, within=HANG_S):
    try:
        client = await cluster.connect(name="app")
        js = client.jetstream(timeout=within)
        config = KeyValueConfig(bucket="b", replicas=replicas)
        yield await retry_until_available(partial(js.create_key_value, config))
    finally:
        cluster.close()


async def until(condition, what):
    """Wait for a condition without blocking the clients' event loop."""
    await asyncio.to_thread(eventually, condition, what=what)


@pytest.mark.slow
@pytest.mark.serial
def test_the_player_follows_real_processes():
    async def main():
        cluster = Cluster.processes(3)
        async with bucket_on(cluster, 3) as kv:
            reader = LiveReader(cluster)
            shown = lambda: reader.state["groups"]["KV_b"]  # noqa: E731
            await kv.put("colour", b"blue")
            await until(lambda: shown().get("values") == {"colour": "blue"}, "the value")
            leader = await cluster.leader("b")
            assert shown()["replicas"][leader]["role"] == "leader"
            await cluster.crash(leader)
            others = [name for name in UP if name != leader]
            roles = lambda: {shown()["replicas"][name]["role"] for name in others}  # noqa: E731
            await until(lambda: roles() == {"leader", "follower"}, "the next leader")
            part = reader.part()
            words = [each.get("text", "") for each in part["events"]]
            assert set(part["texts"]["KV_b"].values()) >= {"members", "no-op", "command"}
            assert any(each.startswith("app puts colour=blue, through n") for each in words)
            assert "app receives the reply: stored as revision 1" in words
            assert f"{leader} is down; what it had synced is on its disk" in words
            assert part["events"][0]["change"]["clients"].keys() == {"app"}

    asyncio.run(run_and_close(main))


@pytest.mark.slow
def test_live_player_shows_state_and_rejects_save(tmp_path):
    async def main():
        cluster = Cluster.processes(1)
        async with bucket_on(cluster, 1) as kv:
            await kv.put("colour", b"blue")
            shown = player(cluster)
            await until(lambda: "leader" in repr(shown), "the bucket")
            assert "n1      up     leader        1           1" in repr(shown)
            with patch("IPython.display.display") as display:
                shown._ipython_display_()
            assert "<svg" in display.call_args.args[0]["text/html"]
            with pytest.raises(NotSupportedError, match="isn't recorded"):
                shown.save(tmp_path / "run.html")
        with pytest.raises(ValueError, match="closed"):
            player(cluster)

    asyncio.run(run_and_close(main))


@pytest.mark.nats
@pytest.mark.serial
def test_player_shows_nats_server_leader():
    async def main():
        cluster = Cluster.nats_processes(3)
        async with bucket_on(cluster, 3, within=9) as kv:
            await retry_until_available(partial(kv.put, "colour", b"blue"))
            reader = LiveReader(cluster)
            shown = lambda: reader.state["groups"].get("KV_b", {"replicas": {}})  # noqa: E731
            await until(lambda: len(shown()["replicas"]) == 3, "the bucket")
            roles = {name: each["role"] for name, each in shown()["replicas"].items()}
            assert sorted(roles.values()) == ["follower", "follower", "leader"]
            assert shown()["values"] == {"colour": "blue"}

    asyncio.run(run_and_close(main))


@pytest.mark.slow
@pytest.mark.serial
def test_discovers_external_cluster_from_one_url():
    async def main():
        servers = Cluster.processes(3, auxiliary=True)
        async with bucket_on(servers, 3):
            cluster = Cluster.nats(servers.urls[0])
            reader = LiveReader(cluster)
            await until(lambda: reader.state["machines"] == {n: {"state": "up"} for n in UP}, "all")
            await servers.crash("n3")
            gone = {"state": "unreachable"}
            await until(lambda: reader.state["machines"]["n3"] == gone, "the crash")

    asyncio.run(run_and_close(main))
