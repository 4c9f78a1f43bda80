"""One server's Raft state as an immutable value, and the functions that initialize it.

`State` holds the variables of Raft Figure 2, and tracks which writes were issued and which are
durable. It contains no timestamps, so the model checker can compare, hash and store states, and
resume from any of them in constant time.

    recover_state     restart an existing member from its disk
    bootstrap_state   start a new group whose members share the same first entry
    joining_state     join an existing group with an empty log
    rejoining_state   the same, for a server that may have been a member before
"""

from enum import Enum

from msgspec.structs import replace

from kvcore.raft.entry import Entry, EntryKind, HardState, Members, encode_members
from kvcore.raft.log import Log
from kvcore.raft.messages import InstallSnapshot, Message
from kvcore.raft.progress import Progress
from kvcore.structs import FrozenStruct


class Role(Enum):
    """A server's role in its Raft group."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"  # collecting pre-votes (thesis §9.6)
    CANDIDATE = "candidate"
    LEADER = "leader"


# Raft Figure 4, extended with pre-vote. A failed election leads to another one.
TRANSITIONS: dict[Role, tuple[Role, ...]] = {
    Role.FOLLOWER: (Role.PRE_CANDIDATE, Role.CANDIDATE),
    Role.PRE_CANDIDATE: (Role.PRE_CANDIDATE, Role.CANDIDATE, Role.FOLLOWER),
    Role.CANDIDATE: (Role.PRE_CANDIDATE, Role.CANDIDATE, Role.LEADER, Role.FOLLOWER),
    Role.LEADER: (Role.FOLLOWER,),
}


class NotLeader(Exception):  # noqa: N818 - the conventional name in Raft
    """The request needs the leader. `hint` is the leader's name, or "" if unknown."""

    def __init__(self, hint: str = "") -> None:
        super().__init__(f"not the leader{f', {hint} is' if hint else ''}")
        self.hint = hint


class MembershipChangeError(Exception):
    """A membership change was rejected. The message names the unmet precondition."""


class UnsyncedWrite(FrozenStruct):
    """The last log index and the term that become durable when one `Ready` is fsynced."""

    last: int
    term: int


class ReadRound(FrozenStruct):
    """A ReadIndex round: reads awaiting leadership confirmation, and their commit index."""

    number: int
    upto: int
    contexts: tuple[int, ...]


class Transfer(FrozenStruct):
    """A leadership transfer in progress."""

    to: str
    is_sent: bool = False


class SnapshotInstall(FrozenStruct):
    """The state of a snapshot being received. `offset` is the next byte expected."""

    last: int
    term: int
    members: bytes
    offset: int
    leader_term: int  # a different leader may split the snapshot into different chunks
    is_complete: bool = False  # all chunks have arrived; the host is finishing the installation


class State(FrozenStruct):
    """One server's complete Raft state for one group.

    `written` and `delivered` are the last indexes that `ready` returned for writing and for
    applying. `delivered <= commit <= last_index`, and `persisted <= written <= last_index`.
    """

    server: str
    hard: HardState
    members: Members  # the latest configuration in the log, committed or not
    role: Role = Role.FOLLOWER
    leader: str = ""
    log: Log = Log()
    members_index: int = 0  # the index of that configuration's entry; 0 if trimmed
    persisted: int = 0
    commit: int = 0
    written: int = 0
    delivered: int = 0
    is_hard_written: bool = True
    truncate_from: int = 0  # the first written entry that the host must delete; 0 if none
    unsynced: tuple[UnsyncedWrite, ...] = ()
    granted: tuple[str, ...] = ()
    rejected: tuple[str, ...] = ()
    progress: tuple[Progress, ...] = ()
    term_start: int = 0  # the index of the leader's no-op entry; 0 if it needs none
    round: int = 0
    rounds: tuple[ReadRound, ...] = ()
    transfer: Transfer | None = None
    installing: SnapshotInstall | None = None

    @property
    def first(self) -> int:
        """The index of the first log entry that has not been compacted."""
        return self.log.first

    @property
    def last_index(self) -> int:
        """The index of the last entry, or 0 for an empty log."""
        return self.log.last_index

    @property
    def is_alone(self) -> bool:
        """Whether this server is the group's only voter."""
        return self.members.voters == (self.server,)

    @property
    def can_campaign(self) -> bool:
        """Whether this server may campaign: it is a voter and has not lost its log."""
        return self.server in self.members.voters and not self.hard.is_recovering


class Ready(FrozenStruct):
    """A batch of work for the host: data to persist, messages to send and entries to apply.

    1. Write `wipe` (delete the group's log and data), `truncate_from` (delete entries from that
       index on), `hard`, `entries` and `chunk` as one batch, in that order.
    2. Send `send_now` at any time.
    3. Send `send_after_persist` once this batch and all earlier ones are durable. Wait for the
       earlier ones even if this one has nothing to write.
    4. Call `on_persisted(number)` once the batch is durable. The call covers all lower numbers. A
       `Ready` with nothing to write repeats the previous number.
    5. Apply `committed`, which is durable on a majority. Write the results after the entries that
       caused them, in this batch or a later one.

    `reads` holds (context, index) pairs; serve each read once its index is applied.
    `chunk_requests` holds (follower, snapshot index, offset); index 0 requests a new snapshot.
    """

    number: int
    role: Role
    hard: HardState | None = None
    truncate_from: int | None = None
    entries: tuple[Entry, ...] = ()
    committed: tuple[Entry, ...] = ()
    send_now: tuple[tuple[str, Message], ...] = ()
    send_after_persist: tuple[tuple[str, Message], ...] = ()
    reads: tuple[tuple[int, int], ...] = ()
    chunk_requests: tuple[tuple[str, int, int], ...] = ()
    chunk: InstallSnapshot | None = None
    wipe: bool = False

    @property
    def is_durable(self) -> bool:
        """Whether this `Ready` has nothing to write to disk."""
        return not (self.hard or self.truncate_from or self.entries or self.chunk or self.wipe)


def recover_state(
    server: str,
    hard: HardState,
    log: tuple[Entry, ...],
    applied: int,
    has_lost_log: bool = False,
) -> State:
    """Rebuild the Raft state from the hard state and log found on disk.

    `applied` is the last index applied to the state machine. `has_lost_log` means that the log was
    in memory, or was erased for a snapshot that never completed. A server with peers starts as a
    follower and learns the commit index from the leader.
    """
    first = log[0].index if log else 1
    last = first + len(log) - 1
    for offset, entry in enumerate(log):
        assert entry.index == first + offset, f"expected entry {first + offset}, got {entry.index}"
        assert entry.term <= hard.term, f"entry {entry.index} is from a future term"
    assert first - 1 <= applied <= last, f"applied {applied} is not in the log {first}..{last}"

    # The commit index is not persisted (Raft Figure 2), but every applied entry was committed.
    raft_log = Log(first, log, hard.members or Members((server,)))
    members_index = raft_log.last_change(last)
    members = raft_log.members_at(last)
    state = State(
        server=server,
        hard=hard,
        members=members,
        log=raft_log,
        members_index=members_index,
        persisted=last,
        commit=applied,
        written=last,
        delivered=applied,
    )

    if state.is_alone and not hard.is_recovering:
        # A sole voter is its own majority, so its whole log is committed. It becomes leader as soon
        # as its vote is durable.
        hard = hard.with_vote(hard.term + 1, server)
        if members_index:  # A committed configuration must survive compaction.
            hard = hard.with_members(members)
        return replace(state, hard=hard, role=Role.CANDIDATE, commit=last, is_hard_written=False)
    if has_lost_log and not hard.is_recovering:
        return replace(state, hard=hard.recovering(is_recovering=True), is_hard_written=False)
    return state


def bootstrap_state(server: str, members: Members) -> State:
    """Return the state for a new group: one committed entry that lists the initial members."""
    assert server in members.voters, f"{server} is not an initial voter"
    entry = Entry(1, 1, EntryKind.MEMBERS, encode_members(members))
    return State(
        server=server,
        hard=HardState(1, "", members),
        members=members,
        log=Log(1, (entry,), members),
        members_index=1,
        commit=1,
        is_hard_written=False,
    )


def joining_state(server: str) -> State:
    """Return the empty state of a new member, which learns the configuration from the leader."""
    no_members = Members()
    hard = HardState(0, "", no_members)
    return State(server, hard, no_members, log=Log(1, (), no_members), is_hard_written=False)


def rejoining_state(server: str) -> State:
    """Return the empty state of a server that may have forgotten its term, vote and log."""
    state = joining_state(server)
    return replace(state, hard=replace(state.hard, is_recovering=True, is_rejoining=True))
