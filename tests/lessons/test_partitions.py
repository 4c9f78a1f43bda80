"""Lesson 06's partition scenarios, simulated with several seeds."""

import asyncio

import pytest

from kvcore.lab.checks.simulated_check import in_simulation
from kvcore.lab.diagrams.raft_logs import group_logs
from kvcore.raft.rules import PAPER
from kvcourse.exercises.extra3_raft_rules.commit_trial import try_rule
from kvcourse.exercises.lesson06_partitions.a_write_outcomes import run_six_writes
from kvcourse.exercises.lesson06_partitions.scenarios import BUCKET, PartitionScenario

pytestmark = pytest.mark.slow

each_seed = pytest.mark.parametrize("seed", [1, 2, 3])


@each_seed
def test_write_outcomes_across_two_partitions_match_exercise(seed):
    played = in_simulation(run_six_writes, seed=seed, servers=5)
    assert list(played.values()) == [
        *("unknown", "acked", "unknown", "unknown", "error", "acked"),
        "w6",
    ]


@each_seed
def test_only_commit_without_quorum_loses_acked_writes(seed):
    def impatient(matches, _log, _term, commit):
        return max(commit, *matches)

    assert not try_rule(PAPER.advance_commit, seed).loss
    guilty = try_rule(impatient, seed)
    assert guilty.loss
    events = "\n".join(guilty.events)
    assert "n1 acks revision 2" in events
    assert "n1 truncates its log from index 4" in events
    assert "n1 rebuilds its replica, appends members, term 1, at index 1" in events
    assert events.count("rebuilds its replica") == 1


def test_entry_committed_by_later_leader_keeps_its_term():
    async def story(cluster, _seed):
        scenario = await PartitionScenario.open(cluster)
        ann = await scenario.connect("n1")
        await cluster.partition(["n1"], ["n2", "n3"], ["n4", "n5"])
        assert await scenario.put(ann, "ann", b"11") == "unknown"
        await cluster.partition(["n1", "n2", "n3"])
        await cluster.move_leader(BUCKET, "n1")
        await cluster.heal()
        await scenario.read_log()
        return group_logs(cluster, BUCKET)

    logs = in_simulation(story, seed=1, servers=5)
    terms = [[e.term for e in log.entries if e.text == "tea=11"] for log in logs]
    assert terms == [[2]] * 5


def test_logs_show_the_commit_index_of_a_replica_that_truncated_a_committed_entry():
    async def lose_committed_entry(cluster, _seed):
        scenario = await PartitionScenario.open(cluster)
        ann = await scenario.connect("n1")
        with cluster.swap("n1", advance_commit=lambda _matches, log, *_: log.last_index):
            await cluster.partition(["n1"])
            assert await scenario.put(ann, "ann", b"11") == "acked"
        await asyncio.sleep(2)
        await cluster.heal()
        await asyncio.sleep(1)
        return group_logs(cluster, BUCKET)

    logs = in_simulation(lose_committed_entry, seed=1, servers=5)
    assert logs[0].truncated
    assert [log.commit for log in logs] == [log.entries[-1].index for log in logs]
