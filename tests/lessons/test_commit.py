"""Lesson 05's schedules and traces match what Raft does."""

import pytest
from msgspec.structs import replace

from kvcore.lab import logs
from kvcore.lab.checks.exercise import grade
from kvcore.raft.rules import PAPER
from kvcore.verify.raft_harness import NotElectedError, RaftHarness
from kvcourse.exercises.lesson05_commit.a_commit_rule import figure_8, find_lost_commit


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
    progress = [row[3] for row in logs(group, indexes=True).table.rows if row[4] == "pointers"]
    assert [text.partition(",")[0] for text in progress] == [f"match {index}", "match 0"]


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
    assert ("c", "3", "2", "x=1", "truncated") in logs(group).table.rows


def test_failed_election_explains_rejected_vote():
    group = RaftHarness("abc", batching=False)
    group.elect("a", "b")
    group.exchange("a", "b")
    with pytest.raises(
        NotElectedError, match="no vote from b: c's log ends with entry 1 of term 1; b's"
    ):
        group.elect("c", "b")


def test_trace_reports_rebuild_after_truncating_applied_entry():
    def overwrites(log, previous_index, previous_term, _entries):
        return previous_index if log.term(previous_index) == previous_term else None

    verdict = grade("x3a", (overwrites,), [1]).verdict
    trace = [line.strip() for line in verdict.trace]
    assert trace[trace.index("b truncates entry 4 of term 2") + 1].startswith("b discards its log")
    assert "b truncates entry 1 of term 1" not in trace  # discarded, not truncated
    assert trace[-4] == (
        "in the end: b can't vote until a leader restores its log, so no leader is elected"
    )


def test_trace_elides_repeated_rejections():
    def keeps_all(log, previous_index, previous_term, _entries):
        return log.last_index if log.term(previous_index) == previous_term else None

    verdict = grade("x3a", (keeps_all,), [1]).verdict
    assert len(verdict.trace) < 50
    assert any(line.startswith("… and so on, ") for line in verdict.trace)
