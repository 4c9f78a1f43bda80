"""The harness drives kvcore's Raft and a custom consensus class through the same methods."""

import pytest

from kvcore.verify.raft_harness import NotElectedError, RaftHarness
from kvcourse.small_raft import SmallRaft

pytestmark = pytest.mark.parametrize("consensus", [None, SmallRaft])


def test_only_a_server_with_the_committed_entry_is_elected(consensus):
    group = RaftHarness("abc", consensus)
    group.elect("a", "b")
    index = group.put("a", "x=1")
    group.exchange("a", "b")
    assert index in group.committed
    group.crash("a")
    group.drop()
    group.restart("b")
    with pytest.raises(NotElectedError):
        group.elect("c", "b")
    assert group.put("c", "y=2") == 0
    group.elect("b", "c")
    read = group.read("b")
    group.replicate("b")
    assert group.served[read] > index
    assert group.commands("c") == ["x=1"]


def test_the_seed_determines_a_lossy_run(consensus):
    groups = [RaftHarness("abc", consensus, seed=seed) for seed in (1, 1, 2)]
    for group in groups:
        group.run(2, loss=0.3)
    assert groups[0].trace == groups[1].trace != groups[2].trace


def test_run_stops_at_its_condition_and_keeps_undelivered_messages(consensus):
    group = RaftHarness("abc", consensus)
    group.run(5, loss=1, until=lambda: group.leaders)
    assert (group.elapsed, group.leaders) == (5, [])
    group.run(5, until=lambda: "receives" in group.trace[-1])
    assert group.leaders == []
    assert len(group.in_flight) == 2  # One voter's reply, and the request to the other voter.
    group.deliver_all()
    assert len(group.leaders) == 1
