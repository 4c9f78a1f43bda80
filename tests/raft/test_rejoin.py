"""A server that lost its term and vote counts only after a commit without it (ADR 0014)."""

import pytest

from kvcore.raft.messages import AppendEntries
from tests.support.wire_harness import WireHarness


def elect_a(names="abc"):
    group = WireHarness(names)
    group.elect("a")
    group.replicate("a")
    return group


def replicate_to(group, followers):
    """Let the leader a send two rounds of heartbeats, which reach only `followers`."""
    for _ in range(2):
        group["a"].read(0)  # reaches every follower, without the timer's quorum check
        group.flush("a")
        for name in followers:
            group.exchange("a", name)


def test_server_rejoins_once_the_others_have_committed_an_entry():
    group = elect_a()
    group.wipe("c")
    replicate_to(group, "c")
    assert group["c"].last_index == group["a"].last_index > group["a"].commit
    assert group["c"].is_recovering
    replicate_to(group, "bc")
    assert not group["c"].is_recovering
    group.crash("b")
    index = group.put("a", "x")
    group.deliver_all()
    assert group["a"].commit == index


@pytest.mark.parametrize("loses_log_first", [False, True])
def test_deposed_leader_cannot_commit_or_read_with_a_wiped_server(loses_log_first):
    group = elect_a()
    if loses_log_first:  # a still considers c recovering, under the rule for a lost log
        group.restart("c", lose_log=True)
        group.time_out("a")
        while group["c"].is_recovering:
            group.deliver_at(0)
        group.drop()
    group.elect("b", "c")
    group.exchange("b", "c")
    group.wipe("c")
    commit = group["a"].commit
    group.put("a", "lost")
    replicate_to(group, "c")
    assert group.commands("c") == ["lost"]
    group.put("a", "also lost")  # its own fsync makes the leader count the acks again
    assert (group["a"].commit, group.served) == (commit, {})
    group.partition("ac", "b")
    group.run(1)
    assert not group.is_leader("a")


def test_forgotten_vote_cannot_elect_a_leader_after_the_rejoin():
    group = elect_a("abcde")
    group.expire_leases()
    group.start_election("d")
    group.deliver("d", "e")  # the vote stays in flight
    group.wipe("e")
    replicate_to(group, "ebce")
    assert not group["e"].is_recovering
    group.expire_leases()
    for name in "ebc":
        group.exchange("d", name)
    assert not group.is_leader("d")


def test_confirmation_of_an_earlier_rejoin_is_ignored():
    group = elect_a()
    group.wipe("c")
    replicate_to(group, "c")
    group.exchange("a", "b")
    confirmation = group.pending("a", "c")[-1]
    assert confirmation.is_recovered
    group.wipe("c")
    entries = group.state("a").log.entries
    group.inject("c", AppendEntries("a", group["a"].term, 0, 0, entries))
    group.inject("c", confirmation)
    assert group["c"].is_recovering
    group.run(0.2)
    assert not group["c"].is_recovering


def test_ack_from_before_the_wipe_does_not_end_the_rejoin():
    group = elect_a()
    index = group.put("a", "x")
    group.deliver("a", "c")
    (ack,) = group.pending("c", "a")
    group.drop()
    group.wipe("c")
    replicate_to(group, "c")
    group.inject("a", ack)
    assert ack.index == index > group["a"].commit
