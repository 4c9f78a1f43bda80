"""Lesson 05's schedules and traces match what Raft does."""

import pytest
from msgspec.structs import replace

from kvcore.lab.checks.simulated_check import in_simulation
from kvcore.lab.diagrams.group_diagrams import group_steps
from kvcore.raft.rules import PAPER
from kvcore.verify.raft_harness import NotElectedError, RaftHarness
from kvcourse.exercises.lesson05_commit import b_append_rule
from kvcourse.exercises.lesson05_commit.a_commit_rule import figure_8, find_lost_commit
from kvcourse.exercises.lesson05_commit.experiments import logs_of, pointers_of


def commits_any_term(matches, log, term, commit):
    return max(commit, sorted(matches, reverse=True)[len(matches) // 2])


def test_put_commits_on_majority_ack():
    group = RaftHarness("abc", batching=False)
    group.elect("a", "b")
    group.exchange("a", "b")
    index = group.put("a", "x=1")
    assert index not in group.committed
    group.deliver("a", "b")
    assert index not in group.committed
    group.deliver("b", "a")
    assert group.committed[index][1] == "a"
    assert [each.match for each in pointers_of(group)] == [index, 0]


def test_figure_8_loses_commit_when_rule_ignores_term():
    group = RaftHarness(
        "abcde",
        rules=replace(PAPER, advance_commit=commits_any_term),
        batching=False,
        check_invariants=False,
    )
    figure_8(group)
    assert find_lost_commit(group).startswith("a committed x=1 (entry 3); e, leader of term 5")


def test_figure_8_is_safe_with_paper_rules():
    group = RaftHarness("abcde", batching=False)
    figure_8(group)
    assert find_lost_commit(group) == ""
    assert [entry.text for entry in logs_of(group)[2].truncated] == ["x=1"]


def test_failed_election_explains_rejected_vote():
    group = RaftHarness("abc", batching=False)
    group.elect("a", "b")
    group.exchange("a", "b")
    with pytest.raises(
        NotElectedError, match="no vote from b: c's log ends with entry 1 of term 1; b's"
    ):
        group.elect("c", "b")


def test_put_steps_are_listed_in_order():
    steps = in_simulation(_steps, seed=5, servers=3)
    told = [f"{step.actor} {step.action}" for step in steps]
    leader = told[1].split()[0]
    places = [
        told.index(line)
        for line in (
            "A puts tea=11",
            f"{leader} appends entry 4 to its log",
            f"{leader} commits up to entry 4",
            f"{leader} applies entry 4",
            "A receives: stored as revision 2",
        )
    ]
    assert places == sorted(places)
    assert sum(line.endswith("appends entry 4 to its log") for line in told) == 3


async def _steps(cluster, seed):
    from kvcore.lab import record

    client = await cluster.connect(name="A")
    kv = await client.jetstream().create_key_value(bucket="b", replicas=3)
    await kv.put("tea", b"10")
    began = cluster.time()
    wire = record(cluster, A=client)
    await kv.put("tea", b"11")
    return group_steps(cluster, "b", since=began, wire=wire)


def test_trace_reports_rebuild_after_truncating_applied_entry():
    def overwrites(log, previous_index, previous_term, _entries):
        return previous_index if log.term(previous_index) == previous_term else None

    verdict = b_append_rule.check.check(overwrites, (1,))
    told = [line.strip() for line in verdict.trace]
    assert told[told.index("b truncates entry 4 of term 2") + 1].startswith("b discards its log")
    assert "b truncates entry 1 of term 1" not in told  # discarded, not truncated
    assert told[-4] == (
        "in the end: b can't vote until a leader restores its log, so no leader is elected"
    )


def test_trace_elides_repeated_rejections():
    def keeps_all(log, previous_index, previous_term, _entries):
        return log.last_index if log.term(previous_index) == previous_term else None

    verdict = b_append_rule.check.check(keeps_all, (1,))
    assert len(verdict.trace) < 50
    assert any(line.startswith("… and so on, ") for line in verdict.trace)
