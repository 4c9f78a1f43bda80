"""kvcore's own Raft behind the custom consensus interface.

`tests/examples/test_small_raft.py` runs it under clients and faults, and
`tests/lessons/test_build_lessons.py` runs the exercise checks on it.
"""

from random import Random

import pytest

from kvcore.raft.custom import CustomRaft
from kvcore.raft.entry import Members
from kvcore.raft.kvcore_raft import KvcoreRaft
from kvcore.raft.state import bootstrap_state
from kvcore.verify.raft_harness import RaftHarness
from kvcourse.small_raft import SmallRaft


@pytest.mark.parametrize("mine", [KvcoreRaft, SmallRaft])
def test_interoperates_with_other_consensus_class(mine):
    """Each class runs once on the server whose entries are replaced, and once on its peers."""
    other = SmallRaft if mine is KvcoreRaft else KvcoreRaft
    group = RaftHarness("abc", mine, peers=other)
    assert group.campaign("a", "c")
    group.put("a", "lost=1")
    group.put("a", "lost=2")
    group.drop()
    assert group.campaign("b", "c")
    group.put("b", "x=1")
    group.put("b", "x=2")
    group.time_out("b")
    group.exchange("b", "c")
    group.crash("b")
    group.drop()
    assert group.campaign("c", "a")
    for _ in range(3):
        group.replicate("c")
    assert group.commands("a") == ["x=1", "x=2"]


class Lowest(Random):
    """A generator that yields an election timeout just above the minimum."""

    def random(self):
        return 1e-7


def test_vote_retry_just_before_election_timeout_keeps_deadlines_apart():
    raft = CustomRaft(KvcoreRaft, bootstrap_state("a", Members(("a", "b", "c"))), Lowest(), now=0)
    while raft.term < 5:
        raft.on_timer(raft.deadline())  # raises if the next deadline comes too soon
        while (ready := raft.ready()) is not None:
            raft.on_persisted(ready.number)
