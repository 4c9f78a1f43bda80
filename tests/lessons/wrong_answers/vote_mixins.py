"""Mixins shared by the wrong answers of builds 4 and 5."""

from typing import Any


class VoteRules:
    """The correct election rules, one per method, so that a wrong answer can override one."""

    def is_current(self: Any, request):
        return request.term == self.term

    def is_vote_available(self: Any, request):
        return self.voted_for in ("", request.sender)

    def is_up_to_date(self: Any, request):
        return (request.last_term, request.last_index) >= (self.log[-1].term, len(self.log))

    def can_grant(self, request):
        return (
            self.is_current(request)
            and self.is_vote_available(request)
            and self.is_up_to_date(request)
        )

    def should_count(self: Any, reply):
        return reply.term == self.term and reply.is_granted and not self.leader

    def has_won(self: Any):
        return 2 * len(self.votes) > len(self.others) + 1


class RecordsDeniedVote(VoteRules):
    """Records the vote before comparing logs."""

    def is_up_to_date(self, request):
        if self.is_current(request):
            self.voted_for = request.sender
        return super().is_up_to_date(request)


class VotesInOldTerm(VoteRules):
    """Grants requests from earlier terms."""

    def is_current(self, request):
        return True

    def is_vote_available(self: Any, request):
        return request.term < self.term or super().is_vote_available(request)


class CandidateKeepsLeader:
    """Campaigns without forgetting the leader of the previous term."""

    def on_timer(self: Any, now):
        leader = self.leader
        super().on_timer(now)
        self.leader = leader
