"""Wrong answers to exercise b4b."""

from kvcore.raft.custom import RequestVote
from kvcourse.exercises.build4_elections.b_campaign import ElectionsSetOfVoters
from tests.lessons.wrong_answers.vote_mixins import CandidateKeepsLeader, VoteRules
from tests.support.wrong_answers import wrong_answer


class _Base(VoteRules, ElectionsSetOfVoters):
    """The correct behavior, which each wrong answer partly overrides."""

    def list_recipients(self):
        return self.others

    def build_request(self):
        return RequestVote(self.me, self.term, len(self.log), self.log[-1].term)

    def on_timeout(self, now):
        self.become_follower(self.term + 1)
        self.voted_for = self.me
        self.votes = {self.me}
        self.reset_timer(now)
        for other in self.list_recipients():
            self.send(other, self.build_request())

    def on_vote_reply(self, reply, now):
        if self.should_count(reply):
            self.votes.add(reply.sender)
            if self.has_won():
                self.become_leader(now)


@wrong_answer(hint="missing_vote_request")
class ElectionsSendsNoVoteRequests(_Base):
    def list_recipients(self):
        return ()


@wrong_answer(hint="term_not_incremented")
class ElectionsCampaignsInSameTerm(_Base):
    def become_follower(self, term):
        self.term, self.voted_for, self.leader = max(term - 1, self.term), "", ""


@wrong_answer(hint="missing_self_vote")
class ElectionsOmitsSelfVote(_Base):
    def on_timeout(self, now):
        super().on_timeout(now)
        self.voted_for = ""


@wrong_answer(hint="wrong_last_entry")
class ElectionsSwapsLastTermAndIndex(_Base):
    def build_request(self):
        return RequestVote(self.me, self.term, self.log[-1].term, len(self.log))


@wrong_answer(hint="wrong_last_entry")
class ElectionsWrongLastTerm(_Base):
    def build_request(self):
        return RequestVote(self.me, self.term, len(self.log), self.term - 1)


@wrong_answer(hint="leads_without_majority")
class ElectionsLeadsWithItsOwnVote(_Base):
    def on_timeout(self, now):
        super().on_timeout(now)
        self.become_leader(now + 1_000_000)


@wrong_answer(hint="waits_for_all_votes")
class ElectionsNeedsEveryVote(_Base):
    def has_won(self):
        return len(self.votes) == len(self.others) + 1


@wrong_answer(hint="counts_duplicate_vote")
class ElectionsCountsDuplicateVotes(_Base):
    def on_vote_reply(self, reply, now):
        if self.should_count(reply):
            self.votes.add(f"vote {len(self.votes)}")
            if self.has_won():
                self.become_leader(now)


@wrong_answer(hint="counts_old_vote")
class ElectionsCountsOldVotes(_Base):
    def should_count(self, reply):
        return reply.is_granted and not self.leader


@wrong_answer(hint="counts_old_vote")
class ElectionsNeverClearsItsVotes(_Base):
    def become_follower(self, term):
        self.term, self.voted_for, self.leader = term, "", ""

    def on_timeout(self, now):
        votes = self.votes
        super().on_timeout(now)
        self.votes = votes | {self.me}


@wrong_answer(hint="never_steps_down")
class ElectionsNeverStepsDown(_Base):
    def become_follower(self, term):
        self.term, self.voted_for = term, ""


@wrong_answer(hint="counts_denied_vote")
class ElectionsCountsDeniedVotes(_Base):
    def should_count(self, reply):
        return reply.term == self.term and not self.leader


@wrong_answer(hint="never_counts_votes")
class ElectionsNeverCountsVotes(_Base):
    def should_count(self, reply):
        return False


@wrong_answer(hint="timer_not_reset")
class ElectionsKeepsTimerOnCampaign(_Base):
    def on_timeout(self, now):
        timer = self.timer
        super().on_timeout(now)
        self.timer = timer


@wrong_answer(hint="violates_interface")
class ElectionsAsksItself(_Base):
    def list_recipients(self):
        return (self.me, *self.others)


@wrong_answer(hint="candidate_keeps_leader")
class ElectionsCandidateKeepsLeader(CandidateKeepsLeader, _Base):
    pass


@wrong_answer(hint="breaks_earlier_step")
class ElectionsNeverComparesLogs(_Base):
    def on_request_vote(self, request, now):
        super().on_request_vote(RequestVote(request.sender, request.term, 99, 99), now)


@wrong_answer(hint="votes_for_rival")
class ElectionsYieldsToSmallerName(_Base):
    def on_request_vote(self, request, now):
        if self.voted_for == self.me and request.sender < self.me and not self.leader:
            self.voted_for = request.sender
        super().on_request_vote(request, now)


@wrong_answer(hint="votes_for_rival")
class ElectionsFreesVoteAfterDenial(_Base):
    def on_vote_reply(self, reply, now):
        if not reply.is_granted and self.voted_for == self.me and not self.leader:
            self.voted_for = ""
        super().on_vote_reply(reply, now)


@wrong_answer(hint="wrong_last_entry")
class ElectionsSendsLastCommittedEntry(_Base):
    def build_request(self):
        entry = self.log[max(self.commit, 1) - 1]
        return RequestVote(self.me, self.term, entry.index, entry.term)
