"""Compact heartbeats for idle groups, which the host batches into one message per peer.

A server can belong to hundreds of mostly idle groups, each of which needs heartbeats (Raft §5.2).
If a follower has the whole log and all of it is committed, a heartbeat only needs the leader's term
and the index and term of its last entry. That is an `IdleHeartbeat`.

A follower accepts one directly only if it would change nothing but the election timer. Otherwise it
processes the equivalent AppendEntries, so a delayed idle heartbeat, or one sent to a server that
lost its log, is as harmless as any other. Acks count toward the leader's quorum check.

An idle group keeps the same `State` object, so both sides cache their decision by its identity.
"""

from kvcore.raft import replication
from kvcore.raft.member import HeartbeatCache, Member
from kvcore.raft.messages import IdleHeartbeat
from kvcore.raft.progress import Mode, Progress
from kvcore.raft.rules import PAPER
from kvcore.raft.state import Role, State


def prepare_heartbeat(member: Member) -> tuple[IdleHeartbeat, tuple[str, ...]]:
    """Return the idle heartbeat and its recipients; send AppendEntries to the other followers."""
    state = member.state
    assert state.role is Role.LEADER, "only a leader sends heartbeats"

    # Some pending work is kept outside `State`, so comparing states is not enough.
    if (
        member.heartbeat_cache.state is not state
        or member.needs_flush
        or member.proposed
        or member.pending_reads
    ):
        member.append_proposed()
        state = member.state
        log = state.log
        caught_up: tuple[str, ...] = ()
        if _is_idle(member):
            caught_up = tuple(
                follower.name for follower in state.progress if _is_caught_up(state, follower)
            )
        member.heartbeat_cache = HeartbeatCache(
            state, IdleHeartbeat(state.hard.term, log.last_index, log.last_term), caught_up
        )

    cache = member.heartbeat_cache
    for progress in state.progress:
        if progress.name not in cache.names:
            member.send(progress.name, replication.build_heartbeat(state, progress))
    member.heartbeat_at = member.now + member.heartbeat_interval
    return cache.beat, cache.names


def _is_idle(member: Member) -> bool:
    """Return whether the leader has nothing to send but heartbeats."""
    state = member.state
    is_done = state.commit == state.log.last_index and not (
        member.needs_flush or member.pending_reads
    )
    return is_done and not state.rounds and state.transfer is None and not state.members.learners


def _is_caught_up(state: State, progress: Progress) -> bool:
    """Return whether a follower has the whole log and no messages in flight."""
    return (
        progress.mode is Mode.REPLICATE
        and progress.quorum_match == state.log.last_index
        and not progress.in_flight
    )


def try_accept(member: Member, beat: IdleHeartbeat, leader: str) -> bool:
    """Reset the election timer and return True, unless the heartbeat needs full processing."""
    state, cache = member.state, member.heartbeat_cache
    if cache.state is not state or cache.beat != beat or cache.names != (leader,):
        if not _changes_nothing(member, beat, leader):
            return False
        member.heartbeat_cache = HeartbeatCache(state, beat, (leader,))
    member.last_leader_contact = member.now
    member.campaign_at = member.now + member.timeout
    return True


def _changes_nothing(member: Member, beat: IdleHeartbeat, leader: str) -> bool:
    """Return whether the equivalent AppendEntries would succeed with no state change or fsync."""
    state, log = member.state, member.state.log
    return (
        state.role is Role.FOLLOWER
        and state.leader == leader
        and state.hard.term == beat.term
        and log.last_index == state.commit == beat.last
        and log.last_term == beat.last_term
        and member.rules.append_entries is PAPER.append_entries  # a custom rule must be called
        and not state.hard.is_recovering
        and state.installing is None
        and state.is_hard_written
        and state.persisted == log.last_index
        and not state.unsynced
    )


def record_ack(member: Member, follower: str, term: int) -> None:
    """Record that a follower acknowledged this leader's idle heartbeat for `term`."""
    state = member.state
    if state.role is Role.LEADER and state.hard.term == term and member.progress_of(follower):
        member.last_contact[follower] = member.now
