"""Logs from real runs of Raft, in which leaders crash early and most messages are lost."""

from collections.abc import Iterator, Mapping
from itertools import count
from random import Random
from typing import TypeAlias

from kvcore.lab.diagrams.raft_logs import convert_entry
from kvcore.raft.log import Log
from kvcore.raft.messages import RequestVote
from kvcore.raft.rules import Voter, can_grant_vote
from kvcore.structs import FrozenStruct
from kvcore.verify.raft_harness import RaftHarness
from kvcore.viz.figure import Picture
from kvcore.viz.serverlogs import plain_logs

NAMES = ("n1", "n2", "n3", "n4", "n5")
_MAX_ENTRIES = 8  # fit in a row of the picture

LogEnds: TypeAlias = Mapping[str, tuple[int, int]]  # by server, its last entry's term and index


class TermEnd(FrozenStruct):
    """A group's state just before its leader crashes."""

    leader: str
    logs: dict[str, Log]
    matches: dict[str, int]
    old_commit: int  # the leader's commit index before the replies of this term
    new_commit: int

    @property
    def ends(self) -> LogEnds:
        """The term and index of each server's last entry."""
        return {name: (log.last_term, log.last_index) for name, log in self.logs.items()}

    def draw(self, notes: Mapping[str, str]) -> Picture:
        """Draw the logs, with a note below the name of each server that has one."""
        rows = {name: list(map(convert_entry, log.entries)) for name, log in self.logs.items()}
        return plain_logs(rows, notes)


def list_voters(ends: LogEnds, candidate: str) -> list[str]:
    """Return the servers that vote for the only candidate of a new term."""
    last_term, last_index = ends[candidate]
    request = RequestVote(candidate, 1, last_index=last_index, last_term=last_term)
    return [
        name
        for name, (term, index) in ends.items()
        if can_grant_vote(Voter(0, "", last_index=index, last_term=term), request)
    ]


def list_winners(ends: LogEnds) -> list[str]:
    """Return the servers that would win as the only candidate of a new term."""
    return [name for name in ends if 2 * len(list_voters(ends, name)) > len(ends)]


def iter_term_ends(rng: Random, *, busy: float = 0) -> Iterator[TermEnd]:
    """Yield the end of each term, forever. A new group starts when the logs get too long.

    `busy` is the share of leaders that get many puts, and reach at least two followers.
    """
    while True:
        group = RaftHarness(NAMES, batching=False, check_invariants=False, trace_messages=False)
        ends: LogEnds = dict.fromkeys(NAMES, (1, 1))
        values = count(1)
        is_healthy = rng.random() < 0.5  # in the first term, or few entries would ever commit
        while max(index for _, index in ends.values()) < _MAX_ENTRIES:
            leader = rng.choice(list_winners(ends))
            group.elect(leader, *(name for name in list_voters(ends, leader) if name != leader))
            old_commit = group[leader].commit
            is_busy = not is_healthy and rng.random() < busy
            puts = rng.randint(2, 5) if is_busy else rng.choice((0, 0, 1, 2))
            for _ in range(min(puts, _MAX_ENTRIES - group.state(leader).last_index)):
                group.put(leader, f"x={next(values)}")
            if is_healthy:
                group.deliver_all()
            else:
                _deliver_some(
                    group, leader, rng.randint(2, 3) if is_busy else rng.randint(0, 2), rng
                )
            state = _read_state(group, leader, old_commit)
            yield state
            ends, is_healthy = state.ends, False
            group.crash(leader)
            group.restart(leader)


def _deliver_some(group: RaftHarness, leader: str, followers: int, rng: Random) -> None:
    for follower in rng.sample([name for name in NAMES if name != leader], followers):
        round_trip = [(leader, follower), (follower, leader)]
        unanswered = [(leader, follower)] * rng.randint(0, 2)
        for link in round_trip * rng.randint(1, 4) + unanswered:
            if group.pending(*link):
                group.deliver(*link)
    group.drop()


def _read_state(group: RaftHarness, leader: str, old_commit: int) -> TermEnd:
    logs = {name: group.state(name).log for name in NAMES}
    matches = {peer.name: peer.match for peer in group[leader].followers}
    matches[leader] = logs[leader].last_index
    return TermEnd(leader, logs, matches, old_commit, group[leader].commit)
