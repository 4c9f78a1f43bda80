"""Diagrams built from the trace of a simulated partition."""

import asyncio
import xml.etree.ElementTree as ET
from types import SimpleNamespace

import pytest
from nats.errors import TimeoutError as NatsTimeoutError

from kvcore.cluster import run_isolated
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab import logs, overview
from kvcore.lab.diagrams.messages import collect_timeline
from kvcore.lab.diagrams.raft_logs import group_logs
from kvcore.lab.diagrams.servers import group_servers
from kvcore.sim.simulation import Simulation
from kvcore.viz import state_cards
from kvcore.viz.serverlogs import LogEntry
from kvcore.viz.spacetime import space_time_diagram
from kvcore.viz.text_width import width

SVG = "{http://www.w3.org/2000/svg}"


async def put(bucket, key, value):
    try:
        return await bucket.put(key, value)
    except NatsTimeoutError:
        return "unknown"


@pytest.fixture(scope="module")
def partition_run():
    """Partition five servers. Client A writes to the minority's leader, B to the majority."""
    simulation = Simulation(5, seed=3)
    cluster = SimulatedCluster(simulation)
    seen = SimpleNamespace(cluster=cluster, simulation=simulation, names=tuple(simulation.hosts))

    async def scene():
        first = await simulation.connect()
        await first.jetstream().create_key_value(bucket="b", replicas=5)
        seen.old = await cluster.leader("b")
        others = [name for name in seen.names if name != seen.old]
        seen.minority, seen.majority = [seen.old, others[0]], others[1:]
        urls = dict(zip(seen.names, simulation.urls, strict=True))
        one, two = [
            await simulation.connect(servers=[urls[name]], name=client)
            for client, name in (("A", seen.old), ("B", others[-1]))
        ]
        left, right = [await each.jetstream(timeout=0.6).key_value("b") for each in (one, two)]
        seen.since = cluster.time()
        seen.first = await put(left, "a", b"1")
        await asyncio.sleep(0.05)
        await cluster.partition([*seen.minority, "A"])
        seen.left = asyncio.ensure_future(put(left, "a", b"2"))
        await asyncio.sleep(1.2)
        seen.right = await put(right, "a", b"3")
        seen.logs_apart = group_logs(cluster, "b")
        seen.cards_apart = state_cards(group_servers(cluster, "b"))
        await cluster.heal()
        await asyncio.sleep(0.5)
        seen.last = await put(right, "a", b"4")
        seen.left = await seen.left
        seen.outside = state_cards(group_servers(cluster, "b"))
        for client in (first, one, two):
            await client.close()

    simulation.run(scene())
    yield seen
    simulation.close()


def collect_since(cluster, start):
    simulation = cluster.simulation
    return collect_timeline(simulation, "b", start, simulation.now, list(simulation.records))


@pytest.fixture(scope="module")
def timeline(partition_run):
    cluster = partition_run.cluster
    start = cluster.to_timestamp(partition_run.since)
    return collect_since(cluster, start)


def test_timeline_has_partition_leaders_and_write_outcomes(partition_run, timeline):
    assert (partition_run.first, partition_run.left, partition_run.right) == (1, "unknown", 2)
    assert [(each.label, each.outcome) for each in timeline.operations] == [
        ("put 1 → rev 1", "ok"),
        ("put 2 ? timed out", "unknown"),
        ("put 3 → rev 2", "ok"),
        ("put 4 → rev 3", "ok"),
    ]
    assert [each.server for each in timeline.operations][:2] == [
        partition_run.old,
        partition_run.old,
    ]
    first, second = timeline.leader_terms
    assert (first.server, second.end) == (partition_run.old, None)
    assert second.server in partition_run.majority
    assert second.term > first.term
    (band,) = timeline.bands
    assert band.sides[1] == tuple(partition_run.majority)


def test_minority_leader_steps_down_and_truncates_after_heal(partition_run, timeline):
    (band,) = timeline.bands
    marks = {(each.server, each.label): each.at for each in timeline.marks}
    assert band.start < marks[partition_run.old, "steps down: lost quorum"] < band.end
    truncated = [server for server, label in marks if label.startswith("truncates from")]
    assert sorted(truncated) == sorted(partition_run.minority)


def test_a_lost_append_names_the_write_that_it_carried(partition_run, timeline):
    lost = {each.label for each in timeline.messages if each.arrived is None and each.label}
    assert any(label.endswith("a=2") for label in lost)
    assert not any(label.endswith("a=3") for label in lost)


def test_follower_forwards_put_to_leader(partition_run, timeline):
    follower = next(each.server for each in timeline.operations if each.client == "B")
    leader = next(each.server for each in timeline.leader_terms if each.end is None)
    passed = {
        (each.sender, each.receiver)
        for each in timeline.messages
        if each.label == "forwarded write of a"
    }
    assert (follower, leader) in passed


def test_minority_write_is_uncommitted_then_truncated(partition_run):
    apart = {each.name: each for each in partition_run.logs_apart}
    last = apart[partition_run.old].entries[-1]
    assert last.text == "a=2"
    assert last.index > apart[partition_run.old].commit
    after = {each.name: each for each in group_logs(partition_run.cluster, "b")}
    for name in partition_run.minority:
        assert after[name].truncated == (LogEntry(last.index, last.term, "a=2"),)
    for name in partition_run.names:
        assert [each.text for each in after[name].entries][-2:] == ["a=3", "a=4"]


def test_the_nodes_have_terms_votes_and_timers(partition_run):
    nodes = {each.name: each for each in group_servers(partition_run.cluster, "b")}
    leader = next(each for each in nodes.values() if each.role == "leader")
    assert leader.name in partition_run.majority
    assert leader.voted_for == leader.name
    timers = [each.timer for each in nodes.values() if each.role == "follower"]
    assert all(each is not None and 0 < each <= 1 for each in timers)
    assert f"{leader.name} is leader in term {leader.term}" in partition_run.outside.alt


def test_match_and_next_index_agree_with_logs(partition_run):
    rows = logs(partition_run.cluster, "b", indexes=True).table.rows
    last = max(int(row[1]) for row in rows if row[1])
    progress = [row[3] for row in rows if row[4] == "pointers"]
    assert progress == [f"match {last}, next {last + 1}"] * 4


def test_lanes_are_grouped_by_side_and_lost_messages_end_at_the_partition(partition_run, timeline):
    assert timeline.lanes == ("A", *partition_run.minority, *partition_run.majority, "B")
    root = ET.fromstring(space_time_diagram(timeline).svg)
    lines = [each.attrib for each in root.iter(f"{SVG}line") if "lost-edge" in each.get("class")]
    barrier = [float(line["y1"]) for line in lines if line["y1"] == line["y2"]]
    ends = {float(line["y2"]) for line in lines if line["y1"] != line["y2"]}
    assert ends == {sum(barrier) / 2}


def test_diagrams_fit(partition_run, timeline):
    for picture in (
        space_time_diagram(timeline, title="A partition"),
        logs(partition_run.cluster, "b"),
        partition_run.cards_apart,
    ):
        for text in ET.fromstring(picture.svg).iter(f"{SVG}text"):
            wide = width(text.text or "", text.get("class") or "")
            shift = {"end": wide, "middle": wide / 2}.get(text.get("text-anchor"), 0)
            left = float(text.get("x")) - shift
            assert 0 <= left <= left + wide <= 721, text.text


def test_card_shows_storage_engine():
    with Simulation(3, seed=1) as simulation:

        async def scene():
            client = await simulation.connect()
            await client.jetstream().create_key_value(bucket="m", replicas=3, storage="memory")
            await client.close()

        simulation.run(scene())
        nodes = group_servers(SimulatedCluster(simulation), "m")
        assert [each.engine for each in nodes] == ["memory"] * 3


def test_entries_lost_in_power_cut_appear_truncated():
    async def script(cluster):
        client = await cluster.connect()
        kv = await client.jetstream().create_key_value(bucket="b", replicas=3)
        for number in range(5):
            await kv.put(f"k{number}", b"v")
            await asyncio.sleep(0.1)
        leader = await cluster.leader("b")
        hurt = next(each.name for each in cluster.servers if each.name != leader)
        others = [each.name for each in cluster.servers if each.name != hurt]
        await cluster.partition([hurt], others)
        await cluster.power_cut(hurt)
        await cluster.restart(hurt)
        real = next(each for each in cluster.views("b") if each.server == hurt)
        drawn = next(each for each in group_logs(cluster, "b") if each.name == hurt)
        return real, drawn

    real, drawn = run_isolated(script, seed=1, servers=3, sync="never")
    there = [(place.index, place.term) for place in real.log]
    assert [(e.index, e.term) for e in drawn.entries if e.index >= there[0][0]] == there
    assert drawn.removal_label == "lost"
    assert real.last_index < drawn.truncated[-1].index


def test_overview_shows_crashed_server_and_client_connection():
    async def scene(cluster):
        nc = await cluster.connect()
        kv = await nc.jetstream().create_key_value(bucket="b", replicas=3)
        await kv.put("a", b"1")
        dead = await cluster.leader("b")
        await cluster.crash(dead)
        await asyncio.sleep(5)
        await kv.put("a", b"2")
        await asyncio.sleep(1)
        return dead, await cluster.leader("b"), overview(cluster, "b")

    for seed in (1, 5):  # the client starts on a follower, then on the leader
        dead, leader, picture = run_isolated(scene, seed=seed, servers=3)
        rows = {row[0]: row[1:] for row in picture.table.rows}
        assert rows.pop(dead) == ("crashed", "", "a=1")
        assert {row[2] for row in rows.values()} == {"a=1, a=2"}
        assert rows[leader][0] == "leader"
        assert sorted(row[1] for row in rows.values()) == ["", "here"]


def test_timeline_shows_read_index_round_but_not_heartbeats():
    async def script(cluster):
        nc = await cluster.connect(server="n1")  # the leader, so nothing is forwarded
        kv = await nc.jetstream().create_key_value(bucket="b", replicas=3, direct=True)
        await kv.put("a", b"1")
        await asyncio.sleep(0.5)
        began = cluster.simulation.now
        await kv.get("a")
        await asyncio.sleep(0.5)
        leader = await cluster.leader("b")
        return leader, collect_since(cluster, began)

    leader, timeline = run_isolated(script, seed=1, servers=3)
    others = sorted({"n1", "n2", "n3"} - {leader})
    asked = [each for each in timeline.messages if each.sender == leader]
    assert [each.label for each in asked] == ["am I still the leader?"] * 2
    assert sorted(each.receiver for each in asked) == others
    assert sorted(each.sender for each in timeline.messages if each.is_reply) == others
