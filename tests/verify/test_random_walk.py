"""The random walk detects unsafe Rafts without scripted schedules, and accepts correct ones."""

from functools import partial

import pytest
from msgspec.structs import replace

from kvcore.raft.kvcore_raft import KvcoreRaft
from kvcore.raft.member import Member
from kvcore.raft.rules import Rules
from kvcore.raft.state import joining_state
from kvcore.verify import raft_harness
from kvcore.verify.invariants import LEADER_COMPLETENESS
from kvcore.verify.raft_harness import RaftHarness
from kvcore.verify.random_walk import random_walk
from kvcourse.small_raft import SmallRaft
from tests.lessons.wrong_answers import exercise_b5a


def find_failure(count, names="abc", *, first=0, reads=False, wipes=False, **options):
    """Return the first failure in `count` walks and a new harness to replay it on, or None."""
    steps = 400 if options.get("auto_sync", True) else 800  # about half of the work is fsyncs
    for seed in range(first, first + count):
        make_group = partial(RaftHarness, names, seed=seed, **options)
        if failure := random_walk(make_group, seed, steps=steps, reads=reads, wipes=wipes):
            return failure, make_group()
    return None


@pytest.mark.parametrize("count", [3, pytest.param(500, marks=pytest.mark.soak)])
@pytest.mark.parametrize("names", ["abc", "abcde"])
@pytest.mark.parametrize(
    "options",
    [{}, {"batching": False}, {"consensus": KvcoreRaft}, {"consensus": SmallRaft}],
    ids=["kvcore", "unbatched", "adapter", "small"],
)
@pytest.mark.parametrize("auto_sync", [True, False], ids=["prompt fsyncs", "late fsyncs"])
def test_correct_raft_is_safe(options, names, count, auto_sync):
    found = find_failure(count, names, reads=True, auto_sync=auto_sync, **options)
    assert found is None, str(found[0])


@pytest.mark.parametrize(
    ("auto_sync", "count"),
    [
        pytest.param(True, 100, marks=pytest.mark.slow),
        pytest.param(False, 20, marks=pytest.mark.slow),
        pytest.param(True, 10_000, marks=pytest.mark.soak),
        pytest.param(False, 2_000, marks=pytest.mark.soak),
    ],
)
@pytest.mark.parametrize("names", ["abc", "abcde"])
@pytest.mark.sweep
def test_raft_is_safe_when_disks_are_wiped(names, count, auto_sync):
    found = find_failure(count, names, reads=True, wipes=True, auto_sync=auto_sync)
    assert found is None, str(found[0])


@pytest.mark.slow
def test_finds_lost_write_if_any_leader_can_declare_a_wiped_server_recovered(monkeypatch):
    def lose_only_the_log(name):
        state = joining_state(name)
        return replace(state, hard=state.hard.recovering(is_recovering=True))

    monkeypatch.setattr(raft_harness, "rejoining_state", lose_only_the_log)
    failure, _ = find_failure(1000, first=49, wipes=True)  # starting at 49 only saves time
    assert failure.error.name == LEADER_COMPLETENESS
    assert len(failure.script) <= 30


@pytest.mark.slow
@pytest.mark.parametrize(
    "consensus",
    [
        exercise_b5a.RaftCommitsLogOnElection,
        exercise_b5a.RaftTruncatesOnHeartbeat,
        exercise_b5a.RaftComparesOnlyFirstEntry,
        exercise_b5a.RaftCommitsBeforeLogCheck,
        exercise_b5a.RaftMatchFromAnyReply,
        exercise_b5a.RaftDecrementsWithoutBound,
        exercise_b5a.RaftBacktracksWithoutBound,
    ],
)
def test_finds_bug_and_shrinks_it_to_a_script_that_replays(consensus):
    failure, group = find_failure(60, consensus=consensus)
    assert len(failure.script) <= 40
    assert_replays(failure, group)


@pytest.mark.parametrize(
    ("target", "bug", "violated"),
    [
        ("kvcore.raft.member.Member.send_after_sync", Member.send, "Commit Quorum"),
        ("kvcore.raft.reads.is_term_committed", lambda _member: True, "Linearizability"),
    ],
    ids=["early ack", "early read"],
)
def test_finds_bug_that_needs_a_late_fsync_or_a_read(monkeypatch, target, bug, violated):
    monkeypatch.setattr(target, bug)
    failure, group = find_failure(20, reads=True, auto_sync=False)
    assert failure.error.name == violated
    assert_replays(failure, group)


def assert_replays(failure, group):
    with pytest.raises(type(failure.error)) as raised:
        exec(str(failure), {"group": group})
    assert str(raised.value) == str(failure.error)
    assert group.trace == failure.group.trace


def test_finds_the_same_counterexample_to_a_broken_rule_each_time():
    rules = Rules(can_grant_vote=lambda me, request: request.term > me.term or not me.voted_for)
    first, second = (find_failure(20, rules=rules)[0] for _ in range(2))
    assert first.error.name == LEADER_COMPLETENESS
    assert first.script == second.script
