"""The reference implementation that the checks of build 4 run alongside the learner's class."""

from kvcore.limits import MILLISECOND_NS, Nanos
from kvcore.raft.custom import RequestVote, VoteReply
from kvcourse.exercises.build4_elections.replica import Replica


class Reference(Replica):
    """Leader election as in Raft §5.2 and §5.4.1."""

    def election_timeout(self) -> Nanos:
        """Return a random timeout between 300 and 600 ms, in nanoseconds."""
        return self.rng.randint(300, 600) * MILLISECOND_NS

    def become_follower(self, term: int) -> None:
        """Adopt a new term, with no vote and no known leader."""
        self.term, self.voted_for, self.leader = term, "", ""

    def on_timeout(self, now: Nanos) -> None:
        """Campaign in the next term."""
        self.become_follower(self.term + 1)
        self.voted_for, self.votes = self.me, {self.me}
        self.reset_timer(now)
        last = self.log[-1]
        for other in self.others:
            self.send(other, RequestVote(self.me, self.term, last.index, last.term))

    def on_request_vote(self, request: RequestVote, now: Nanos) -> None:
        """Grant at most one vote per term, to a candidate whose log is up to date."""
        is_up_to_date = (request.last_term, request.last_index) >= (
            self.log[-1].term,
            len(self.log),
        )
        is_vote_available = request.term == self.term and self.voted_for in ("", request.sender)
        if is_granted := is_vote_available and is_up_to_date:
            self.voted_for = request.sender
            self.reset_timer(now)
        self.send(request.sender, VoteReply(self.me, self.term, is_granted))

    def on_vote_reply(self, reply: VoteReply, now: Nanos) -> None:
        """Count the vote, and become leader on reaching a majority."""
        if reply.term == self.term and reply.is_granted and not self.leader:
            self.votes.add(reply.sender)
            if 2 * len(self.votes) > len(self.others) + 1:
                self.become_leader(now)
