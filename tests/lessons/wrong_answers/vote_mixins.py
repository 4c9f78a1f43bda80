"""Mixins shared by the wrong answers of builds 4 and 5."""

from typing import Any


class VoteRules:
    """The correct voting rules, one per method, so that a wrong answer can override one."""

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


class CandidateKeepsLeader:
    """Campaigns without forgetting the leader of the previous term."""

    def on_timer(self: Any, now):
        leader = self.leader
        super().on_timer(now)
        self.leader = leader
