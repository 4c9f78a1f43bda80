"""A follower keeps up if it has acknowledged everything that was committed a moment ago."""

import pytest

from kvcore import limits
from kvcore.raft.commit_history import CommitHistory
from kvcore.raft.entry import Members
from kvcore.raft.state import MembershipChangeError
from tests.support.wire_harness import WireHarness

PROMOTED = Members(("a", "b", "c", "d"))


def add_learner():
    """Return a group in which a leads, and d is a learner whose first messages are in flight."""
    group = WireHarness("abc")
    group.elect("a")
    group.replicate("a")
    group.add("d")
    group["a"].change_members(Members(("a", "b", "c"), ("d",)))
    group.flush("a")
    return group


@pytest.fixture
def group():
    group = add_learner()
    group.replicate("a")
    return group


def commit_without_d(group, count=1):
    group.propose("a", *[b"x"] * count)
    group.exchange("a", "b")


def deliver_oldest_to_d(group):
    group.deliver("a", "d")
    group.deliver("d", "a")


def assert_not_promoted(group):
    assert not group["a"].keeps_up("d")
    with pytest.raises(MembershipChangeError, match="catch up"):
        group["a"].change_members(PROMOTED)


@pytest.mark.parametrize("count", [1, 200])
def test_learner_that_lacks_only_recent_entries_is_promoted(group, count):
    commit_without_d(group, count)
    assert not group["a"].is_caught_up("d")
    group["a"].change_members(PROMOTED)
    assert group["a"].members == PROMOTED


def test_learner_that_replies_but_lacks_one_old_entry_is_not_promoted(group):
    commit_without_d(group)
    for _ in range(10):
        group.tick(0.1)
        group.exchange("a", "b")
        group["a"].on_idle_heartbeat_ack("d", group["a"].term, group.now)
    assert not group["a"].is_silent("d")
    assert_not_promoted(group)


def test_learner_that_falls_ever_further_behind_is_not_promoted(group):
    for _ in range(20):
        group.tick(0.1)
        commit_without_d(group)
        deliver_oldest_to_d(group)  # one of two messages: a heartbeat and an entry
    assert not group["a"].is_silent("d")
    assert_not_promoted(group)


def test_silent_learner_of_an_idle_group_is_not_promoted(group):
    assert group["a"].keeps_up("d")
    group.crash("d")
    group.run(1)
    assert_not_promoted(group)


def test_learner_needs_the_entries_from_before_it_was_added():
    group = add_learner()
    group["a"].limit_appends(1)
    group.exchange("a", "b")
    while group["a"].followers[-1].match < group["a"].commit - 1:
        deliver_oldest_to_d(group)
    assert_not_promoted(group)


def test_new_leader_counts_the_entries_of_earlier_terms_as_old(group):
    group.partition("abc", "d")
    group.propose("a", b"x", b"y")
    group.deliver("a", "b")
    group.drop()
    group.elect("b", "c")
    group.heal()
    group["b"].limit_appends(1)
    group.exchange("b", "c")
    group.time_out("b")
    while group["b"].followers[-1].match < group["b"].term_start - 2:
        group.deliver_at(0)
    assert not group["b"].keeps_up("d")
    group.deliver_all()
    assert group["b"].keeps_up("d")


def test_rejoining_server_does_not_keep_up_before_the_barrier_is_committed(group):
    group.wipe("d")
    group.time_out("a")
    group.exchange("a", "d")
    assert group["d"].last_index == group["a"].last_index
    assert_not_promoted(group)


def test_history_forgets_old_commits():
    history, seconds = CommitHistory(), limits.MAX_FOLLOWER_LAG_NS // limits.SECOND_NS
    for index in range(100):
        history.record_advance(index * limits.SECOND_NS, index)
    assert history.find_commit_at(95 * limits.SECOND_NS, 100) == 96
    assert history.find_commit_at(0, 100) == 99 - seconds
