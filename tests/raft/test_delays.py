"""How measured delays change elections."""

import pytest

from kvcore.limits import MAX_ELECTION_TIMEOUT_NS, SECOND_NS
from kvcore.raft.core import Raft
from kvcore.raft.delays import Delays
from kvcore.raft.entry import Members
from kvcore.raft.messages import AppendEntries, RequestVote
from kvcore.raft.state import Role, bootstrap_state

SLOW_LINKS = Delays(round_trips={"n1": SECOND_NS, "n3": SECOND_NS})


def make_n2(delays):
    return Raft(bootstrap_state("n2", Members(("n1", "n2", "n3"))), delays=delays)


@pytest.mark.parametrize(
    ("delays", "rival", "role"),
    [
        (SLOW_LINKS, "n3", Role.FOLLOWER),
        (SLOW_LINKS, "n1", Role.PRE_CANDIDATE),
        (Delays(), "n3", Role.PRE_CANDIDATE),
    ],
)
def test_pre_candidate_defers_only_to_slow_rival_of_higher_rank(delays, rival, role):
    raft = make_n2(delays)
    raft.campaign(0)
    raft.step(RequestVote(rival, term=2, last_index=1, last_term=1, is_pre=True), 0)
    assert raft.role is role


def test_rival_that_never_wins_postpones_campaign_only_once():
    raft = make_n2(SLOW_LINKS)
    request = RequestVote("n3", term=2, last_index=1, last_term=1, is_pre=True)
    raft.step(request, 0)
    deadline = raft.deadline()
    raft.step(request, SECOND_NS)
    assert raft.deadline() == deadline > 2 * SECOND_NS


@pytest.mark.parametrize(("slow_server", "is_extended"), [("n1", True), ("n3", False)])
def test_follower_allows_for_slow_disk_of_leader_but_not_of_other_peers(slow_server, is_extended):
    raft = make_n2(Delays(syncs={slow_server: SECOND_NS}))
    raft.step(AppendEntries("n1", term=2, previous_index=1, previous_term=1), 0)
    assert (raft.deadline() > MAX_ELECTION_TIMEOUT_NS) == is_extended
