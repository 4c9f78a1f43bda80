"""Exercise b4a: grant, deny and persist votes (Raft §5.2 and §5.4.1)."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from kvcore.lab.checks.answers import solution
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, passed
from kvcore.raft.custom import RequestVote, VoteReply
from kvcore.verify.model_checker import describe_message
from kvcore.verify.raft_harness import RaftHarness
from kvcourse.exercises.build3_replication.run_schedule import (
    Schedule,
    expect,
    run_schedules,
)
from kvcourse.exercises.build4_elections.reference import Reference
from kvcourse.exercises.build4_elections.replica import Replica


@exercise(
    "b4a",
    names=("Elections",),
    seeds=3,
    hints=(
        "Two leaders in one term would produce conflicting logs. Which rule for voters prevents that, and for how long must it hold?",
        "Vote once per term, and record it in `self.voted_for`, which kvcore persists. Clear the vote in a new term. Vote only for a candidate whose log is at least as up to date as yours.",
        "is_granted = request.term == self.term and self.voted_for in ('', request.sender) and (request.last_term, request.last_index) >= (self.log[-1].term, len(self.log)). become_follower: self.term, self.voted_for, self.leader = term, '', ''.",
    ),
    wrong={
        "votes_twice": "Two candidates got this server's vote in one term. Do you check voted_for, and clear it only in a new term?",
        "vote_not_persisted": "The server voted, restarted, and voted for another candidate in the same term. Which attributes are persisted?",
        "ignores_candidate_log": "The candidate's log lacks an entry that this voter has. It may be committed: what happens to it when this candidate leads?",
        "prefers_longer_log": "A longer log is not always more up to date: an old leader may have many unreplicated entries. Compare the terms of the last entries first.",
        "ignores_log_length": "Both logs end in the same term, and the candidate's is shorter. Which of the two may have entries that the other lacks?",
        "rejects_equal_log": "The candidate's log is up to date, and the server has not voted in this term, but it denied the vote. Is your comparison too strict? Without a vote, voted_for is '', not None.",
        "ignores_newer_term": "A server that sees a higher term must adopt it. What must become_follower(term) change?",
        "keeps_vote_across_terms": "This is a new term, and the server has not voted in it. What has it kept from the last one?",
        "records_denied_vote": "The server denied the first candidate, but still used up its vote. When do you set self.voted_for?",
        "votes_in_old_term": "The request is from an earlier term. Can a vote in that term still be valid?",
        "denies_repeated_request": "Your reply was lost, so the candidate asked again. It already has your vote.",
        "missing_vote_reply": "Reply to every vote request, and include your current term.",
    },
    compare="One tests all three conditions in one expression. The other returns at the first that fails.",
)
def check(elections: Callable[..., Any], seeds: Iterable[int]) -> Verdict:
    """Send one voter requests with various terms and logs."""
    run_schedules(SCHEDULES, elections, seeds, check.wrong)
    return passed("candidates with later and earlier terms, and with longer and shorter logs")


class _Voter:
    """A helper that sends vote requests to server c, which runs the learner's class."""

    def __init__(self, group: RaftHarness) -> None:
        self.group = group

    def request_vote(self, candidate: str, term: int, last: tuple[int, int]) -> bool | None:
        """Return c's vote, or None without a reply. `last` is the last entry's (term, index)."""
        group = self.group
        group.drop()
        group.expire_leases()  # A voter may ignore candidates while its leader is alive (Raft §6).
        group.inject("c", RequestVote(candidate, term, last[1], last[0]))
        replies = [msg for msg in group.pending("c", candidate) if isinstance(msg, VoteReply)]
        if not replies:
            return None
        group.record(f"  c replies: {describe_message(replies[0])}")
        observed = f"{candidate} asks c in term {term}, and c replies in term {replies[0].term}"
        expect(replies[0].term >= term, observed, f"in term {term}", "ignores_newer_term")
        required = f"c's own term, {group['c'].term}"
        expect(replies[0].term >= group["c"].term, observed, required, "missing_vote_reply")
        return replies[0].is_granted


def check_voting_rules(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
    group = RaftHarness("abc", Reference, seed=seed, peers=factory)
    yield group
    group.campaign("a", "b")  # term 2
    group.put("a", "x=1")
    group.replicate("a")
    log = group.state("c").log
    last = log.last_term, log.last_index
    term, request_vote = group.state("c").hard.term, _Voter(group).request_vote
    voter_log = f"the voter's log ends with entry {last[1]} of term {last[0]}"

    first = request_vote("b", term + 1, last)
    expect(
        first is not None,
        "c does not reply to b's vote request",
        "a VoteReply",
        "missing_vote_reply",
    )
    expect(
        first is True,
        f"b has the same log as c, and doesn't get its vote: {voter_log}",
        "c grants the vote",
        "rejects_equal_log",
    )
    observed = f"c has just entered term {term + 1}, and its leader is {group['c'].leader}"
    expect(not group["c"].leader, observed, "no leader yet in this term", "ignores_newer_term")
    required = "denied: it has voted for b in this term"
    expect(
        not any(request_vote("a", term + 1, last) for _ in range(2)),  # a denial frees no vote
        f"c votes for b and for a in term {term + 1}",
        required,
        "votes_twice",
    )
    expect(
        request_vote("b", term + 1, last) is True,
        "b repeats its request, and c denies it",
        "granted, as before",
        "denies_repeated_request",
    )
    group.restart("c")  # c adopted the term and voted in the same step
    observed = f"c votes for b in term {term + 1}, restarts, and votes for a"
    expect(request_vote("a", term + 1, last) is not True, observed, required, "vote_not_persisted")
    observed = f"c hasn't voted in term {term + 2}, and rejects a"
    expect(
        request_vote("a", term + 2, last) is True, observed, "granted", "keeps_vote_across_terms"
    )
    observed = f"c is in term {term + 2}, and votes for a candidate of term {term + 1}"
    expect(request_vote("b", term + 1, last) is not True, observed, "denied", "votes_in_old_term")
    request_vote("a", term + 3, (0, 0))
    observed = f"c is in term {term + 3}, but votes for a candidate of term {term + 2}"
    expect(request_vote("b", term + 2, last) is not True, observed, "denied", "votes_in_old_term")
    term += 1
    shorter = last[0], last[1] - 1
    observed = (
        f"b's log ends with entry {shorter[1]} of term {shorter[0]}; {voter_log}; c votes for b"
    )
    grants_shorter = request_vote("b", term + 3, shorter)
    grants_longer = request_vote("b", term + 4, (last[0] - 1, last[1] + 5))
    hint = "ignores_candidate_log" if grants_shorter and grants_longer else "ignores_log_length"
    expect(grants_shorter is not True, observed, "denied: b lacks an entry", hint)
    observed = (
        f"b's log ends with entry {last[1] + 5} of term {last[0] - 1}; {voter_log}; c votes for b"
    )
    expect(
        grants_longer is not True,
        observed,
        "denied: c's last entry is of a later term",
        "prefers_longer_log",
    )
    newer = last[0] + 1, last[1] - 1
    observed = f"b's log ends with entry {newer[1]} of term {newer[0]}; {voter_log}; c rejects b"
    expect(
        request_vote("b", term + 5, newer) is True,
        observed,
        "granted: b's last entry is of a later term",
        "prefers_longer_log",
    )
    is_granted = request_vote("b", term + 8, (last[0], last[1] + 1))  # c has missed two terms
    observed = f"b's log ends with entry {last[1] + 1} of term {last[0]}; {voter_log}; c rejects b"
    expect(is_granted is True, observed, "granted: b has every entry of c", "rejects_equal_log")


def check_denial_keeps_vote(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
    """Check that denying one candidate leaves the vote available for another."""
    group = RaftHarness("abc", Reference, seed=seed, peers=factory)
    yield group
    log, term, request_vote = (
        group.state("c").log,
        group.state("c").hard.term + 1,
        _Voter(group).request_vote,
    )
    request_vote("b", term, (0, 0))
    observed = (
        f"in term {term} c rejects b, whose log lacks an entry, and then a, whose log doesn't"
    )
    is_granted = request_vote("a", term, (log.last_term, log.last_index))
    expect(
        is_granted is True, observed, "c votes for a: it has not voted yet", "records_denied_vote"
    )


def check_vote_persisted(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
    """Check that a vote is persisted when the term was already on disk."""
    group = RaftHarness("abc", Reference, seed=seed, peers=factory)
    yield group
    group.campaign("a", "b")
    group.replicate("a")
    log, request_vote = group.state("c").log, _Voter(group).request_vote
    last, term = (log.last_term, log.last_index), group.state("c").hard.term + 1
    request_vote("a", term, (0, 0))
    observed = f"c has not voted in term {term}, and does not vote for b, which has the same log"
    expect(request_vote("b", term, last) is True, observed, "granted", "rejects_equal_log")
    group.restart("c")
    observed = f"c sees term {term}, votes for b in it, restarts, and votes for a"
    expect(
        request_vote("a", term, last) is not True,
        observed,
        "denied: it has voted for b",
        "vote_not_persisted",
    )


SCHEDULES: tuple[Schedule, ...] = (
    check_voting_rules,
    check_denial_keeps_vote,
    check_vote_persisted,
)

# Solutions, which `reveal` prints.


@solution
class ElectionsInOneExpression(Replica):
    """Test all three conditions for granting a vote in one expression."""

    def election_timeout(self):
        return self.rng.randint(300, 600) * 1_000_000

    def become_follower(self, term):
        self.term, self.voted_for, self.leader = term, "", ""

    def on_timeout(self, now):
        self.reset_timer(now)

    def on_request_vote(self, request, now):
        own_last = self.log[-1].term, len(self.log)
        is_granted = (
            request.term == self.term
            and self.voted_for in ("", request.sender)
            and (request.last_term, request.last_index) >= own_last
        )
        if is_granted:
            self.voted_for = request.sender
            self.reset_timer(now)
        self.send(request.sender, VoteReply(self.me, self.term, is_granted))

    def on_vote_reply(self, reply, now):
        self.reset_timer(now)


@solution
class ElectionsEarlyReturn(Replica):
    """Deny the vote as soon as one voting condition fails."""

    def election_timeout(self):
        return 400_000_000

    def become_follower(self, term):
        self.leader = self.voted_for = ""
        self.term = term

    def on_timeout(self, now):
        self.reset_timer(now)

    def on_request_vote(self, request, now):
        is_granted = self.should_grant(request)
        if is_granted:
            self.voted_for = request.sender
            self.reset_timer(now)
        self.send(request.sender, VoteReply(self.me, self.term, is_granted))

    def should_grant(self, request):
        if request.term < self.term:
            return False
        if self.voted_for and self.voted_for != request.sender:
            return False
        if request.last_term != self.log[-1].term:
            return request.last_term > self.log[-1].term
        return request.last_index >= len(self.log)

    def on_vote_reply(self, reply, now):
        self.reset_timer(now)
