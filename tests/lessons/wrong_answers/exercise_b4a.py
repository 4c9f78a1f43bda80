"""Wrong answers to exercise b4a."""

from kvcore.raft.custom import VoteReply
from kvcourse.exercises.build4_elections.a_vote import ElectionsInOneExpression
from tests.lessons.wrong_answers.vote_mixins import RecordsDeniedVote, VoteRules, VotesInOldTerm
from tests.support.wrong_answers import wrong_answer


class _Base(VoteRules, ElectionsInOneExpression):
    """The correct behavior, which each wrong answer partly overrides."""

    def on_request_vote(self, request, now):
        is_granted = self.can_grant(request)
        if is_granted:
            self.voted_for = request.sender
        self.send_reply(request, is_granted)

    def send_reply(self, request, is_granted):
        self.send(request.sender, VoteReply(self.me, self.term, is_granted))


@wrong_answer(hint="votes_twice")
class ElectionsIgnoresVotedFor(_Base):
    def is_vote_available(self, request):
        return True


@wrong_answer(hint="vote_not_persisted")
class ElectionsVolatileVote(_Base):
    volatile_vote = (0, "")

    def is_vote_available(self, request):
        return self.volatile_vote[0] < request.term or self.volatile_vote[1] == request.sender

    def send_reply(self, request, is_granted):
        self.voted_for = ""
        if is_granted:
            self.volatile_vote = request.term, request.sender
        super().send_reply(request, is_granted)


@wrong_answer(hint="ignores_candidate_log")
class ElectionsNeverComparesLogs(_Base):
    def is_up_to_date(self, request):
        return True


@wrong_answer(hint="prefers_longer_log")
class ElectionsPrefersLongerLog(_Base):
    def is_up_to_date(self, request):
        return request.last_index >= len(self.log)


@wrong_answer(hint="ignores_log_length")
class ElectionsIgnoresLogLength(_Base):
    def is_up_to_date(self, request):
        return request.last_term >= self.log[-1].term


@wrong_answer(hint="rejects_equal_log")
class ElectionsRejectsEqualLog(_Base):
    def is_up_to_date(self, request):
        return (request.last_term, request.last_index) > (self.log[-1].term, len(self.log))


@wrong_answer(hint="keeps_vote_across_terms")
class ElectionsKeepsItsVoteForever(_Base):
    def become_follower(self, term):
        self.term, self.leader = term, ""


@wrong_answer(hint="records_denied_vote")
class ElectionsRecordsDeniedVote(RecordsDeniedVote, _Base):
    pass


@wrong_answer(hint="votes_in_old_term")
class ElectionsVotesInOldTerm(VotesInOldTerm, _Base):
    pass


@wrong_answer(hint="denies_repeated_request")
class ElectionsDeniesRepeatedRequest(_Base):
    def is_vote_available(self, request):
        return self.voted_for == ""


@wrong_answer(hint="missing_vote_reply")
class ElectionsNeverReplies(_Base):
    def send_reply(self, request, is_granted):
        self.reset_timer(self.timer)


@wrong_answer(hint="ignores_newer_term")
class ElectionsStaysInItsTerm(_Base):
    def become_follower(self, term):
        self.voted_for = self.leader = ""


@wrong_answer(hint="violates_interface")
class ElectionsSendsInvalidMessage(_Base):
    def send_reply(self, request, is_granted):
        self.send(request.sender, request.sender)


@wrong_answer(hint="votes_twice")
class ElectionsDenialClearsVote(_Base):
    def on_request_vote(self, request, now):
        self.voted_for = request.sender if self.can_grant(request) else ""
        self.send_reply(request, bool(self.voted_for))


@wrong_answer(hint="missing_vote_reply")
class ElectionsRepliesInRequestTerm(_Base):
    def send_reply(self, request, is_granted):
        self.send(request.sender, VoteReply(self.me, request.term, is_granted))


@wrong_answer(hint="ignores_newer_term")
class ElectionsAdvancesOneTerm(_Base):
    def become_follower(self, term):
        super().become_follower(self.term + 1)


@wrong_answer(hint="rejects_equal_log")
class ElectionsRejectsLongerLog(_Base):
    def is_up_to_date(self, request):
        return super().is_up_to_date(request) and request.last_index <= len(self.log)
