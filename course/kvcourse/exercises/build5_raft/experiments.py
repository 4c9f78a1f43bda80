"""Helpers for the experiments of build 5."""

from kvcore.limits import Nanos
from kvcore.raft.custom import RequestVote, VoteReply
from kvcourse.small_raft import SmallRaft


class NaiveRaft(SmallRaft):
    """A deliberately buggy Raft without the election restriction (Raft §5.4.1)."""

    def on_request_vote(self, request: RequestVote, now: Nanos) -> None:
        """Vote once per term, without comparing logs."""
        is_granted = request.term == self.term and self.voted_for in ("", request.sender)
        if is_granted:
            self.voted_for = request.sender
            self.restart_timer(now)
        self.send(request.sender, VoteReply(self.me, self.term, is_granted))
