"""Recovery after a majority loses acked entries, which `--sync interval` allows.

Leader a applies 100 entries and compacts its log. A power cut truncates the other logs, and one of
those servers is elected. Its log contradicts what a has committed. Wherever its own log begins, a
must detect this from the first message that shows it, and reset its state.
"""

import pytest

from kvcore.raft.entry import Entry, EntryKind, Members, encode_members
from kvcore.raft.messages import AppendEntries, AppendReply, InstallSnapshot
from kvcore.raft.state import Role
from tests.support.wire_harness import WireHarness, lose_log_tail

MEMBERS = encode_members(Members(("a", "b", "c")))


def make_diverged_group(base, cut, applied=100):
    """Return the group after the power cut: `b` leads, `a` is down and compacted to `base`."""
    group = WireHarness("abc", check_invariants=False)
    group.elect("a")
    group.propose("a", *(b"%d" % number for number in range(applied - 2)))
    group.run(0.1)
    assert group.servers["a"].disk.applied == applied
    group.servers["a"].compact(keep=applied - base + 1)
    assert group["a"].state.log.base == base
    group.crash("a")
    lose_log_tail(group, "b", cut)
    lose_log_tail(group, "c", cut)
    group.elect("b")
    return group


def assert_converged(group):
    assert group.applied("a") == group.applied("b") == group.applied("c")
    assert group.servers["a"].disk.applied == group["b"].commit
    assert not group["a"].is_recovering
    assert group["b"].role is Role.LEADER
    assert [follower.match for follower in group["b"].followers] == [group["b"].last_index] * 2


@pytest.mark.parametrize("base", [90, 99])
def test_server_resets_when_divergence_point_is_compacted(base):
    group = make_diverged_group(base, cut=60)
    group.restart("a")
    group.run(0.1)
    assert_converged(group)
    assert group["b"].last_index == 61, "nothing had to be written for it"


@pytest.mark.parametrize(
    "message",
    [
        AppendEntries(
            "b",
            term=3,
            previous_index=60,
            previous_term=2,
            entries=(Entry(61, 3, EntryKind.NOOP, b""),),
        ),
        InstallSnapshot(
            "b",
            term=3,
            last_index=61,
            last_term=3,
            members=MEMBERS,
            offset=0,
            data=b"x",
            is_done=False,
        ),
    ],
    ids=["entry", "snapshot"],
)
def test_first_message_reveals_divergence_below_log_base(message):
    group = make_diverged_group(90, cut=60)
    group.restart("a")
    group.inject("a", message)
    assert group.applied("a") == []


@pytest.mark.parametrize("off", [-2, -1, 0, 1])
def test_detects_divergence_near_log_base(off):
    group = make_diverged_group(99, cut=99 + off - 1)
    group.restart("a")
    group.run(0.1)
    assert_converged(group)


@pytest.mark.parametrize("grown", [5, 29, 38, 39, 40, 41, 80])
def test_server_resets_after_leader_log_has_grown(grown):
    group = make_diverged_group(90, cut=60)
    group.propose("b", *(b"other %d" % number for number in range(grown)))
    group.run(0.1)
    group.restart("a")
    group.run(0.2)
    assert_converged(group)


@pytest.mark.parametrize("kept", [1, 3, 20])
@pytest.mark.parametrize("grown", [5, 29, 34, 38, 60])
def test_diverged_server_converges_after_leader_compacts(grown, kept):
    group = make_diverged_group(90, cut=60)
    group.propose("b", *(b"other %d" % number for number in range(grown)))
    group.run(0.1)
    for name in "bc":
        group.servers[name].compact(keep=kept)
    group.restart("a")
    group.run(0.4)
    assert_converged(group)


def test_snapshot_below_applied_index_replaces_diverged_state():
    group = make_diverged_group(90, cut=60)
    group.propose("b", *(b"other %d" % number for number in range(34)))
    group.run(0.1)
    group.servers["b"].compact(keep=1)
    assert 90 < group["b"].state.log.base < 100
    group.restart("a")
    group.run(0.4)
    assert_converged(group)


def test_server_resets_when_leader_has_older_term_at_log_base():
    """The leader's log is longer, but ends in an earlier term than the follower has committed."""
    group = WireHarness("abc", check_invariants=False)
    group.elect("a")
    group.propose("a", *(b"%d" % number for number in range(8)))
    group.deliver_all()
    group.partition("a", "bc")
    group.propose("a", *(b"stale %d" % number for number in range(30)))  # 11 to 40, term 2
    group.run(0.05)
    group.crash("a")
    group.heal()
    group.elect("b")
    group.propose("b", *(b"new %d" % number for number in range(9)))
    group.run(0.1)
    assert group["b"].commit == 20
    group.servers["b"].compact(keep=4)
    group.crash("b")
    lose_log_tail(group, "c", 10)  # c loses the entries from b
    group.restart("a")
    group.elect("a", "c")
    group.drop()
    group.deliver_all()
    group.restart("b")
    group.run(0.2)
    assert group.applied("a") == group.applied("b") == group.applied("c")
    assert b"stale 29" in group.applied("b")
    assert not group["b"].is_recovering


def lose_snapshot_ack(*, leader_has):
    """Install a snapshot on `c` and drop its ack. The leader keeps `leader_has` entries."""
    group = WireHarness("abc", check_invariants=False)
    group.elect("a")
    group.partition("ab", "c")
    group.propose("a", *(b"%d" % number for number in range(20)))
    group.deliver_all()
    group.servers["a"].compact(keep=leader_has)
    group.heal()
    while not (done := [m for _, m in group.in_flight if getattr(m, "is_installed", False)]):
        if group.in_flight:
            group.deliver_at(0)
        else:
            group.tick(0.01)
    group.drop()
    return group, done[0].last_index


def test_heartbeat_recovers_lost_snapshot_ack():
    group, index = lose_snapshot_ack(leader_has=2)
    sent = []
    for _ in range(20):
        group.tick(0.01)
        sent += [m for _, m in group.in_flight if isinstance(m, InstallSnapshot)]
        group.deliver_all()
    assert not sent
    assert group["a"].followers[1].match == index
    assert group.applied("c") == group.applied("a")


def test_conflicting_log_base_does_not_advance_match_index():
    group = make_diverged_group(90, cut=60)
    group.propose("b", *(b"other %d" % number for number in range(50)))
    group.run(0.1)
    group.servers["b"].compact(keep=group["b"].commit - 81)
    assert group["b"].state.log.base == 82
    group.restart("a")
    unmatched_bases = set()
    for _ in range(20):
        group.tick(0.01)
        while group.in_flight:
            message = group.in_flight[0][1]
            if isinstance(message, AppendReply) and message.conflict_term and message.is_success:
                unmatched_bases.add((message.index, message.conflict_term))
            if isinstance(message, InstallSnapshot):
                group.in_flight.pop(0)
            else:
                group.deliver_at(0)
            assert group["b"].followers[0].match == 0
    assert unmatched_bases == {(90, 2)}
    group.run(0.7)
    assert_converged(group)
