"""Logs from real runs of Raft, in which leaders crash early and most messages are lost."""

from collections.abc import Iterator, Mapping
from random import Random
from typing import TypeAlias

from kvcore.raft.messages import RequestVote
from kvcore.raft.rules import Voter, can_grant_vote
from kvcore.structs import FrozenStruct
from kvcore.verify.raft_harness import RaftHarness

NAMES = ("n1", "n2", "n3", "n4", "n5")
_MAX_ENTRIES = 9

Logs: TypeAlias = Mapping[str, tuple[int, ...]]  # by server, the terms of its entries
LogEnds: TypeAlias = Mapping[str, tuple[int, int]]  # by server, its last entry's term and index


class TermEnd(FrozenStruct):
    """A group just before its leader crashes."""

    leader: str
    logs: Logs
    commit: int  # the leader's


def read_ends(logs: Logs) -> LogEnds:
    """Return the term and index of each server's last entry."""
    return {name: (terms[-1], len(terms)) for name, terms in logs.items()}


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


def iter_term_ends(rng: Random) -> Iterator[TermEnd]:
    """Yield the end of each term, forever. A new group starts when the logs get too long."""
    while True:
        group = RaftHarness(NAMES, batching=False, check_invariants=False, trace_messages=False)
        logs: Logs = dict.fromkeys(NAMES, (1,))
        is_healthy = rng.random() < 0.3  # in the first term, or few entries would ever commit
        while max(map(len, logs.values())) < _MAX_ENTRIES:
            ends = read_ends(logs)
            leader = rng.choice(list_winners(ends))
            group.elect(leader, *(name for name in list_voters(ends, leader) if name != leader))
            for _ in range(min(rng.randint(0, 3), _MAX_ENTRIES - group.state(leader).last_index)):
                group.put(leader, "x")
            if is_healthy:
                group.deliver_all()
            _deliver_some(group, leader, rng)
            logs = {name: tuple(it.term for it in group.state(name).log.entries) for name in NAMES}
            yield TermEnd(leader, logs, group[leader].commit)
            is_healthy = False
            group.drop()
            group.crash(leader)
            group.restart(leader)


def _deliver_some(group: RaftHarness, leader: str, rng: Random) -> None:
    """Let a few followers receive a few messages."""
    followers = rng.sample([name for name in NAMES if name != leader], rng.choice((0, 0, 1, 2)))
    for follower in rng.choices(followers, k=rng.randint(2, 5) * len(followers)):
        if group.pending(leader, follower):
            group.deliver(leader, follower)
            group.deliver(follower, leader)
    for follower in followers:
        if group.pending(leader, follower) and rng.random() < 0.7:
            group.deliver(leader, follower)  # its reply is lost
