"""Model checking of snapshots and membership changes: Raft passes, injected bugs are detected.

Each search begins after a scripted prefix of events (`start`). A state is counted if a server is
recovering its log, or if the servers disagree on the membership.
"""

import pytest
from msgspec.structs import replace

from kvcore.raft import election, reads
from kvcore.raft.progress import Progress
from kvcore.raft.rules import PAPER
from kvcore.verify.invariants import LEADER_COMPLETENESS
from kvcore.verify.model_checker import Bounds, DriverModel, ModelChecker
from tests.support.model_search import check_model

CHUNKED = DriverModel(chunks=2)
BULK = DriverModel(chunks=2, append_bytes=1000)
SLOW_REPLIES = DriverModel(chunks=3, is_prompt=False)
IN_MEMORY = DriverModel(in_memory=True)
UNORDERED = DriverModel(in_memory=True, is_prompt=False)

# a and b have entries 2 and 3, and a has only the last one left: it sends c a snapshot.
TRIMMED = ("campaign a", "a>b", "a>b", "propose a", "a>b", "lose", "trim a", "a>c")
# The same, when replies can be delayed and reordered.
TRIMMED_SLOWLY = ("campaign a", *["a>b", "b>a"] * 2, "propose a", "a>b", "b>a", *TRIMMED[-3:])
# The same, when all writes are late.
TRIMMED_LATE = (
    "campaign a", "sync a", "a>b", "sync b", "sync a", "a>b", "sync b", "lose", "trim a",
    "a>c", "sync c",
)  # fmt: skip
# b was removed and doesn't know it, d was added. c lacks the last entry, which a has trimmed.
MOVED = (
    "campaign a", "a>c", "a>c", "change a b", "a>c", "change a d", "a>c", "a>d", "a>d",
    "change a d", "a>d", "lose", "trim a", "heartbeat a", "a>c",
)  # fmt: skip
# c voted for a, and b campaigns in the same term. d was added, and c removed.
REMOVED = (
    "campaign a", "campaign b", "a>c", "a>c", "change a d", "a>c", "heartbeat a", *["a>d"] * 6,
    "change a d", "a>d", "a>c", "change a c", "a>d",
)  # fmt: skip
# c has acknowledged entry 3, restarted, and reported to a that it has lost its log. a has not yet
# received the acknowledgement.
FORGOTTEN = (
    "campaign a", "a>c", "c>a", "a>c", "c>a", "propose a", "a>c", "restart c",
    "heartbeat a", "a>c", "c>a",
)  # fmt: skip


def search(start, bounds, driver, spares=0):
    """Search with the paper's rules and return the number of states that satisfy `is_counted`."""
    checker = ModelChecker(3, PAPER, bounds, driver, spares)
    result = checker.search(start)
    assert result.counterexample is None, str(result.counterexample)
    return sum(is_counted(checker.states(each.nodes)) for each in checker.seen)


def is_counted(states):
    members = {state.members for state in states if state.members.voters}
    return len(members) > 1 or any(state.hard.is_recovering for state in states)


def test_raft_survives_snapshot_and_membership_changes():
    bounds = Bounds(terms=3, trims=1, changes=4, heartbeats=1, states=5_000)
    assert search(MOVED, bounds, BULK, spares=1) > 4_000


@pytest.mark.slow
@pytest.mark.parametrize(
    ("start", "driver", "spares", "bounds"),
    [
        (TRIMMED, CHUNKED, 0, Bounds(proposals=2, trims=2, heartbeats=1)),
        (TRIMMED_LATE, DriverModel(chunks=2, late_syncs=True), 0, Bounds(terms=3, trims=2)),
        (TRIMMED_SLOWLY, SLOW_REPLIES, 0, Bounds(terms=2, duplicates=4, trims=1, heartbeats=1)),
        (MOVED, BULK, 1, Bounds(terms=3, trims=2, changes=5, heartbeats=2)),
        (REMOVED, CHUNKED, 1, Bounds(terms=3, trims=1, changes=5)),
        (FORGOTTEN, UNORDERED, 0, Bounds(terms=3, proposals=2, restarts=2, heartbeats=2)),
    ],
    ids=["snapshot", "late disks", "repeated chunks", "snapshot and members", "members", "memory"],
)
@pytest.mark.parametrize("states", [25_000, pytest.param(100_000, marks=pytest.mark.repeat)])
@pytest.mark.sweep
def test_raft_survives_large_search_of_snapshots_and_membership_changes(
    start, driver, spares, bounds, states
):
    assert search(start, replace(bounds, states=states), driver, spares) >= 0.8 * states


def test_detects_vote_by_server_that_lost_its_log(monkeypatch):
    monkeypatch.setattr(election, "last_promised", end_of_log)
    result = check_model(driver=IN_MEMORY, bounds=Bounds(terms=3, proposals=0)).counterexample
    assert result.name == LEADER_COMPLETENESS
    assert len(result.events) == 6


def test_detects_unsafe_vote_during_snapshot_install(monkeypatch):
    monkeypatch.setattr(election, "last_promised", end_of_log)
    bounds = Bounds(terms=3, restarts=0, trims=1, changes=3, heartbeats=1)
    result = check_model(start=MOVED, driver=BULK, spares=1, bounds=bounds).counterexample
    assert result.name == LEADER_COMPLETENESS
    assert "snapshot of 5 from 0" in result.events[-2]
    assert result.events[-1].startswith("c receives from b: vote request for term 3,")


def end_of_log(state):
    """Replace `last_promised` with a version that ignores acked entries no longer in the log."""
    return state.log.last_term, state.log.last_index


def test_detects_recovering_follower_counted_in_quorum(monkeypatch):
    monkeypatch.setattr(Progress, "quorum_match", property(lambda progress: progress.match))
    bounds = Bounds(terms=3, proposals=2, trims=1)
    result = check_model(start=TRIMMED, bounds=bounds).counterexample
    assert result.name == LEADER_COMPLETENESS


def test_detects_membership_change_before_first_commit_of_term(monkeypatch):
    """The bug that the thesis had in section 4.1, see Ongaro's "bug in single-server membership
    changes" (raft-dev, 2015)."""
    monkeypatch.setattr(reads, "is_term_committed", lambda _part: True)
    start = ("campaign a", "a>b", "a>c", "lose", "change a d", "lose", "campaign b", "b>c")
    bounds = Bounds(proposals=0, restarts=0, changes=2)
    result = check_model(servers=4, start=start, bounds=bounds).counterexample
    assert result.name == LEADER_COMPLETENESS
    assert "b changes the voters to b c d" in result.events


def test_late_ack_from_before_log_loss_is_safe():
    start = (*FORGOTTEN, "a>c", "c>a", "a>c", "c>a", "a>c")
    bounds = Bounds(terms=3, states=5_000)
    assert search(start, bounds, UNORDERED) > 1_000


def test_readded_server_does_not_vote_twice_in_term():
    bounds = Bounds(terms=2, proposals=0, restarts=0, changes=5, in_flight=20, states=5_000)
    assert search((*REMOVED, "leave c"), bounds, CHUNKED, spares=1) > 4_000


def test_scripted_events_are_described():
    checker = ModelChecker(3, PAPER, Bounds(), CHUNKED, spares=1)
    end, events, _ = checker.play((*REMOVED, "leave c", "trim a", "heartbeat a", "restart b"))
    assert checker.states(end.nodes)[2].hard.is_rejoining  # c, like a real server (ADR 0014)
    assert events[-6:] == (
        "a changes the voters to a b d",
        (
            "d receives from a: term 2, entries 5 (term 2) after 4 - term 2, accepted up to 5"
            "; a commits up to entry 5; d commits up to entry 4"
        ),
        "c, which was removed, deletes its state",
        "a compacts its log before entry 5",
        "a, leader of term 2, sends heartbeats",
        "b crashes and restarts",
    )
