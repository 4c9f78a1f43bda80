"""Leadership transfer (thesis §3.10).

A leader that is shutting down, or leads too many groups, can hand over without waiting for an
election timeout. It stops accepting proposals, brings its successor up to date and sends
TimeoutNow. The successor skips the pre-vote and marks its vote requests as a transfer, which
overrides leader stickiness. The old leader steps down when it sees the higher term.

The election is an ordinary one, so safety is unaffected. If it doesn't happen within an election
timeout, the leader accepts proposals again.
"""

from msgspec.structs import replace

from kvcore.limits import Nanos
from kvcore.raft.member import Member
from kvcore.raft.messages import TimeoutNow
from kvcore.raft.progress import Progress
from kvcore.raft.state import NotLeader, Role, Transfer


def start_transfer(member: Member, to: str, now: Nanos) -> None:
    """Start transferring leadership to `to`. Do nothing if it is not another voter."""
    member.now = now
    member.append_proposed()
    state = member.state
    if state.role is not Role.LEADER:
        raise NotLeader(state.leader)

    progress = member.progress_of(to)
    if progress is not None and to in state.members.voters:
        member.state = replace(state, transfer=Transfer(to))
        member.transfer_until = now + member.max_timeout + member.delays.exchange_allowance((to,))
        member.needs_flush = True
        maybe_send_timeout_now(member, progress)


def maybe_send_timeout_now(member: Member, progress: Progress) -> None:
    """Send TimeoutNow to the successor once it has the leader's whole log."""
    assert not member.proposed, "buffered proposals must be appended first"
    transfer = member.state.transfer
    if transfer is None or transfer.is_sent or transfer.to != progress.name:
        return

    # With a shorter log, the successor could lose the election (Raft §5.4.1).
    if progress.quorum_match == member.state.log.last_index:
        member.send(progress.name, TimeoutNow(member.state.server, member.state.hard.term))
        member.state = replace(member.state, transfer=replace(transfer, is_sent=True))


def abort_if_expired(member: Member) -> None:
    """Abort the leadership transfer if its deadline has passed."""
    assert member.state.role is Role.LEADER, "only a leader aborts a transfer"
    if member.state.transfer is not None and member.now >= member.transfer_until:
        member.state = replace(member.state, transfer=None)
