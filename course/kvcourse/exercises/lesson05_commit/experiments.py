"""Map the measurements of lesson 05 to the options of its predictions."""

from collections.abc import Sequence

from kvcore.lab.predictions import ExpectedOutcome
from kvcore.sim.hosts.views import ReplicaView
from kvcore.verify.raft_harness import RaftHarness


def _count_aware_servers(views: Sequence[ReplicaView]) -> str:
    count = sum(view.commit == max(each.last_index for each in views) for view in views)
    return ("none", "only the leader", "two of them", "all three")[count]


def _classify_early_ack(revision: int, value: bytes) -> str:
    return "not acked" if not revision else "acked and kept" if value == b"99" else "acked and lost"


def _classify_figure_8(group: RaftHarness) -> str:
    return "no: a majority has it" if "x=1" in group.commands("c") else "yes"


OUTCOMES = {
    "05.ack": ExpectedOutcome("only the leader", _count_aware_servers),
    "05.fast": ExpectedOutcome("acked and lost", _classify_early_ack),
    "05.eight": ExpectedOutcome("yes", _classify_figure_8),
}
