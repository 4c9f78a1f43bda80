"""The messages that the members of a Raft group exchange.

The paper's RPCs are modeled as one-way messages, which may be lost, delayed or duplicated. Each
carries its sender and a term, which the receiver checks first (Raft §5.1).

    RequestVote, VoteReply            Raft §5.2; with `is_pre`, the pre-vote of thesis §9.6
    AppendEntries, AppendReply        Raft §5.3; a heartbeat has no entries
    InstallSnapshot, SnapshotReply    Raft §7
    TimeoutNow                        thesis §3.10, leadership transfer

`round` ties a reply to a ReadIndex round (thesis §6.4). If a majority replies to round n, the
leader was still the leader when it started that round.
"""

from typing import TypeAlias

from kvcore.raft.entry import Entry
from kvcore.structs import PackedStruct, Uint64


class RequestVote(PackedStruct, tag=1):
    """A request for a vote or pre-vote. `is_transfer` overrides leader stickiness."""

    sender: str
    term: Uint64  # the candidate's term; for a pre-vote, the term it would start
    last_index: Uint64
    last_term: Uint64
    is_pre: bool = False
    is_transfer: bool = False


class VoteReply(PackedStruct, tag=2):
    """A reply to RequestVote. `term` is the request's term if granted, otherwise the voter's."""

    sender: str
    term: Uint64
    is_granted: bool
    is_pre: bool = False


class AppendEntries(PackedStruct, tag=3):
    """A leader's request to append `entries` after `previous_index`; a heartbeat if empty.

    `is_recovered` tells a follower that lost its log that, with this message, it again has every
    entry it may have acknowledged. It counts only if `nonce` is the follower's (see `AppendReply`).
    """

    sender: str
    term: Uint64
    previous_index: Uint64
    previous_term: Uint64
    entries: tuple[Entry, ...] = ()
    commit: Uint64 = 0
    round: Uint64 = 0
    is_recovered: bool = False
    nonce: Uint64 = 0


class AppendReply(PackedStruct, tag=4):
    """A follower's reply to AppendEntries.

    Attributes:
        is_success: Whether the request was accepted (`success` in the paper).
        index: If accepted, the last durable entry known to match the leader's log. If rejected, the
            last index at which the logs may match.
        conflict_term: The follower's term at `index`, or 0 if it has no such entry. Set on
            rejection, and on accepting a heartbeat without a log position.
        is_recovering: The follower lost its log and must not count toward a quorum.
        nonce: Nonzero if it also lost its term and vote. It is random, and new after each restart.
    """

    sender: str
    term: Uint64
    is_success: bool
    index: Uint64
    conflict_term: Uint64 = 0
    round: Uint64 = 0
    is_recovering: bool = False
    nonce: Uint64 = 0


class InstallSnapshot(PackedStruct, tag=5):
    """One chunk of the snapshot at `last_index`. Chunks are sent in `offset` order.

    `members` is the configuration at that index, `data` is opaque to Raft, and `is_done` marks the
    last chunk.
    """

    sender: str
    term: Uint64
    last_index: Uint64
    last_term: Uint64
    members: bytes
    offset: Uint64
    data: bytes
    is_done: bool


class SnapshotReply(PackedStruct, tag=6):
    """A reply to InstallSnapshot: the next offset needed, or `is_installed` when finished."""

    sender: str
    term: Uint64
    last_index: Uint64
    offset: Uint64
    is_installed: bool = False


class TimeoutNow(PackedStruct, tag=7):
    """A leader's instruction to its chosen successor to campaign immediately."""

    sender: str
    term: Uint64


class IdleHeartbeat(PackedStruct):
    """A compact heartbeat for a follower that has the leader's whole, fully committed log.

    `last` and `last_term` identify the last entry. See `idle_heartbeat.py`.
    """

    term: Uint64
    last: Uint64
    last_term: Uint64

    def to_append_entries(self, leader: str) -> AppendEntries:
        """Return the equivalent AppendEntries message."""
        return AppendEntries(leader, self.term, self.last, self.last_term, (), self.last)


Message: TypeAlias = (
    RequestVote
    | VoteReply
    | AppendEntries
    | AppendReply
    | InstallSnapshot
    | SnapshotReply
    | TimeoutNow
)
