"""Raft's five key decisions, as pure functions that can be replaced in a running server.

Most of Raft is messaging and bookkeeping. These rules decide whether to grant a vote, how far to
commit, which entries to keep, whether to serve a read and when to campaign. `PAPER` holds the rules
from the paper. Substitute your own with `replace(PAPER, can_grant_vote=mine)`, and use the model
checker (`kvcore/verify/model_checker.py`) to search for violations.
"""

from collections.abc import Callable

from kvcore.limits import Nanos
from kvcore.raft.entry import Entry
from kvcore.raft.log import Log
from kvcore.raft.messages import RequestVote
from kvcore.structs import FrozenStruct


class Voter(FrozenStruct):
    """The state that a server uses to decide on a vote request."""

    term: int
    voted_for: str  # in this term; "" if it has not voted
    last_index: int
    last_term: int


def can_grant_vote(me: Voter, request: RequestVote) -> bool:
    """Grant one vote per term, and only for a log at least as up-to-date (Raft §5.2, §5.4.1).

    The log with the higher last term is more up-to-date. If the terms are equal, the longer one is.
    """
    if request.term < me.term:
        return False
    if request.term == me.term and me.voted_for not in {"", request.sender}:
        return False
    return (request.last_term, request.last_index) >= (me.last_term, me.last_index)


def advance_commit(matches: tuple[int, ...], log: Log, term: int, commit: int) -> int:
    """Return the new commit index: the last entry on a majority, if it is from this term.

    `matches` holds each voter's durable match index, including the leader's. Entries from earlier
    terms are committed only indirectly, by a later entry (Raft §5.3, §5.4.2).
    """
    assert matches, "a group needs at least one voter"
    # In descending order, the first n // 2 + 1 voters are a majority, and all have this entry.
    on_majority = sorted(matches, reverse=True)[len(matches) // 2]
    if on_majority > commit and log.term(on_majority) == term:
        return on_majority
    return commit


def append_entries(
    log: Log, previous_index: int, previous_term: int, entries: tuple[Entry, ...]
) -> int | None:
    """Return the last index of the follower's log to keep, or None to reject (Raft §5.3).

    Only a conflicting entry truncates the log. If all entries are already present, keep everything:
    the message may be delayed, and later entries may have been acknowledged since.
    """
    if log.term(previous_index) != previous_term:
        return None
    for entry in entries:
        if log.term(entry.index) != entry.term:
            return entry.index - 1
    return log.last_index


def may_serve_read(confirmed: tuple[int, ...], read_round: int, is_term_committed: bool) -> bool:
    """Return whether the leader may serve a read (ReadIndex; Raft §8, thesis §6.4).

    `read_round` is the heartbeat round started after the read arrived. `confirmed` holds the last
    round each voter acknowledged, including the leader. A leader's commit index is only up-to-date
    once it has committed an entry of its own term.
    """
    confirmations = sum(acked >= read_round for acked in confirmed)
    return is_term_committed and confirmations > len(confirmed) // 2


def election_timeout(shortest: Nanos, longest: Nanos, rng: float) -> Nanos:
    """Return an election timeout in nanoseconds, given a random `rng` in [0, 1) (Raft §5.2)."""
    assert 0 <= rng < 1, "rng must be in [0, 1)"
    return shortest + int(rng * (longest - shortest))


class Rules(FrozenStruct):
    """The five replaceable Raft rules. The defaults follow the paper."""

    can_grant_vote: Callable[[Voter, RequestVote], bool] = can_grant_vote
    advance_commit: Callable[[tuple[int, ...], Log, int, int], int] = advance_commit
    append_entries: Callable[[Log, int, int, tuple[Entry, ...]], int | None] = append_entries
    may_serve_read: Callable[[tuple[int, ...], int, bool], bool] = may_serve_read
    election_timeout: Callable[[Nanos, Nanos, float], Nanos] = election_timeout


PAPER = Rules()
