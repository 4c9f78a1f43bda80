"""The log diagram names each fault, and can draw a cluster in any state."""

import asyncio
import xml.etree.ElementTree as ET

import pytest

from kvcore.cluster import run_isolated
from kvcore.lab import log_stages, logs, overview
from kvcore.lab.diagrams.raft_logs import draw_group_logs
from kvcore.verify.raft_harness import RaftHarness
from kvcourse.exercises.lesson05_commit.a_commit_rule import figure_8
from tests.support.diagram_geometry import find_collisions


def read_labels(picture):
    assert not find_collisions(picture.svg)
    return {text.text for text in ET.fromstring(picture.svg).findall(".//{*}text")}


def draw_after(fault, servers=3):
    """Return the labels of the diagram after a put through the leader, n1, and then `fault`."""

    async def main(cluster):
        js = (await cluster.connect(server="n1")).jetstream()
        kv = await js.create_key_value(bucket="b", replicas=servers)
        await kv.put("a", b"1")
        await asyncio.sleep(0.2)
        await fault(cluster, kv)
        read_labels(overview(cluster, "b"))
        read_labels(draw_group_logs(cluster, ""))
        read_labels(draw_group_logs(cluster, "absent"))
        return read_labels(logs(cluster, "b"))

    return run_isolated(main, seed=1, servers=servers)


@pytest.mark.parametrize("servers", [1, 3, 5])
def test_draws_a_cluster_that_is_down(servers):
    async def fault(cluster, _):
        for server in cluster.servers:
            await cluster.power_cut(server.name)

    assert {"a=1", "× without power", "There is no leader."} <= draw_after(fault, servers)


@pytest.mark.parametrize(("sync", "unsynced"), [("always", set()), ("never", {"n1", "n3"})])
def test_marks_entries_that_are_only_in_the_page_cache(sync, unsynced):
    async def draw(cluster):
        js = (await cluster.connect(server="n1")).jetstream()
        kv = await js.create_key_value(bucket="b", replicas=3)
        for key in "abcdef":
            await kv.put(key, b"1")
        await cluster.power_cut("n2")
        await cluster.partition(["n1", "n3"], ["n2"])
        await cluster.restart("n2")  # whatever n2 still has is on its disk
        return logs(cluster, "b", disk=True)

    picture = run_isolated(draw, seed=1, servers=3, sync=sync)
    states = {row[0]: row[-1] for row in picture.table.rows if row[3] == "a=1"}
    assert len(states) == 3
    assert {server for server, state in states.items() if "not on disk" in state} == unsynced
    assert ("not on disk" in read_labels(picture)) == bool(unsynced)


def test_draws_a_single_replica():
    assert {"a=1", "a=2", "▲ leader"} <= draw_after(lambda _, kv: kv.put("a", b"2"), servers=1)


def test_marks_a_paused_leader_and_its_successor():
    async def fault(cluster, _):
        await cluster.pause("n1")
        await asyncio.sleep(2)

    assert {"▲ paused leader", "▲ leader", "missing"} <= draw_after(fault)


def test_one_way_cut_is_not_a_wall():
    labels = draw_after(lambda cluster, _: cluster.cut("n1", "n2"))
    assert "Messages from n1 to n2 are lost." in labels
    assert "network partition" not in labels


def test_marks_compaction_and_snapshots():
    async def fault(cluster, kv):
        await cluster.partition(["n3"])
        for _ in range(60):
            await kv.put("a", b"." * 65536)
        assert {"network partition", "compacted", "#4–63"} <= read_labels(logs(cluster, "b"))
        await cluster.heal()
        await asyncio.sleep(2)

    labels = draw_after(fault)
    assert {"compacted", "received as a snapshot"} <= labels
    assert not {"network partition", "missing"} & labels


def test_entries_of_a_replaced_disk_are_lost_until_they_are_copied_again():
    async def fault(cluster, _):
        await cluster.replace_disk("n2")
        labels = read_labels(logs(cluster, "b"))
        assert {"× empty disk", "× lost on n2, although committed"} <= labels
        await cluster.restart("n2")
        await asyncio.sleep(5)

    assert not any("×" in label for label in draw_after(fault))


def test_recreated_bucket_has_lost_nothing():
    async def fault(cluster, _):
        js = (await cluster.connect()).jetstream()
        await js.delete_key_value("b")
        await asyncio.sleep(0.2)
        read_labels(logs(cluster, "b"))
        await js.create_key_value(bucket="b", replicas=3)
        await asyncio.sleep(0.2)

    assert "a=1" not in draw_after(fault)


def test_marks_a_truncated_entry_that_was_committed():
    async def fault(cluster, kv):
        cluster.swap("n1", advance_commit=lambda _matches, log, *_: log.last_index)
        await cluster.partition(["n1"])
        await kv.put("a", b"2")
        await asyncio.sleep(1)
        await cluster.heal()
        await asyncio.sleep(1)

    assert "× truncated on n1, although committed" in draw_after(fault)


def test_long_logs_keep_the_entry_that_went_wrong():
    group = RaftHarness("abc")
    group.elect("a")
    for _ in range(20):
        group.put("a", "x=1")
    group.replicate("a")
    group.partition("a", "bc")
    group.put("a", "x=2")
    group.elect("b", "c")
    for _ in range(20):
        group.put("b", "x=3")
    assert {"x=2", "conflicts with leader", "▲ old leader"} <= read_labels(logs(group))
    group.heal()
    group.replicate("b")
    assert {"x=2", "× truncated on a"} <= read_labels(logs(group))


def test_three_stages_of_figure_8_fit_on_one_screen():
    group = RaftHarness("abcde", batching=False)
    figure_8(group)
    picture = log_stages(dict.fromkeys(("one", "two", "three"), group))
    assert {"one", "two", "three", "x=1"} <= read_labels(picture)
    assert float(ET.fromstring(picture.svg).get("height")) < 560


def test_marks_votes_only_while_the_election_is_undecided():
    group = RaftHarness("abc")
    group.expire_leases()
    group.start_election("a")
    group.deliver("a", "b")
    assert logs(group).svg.count("● votes for a") == 2
    group.deliver("b", "a")
    assert "votes for" not in logs(group).svg


def test_marks_a_refusal_only_once_it_was_sent():
    group = RaftHarness("abc")
    group.elect("a", "b")
    group.exchange("a", "b")
    group.expire_leases()
    group.start_election("c")
    group.drop()
    group.start_election("c")
    assert "refuses" not in logs(group).svg
    group.deliver("c", "b")
    assert logs(group).svg.count("× refuses c") == 1
