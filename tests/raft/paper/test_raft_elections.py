"""Leader election: Raft paper §5.1, §5.2 and §5.4.1, and thesis §4.2.3 and §9.6."""

import pytest

from kvcore.limits import MILLISECOND_NS
from kvcore.raft.messages import AppendEntries, AppendReply, RequestVote, VoteReply
from kvcore.raft.rules import PAPER, Voter, can_grant_vote, election_timeout
from kvcore.raft.state import TRANSITIONS, Role
from tests.support.wire_harness import WireHarness


@pytest.fixture
def group():
    return WireHarness("abc")


def get_replies(group, name, message):
    """Deliver one message to a server and return its replies."""
    group.inject(name, message)
    replies = [message for _, message in group.in_flight]
    group.in_flight = []
    return replies


def test_server_starts_as_follower__s5_2(group):
    assert [group[name].role for name in "abc"] == [Role.FOLLOWER] * 3
    group.elect("a")
    group.crash("a")
    group.restart("a")
    assert group["a"].role is Role.FOLLOWER


def test_higher_term_converts_server_to_follower__s5_1(group):
    group.elect("a")
    group.expire_leases()
    get_replies(group, "a", RequestVote("b", term=9, last_index=1, last_term=1))
    assert (group["a"].role, group["a"].term) == (Role.FOLLOWER, 9)
    group.start_election("c", pre_vote=True)
    get_replies(group, "c", AppendEntries("b", term=9, previous_index=0, previous_term=0))
    assert (group["c"].role, group["c"].term, group["c"].leader) == (Role.FOLLOWER, 9, "b")


def test_stale_request_is_rejected_with_current_term__s5_1(group):
    group.elect("a")
    request = RequestVote("c", term=1, last_index=9, last_term=9)
    assert get_replies(group, "b", request) == [VoteReply("b", 2, is_granted=False)]
    append = AppendEntries("c", term=1, previous_index=0, previous_term=0)
    assert get_replies(group, "b", append) == [AppendReply("b", 2, is_success=False, index=0)]


def test_follower_campaigns_after_election_timeout__s5_2(group):
    group.run(0.601)
    assert len(group.leaders) == 1
    assert group[group.leaders[0]].term >= 2


def test_heartbeats_prevent_elections__s5_2(group):
    group.elect("a")
    group.run(5)
    assert group.leaders == ["a"]
    assert [group[name].term for name in "abc"] == [2, 2, 2]


def test_candidate_increments_term_and_requests_votes__s5_2(group):
    group.start_election("a")
    assert group["a"].role is Role.CANDIDATE
    assert group["a"].state.hard.voted_for == "a"
    assert [(to, m) for to, m in group.in_flight] == [
        ("b", RequestVote("a", term=2, last_index=1, last_term=1)),
        ("c", RequestVote("a", term=2, last_index=1, last_term=1)),
    ]


def test_election_requires_majority__s5_2():
    group = WireHarness("abcde")
    group.start_election("a")
    group.deliver("a", "b")
    group.deliver("b", "a")
    assert group["a"].role is Role.CANDIDATE
    group.deliver("a", "c")
    group.deliver("c", "a")
    assert group["a"].role is Role.LEADER


def test_server_votes_once_per_term__s5_2(group):
    request = RequestVote("a", term=2, last_index=1, last_term=1)
    assert get_replies(group, "c", request) == [VoteReply("c", 2, is_granted=True)]
    request = RequestVote("b", term=2, last_index=1, last_term=1)
    assert get_replies(group, "c", request) == [VoteReply("c", 2, is_granted=False)]
    # A retry after a lost reply.
    request = RequestVote("a", term=2, last_index=1, last_term=1)
    assert get_replies(group, "c", request) == [VoteReply("c", 2, is_granted=True)]


def test_vote_survives_restart__s5_2(group):
    get_replies(group, "c", RequestVote("a", term=2, last_index=1, last_term=1))
    group.crash("c")
    group.restart("c")
    request = RequestVote("b", term=2, last_index=1, last_term=1)
    assert get_replies(group, "c", request) == [VoteReply("c", 2, is_granted=False)]


def test_vote_is_sent_only_after_fsync__s5_2():
    group = WireHarness("abc", auto_sync=False)
    for name in group.names:
        group.sync(name)
    group.inject("c", RequestVote("a", term=2, last_index=1, last_term=1))
    assert group.in_flight == []
    group.sync("c")
    assert [m for _, m in group.in_flight] == [VoteReply("c", 2, is_granted=True)]


def test_candidate_follows_current_leader_and_ignores_stale_one__s5_2(group):
    group.start_election("a")
    get_replies(group, "a", AppendEntries("b", term=1, previous_index=0, previous_term=0))
    assert group["a"].role is Role.CANDIDATE
    get_replies(group, "a", AppendEntries("b", term=2, previous_index=0, previous_term=0))
    assert (group["a"].role, group["a"].leader) == (Role.FOLLOWER, "b")


def test_split_vote_triggers_new_election__s5_2():
    group = WireHarness("abcd")
    for name in "ab":
        group.start_election(name)
    for voter, candidate in (("c", "a"), ("d", "b")):
        group.deliver(candidate, voter)
        group.deliver(voter, candidate)
    group.deliver_all()
    assert group.leaders == []
    group.run(3)
    assert len(group.leaders) == 1


def test_election_timeout_is_randomized__s5_2():
    assert election_timeout(300, 600, 0.0) == 300
    assert election_timeout(300, 600, 0.5) == 450
    assert election_timeout(300, 600, 0.999) < 600
    groups = [WireHarness("abc", seed=seed) for seed in range(50)]
    deadlines = {group["a"].deadline() - group.now for group in groups}
    assert len(deadlines) > 40
    assert all(300 * MILLISECOND_NS <= deadline < 600 * MILLISECOND_NS for deadline in deadlines)


@pytest.mark.parametrize(
    ("mine", "theirs", "is_granted"),
    [
        ((2, 5), (3, 1), True),  # the later last term wins, whatever the length
        ((3, 1), (2, 5), False),
        ((2, 5), (2, 5), True),
        ((2, 5), (2, 4), False),  # of equal terms the longer log is more up-to-date
        ((2, 4), (2, 5), True),
    ],
)
def test_vote_requires_up_to_date_log__s5_4_1(mine, theirs, is_granted):
    me = Voter(term=3, voted_for="", last_index=mine[1], last_term=mine[0])
    request = RequestVote("a", 4, last_index=theirs[1], last_term=theirs[0])
    assert can_grant_vote(me, request) is is_granted


def test_server_missing_committed_entry_is_never_elected__s5_4_1(group):
    group.elect("a")
    group.partition("ab", "c")
    group.propose("a", b"committed")
    group.deliver_all()
    group.crash("a")
    group.heal()
    group.expire_leases()
    for _ in range(5):
        group.start_election("c")
        group.deliver_all()
        assert group["c"].role is not Role.LEADER
    group.run(2)
    assert group.leaders == ["b"]


def test_role_transitions_follow_figure_4(group):
    assert set(TRANSITIONS) == set(Role)
    assert TRANSITIONS[Role.LEADER] == (Role.FOLLOWER,)
    assert Role.LEADER not in TRANSITIONS[Role.FOLLOWER]
    group.elect("a")
    with pytest.raises(AssertionError, match="a leader can't become candidate"):
        group["a"]._member.become(Role.CANDIDATE)


def test_pre_vote_does_not_increment_term__thesis_9_6(group):
    group.elect("a")
    group.partition("ab", "c")
    group.run(5)
    assert group["c"].role is Role.PRE_CANDIDATE
    assert group["c"].term == 2
    group.heal()
    group.run(1)
    assert group.leaders == ["a"]
    assert [group[name].term for name in "abc"] == [2, 2, 2]


def test_pre_vote_is_rejected_while_leader_is_active__thesis_9_6(group):
    group.elect("a")
    request = RequestVote("c", term=3, last_index=9, last_term=9, is_pre=True)
    assert get_replies(group, "b", request) == [VoteReply("b", 2, is_granted=False, is_pre=True)]
    group.expire_leases()
    assert get_replies(group, "b", request) == [VoteReply("b", 3, is_granted=True, is_pre=True)]
    assert group["b"].term == 2


def test_vote_request_is_ignored_while_leader_is_active__thesis_4_2_3(group):
    group.elect("a")
    for name in "ab":
        assert get_replies(group, name, RequestVote("c", term=99, last_index=9, last_term=9)) == []
        assert group[name].term == 2


def test_leader_steps_down_without_quorum__thesis_6_2(group):
    group.elect("a")
    group.partition("a", "bc")
    group.run(1)
    assert group["a"].role is Role.FOLLOWER
    assert group["a"].leader == ""


def test_lost_vote_requests_are_retried__s5_1(group):
    group.start_election("a", pre_vote=True)
    group.drop()
    group.tick(0.05)
    assert {to for to, _ in group.in_flight} >= {"b", "c"}
    group.deliver_all()
    assert group["a"].role is Role.LEADER


def test_closed_leader_link_shortens_election_timeout(group):
    group.elect("a")
    group.crash("a")
    for name in "bc":
        group[name].peer_closed("a", group.now)
    group.run(0.2)
    assert len(group.leaders) == 1


def test_one_closed_link_does_not_depose_leader(group):
    group.elect("a")
    group["c"].peer_closed("a", group.now)
    group.run(0.5)
    assert group.leaders == ["a"]
    assert group["a"].term == 2


def test_rule_can_be_replaced_at_runtime(group):
    never = PAPER.__class__(can_grant_vote=lambda me, request: False)
    group["b"].rules = group["c"].rules = never
    group.expire_leases()
    group.start_election("a", pre_vote=True)
    group.deliver_all()
    assert group["a"].role is not Role.LEADER
    group["b"].rules = PAPER
    group.elect("a")
