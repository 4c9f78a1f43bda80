"""Exercise b5a: a complete Raft implementation, tested with one schedule per common bug."""

from collections.abc import Callable, Iterable
from typing import Any

from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, passed
from kvcore.raft.custom import (
    AppendEntries,
    AppendReply,
    HardState,
    NotLeader,
    Output,
    RequestVote,
    VoteReply,
    new_entry,
)
from kvcourse.exercises.build3_replication.run_schedule import (
    run_schedules,
)
from kvcourse.exercises.build4_elections.vote_mixins import (
    CandidateKeepsLeader,
    RecordsDeniedVote,
    VoteRules,
    VotesInOldTerm,
)
from kvcourse.exercises.build5_raft.mistakes import ERROR_HINTS, HINTS, SCHEDULES

WALKS_PER_SEED = 30


@exercise(
    "b5a",
    names=("MyRaft",),
    seeds=4,
    hints=(
        "You have written each part before. What did the base classes do between calls to your methods?",
        "Keep the term, vote, log and commit index in the object. Each method updates them and queues messages. ready() returns whatever has changed since its last call.",
        "Start from your Elections class of Build 4. Add step, on_timer, deadline and propose as in course/kvcourse/exercises/build4_elections/replica.py, then ready as in course/kvcourse/exercises/build3_replication/parts.py. Run the check after each method.",
    ),
    wrong=HINTS,
    compare="One resends everything after the last reply, so a lost message needs no special handling. The other pipelines entries without waiting for replies, which is faster on high-latency links.",
)
def check(my_raft: Callable[..., Any], seeds: Iterable[int]) -> Verdict:
    """Run the learner's Raft through every scripted schedule, and then through random walks."""
    failure = run_schedules(SCHEDULES, my_raft, seeds, ERROR_HINTS, walks=WALKS_PER_SEED)
    return failure or passed(
        f"{len(SCHEDULES)} schedules and {WALKS_PER_SEED} random walks per seed"
    )


# Solutions, which `reveal` prints.


@solution
class RaftResendsUnacked:
    """Resend all unacknowledged entries with every message."""

    def __init__(self, start):
        self.me, self.others, self.rng = start.server, start.others, start.rng
        self.term, self.voted_for = start.hard_state.term, start.hard_state.voted_for
        self.log = list(start.log)  # the entry with index i is log[i - 1]
        self.commit = start.applied
        self.leader = ""
        self.votes = set()
        self.match = {}  # leader only: each follower's last acknowledged index
        self.previous_index = {}  # leader only: the index after which to send
        self.messages = []
        self.persisted = self.term, self.voted_for, list(self.log)
        self.reset_timer(start.now)

    # Event handlers.

    def step(self, message, now):
        if message.term > self.term:
            self.become_follower(message.term)
        match message:
            case RequestVote():
                self.on_request_vote(message, now)
            case VoteReply():
                self.on_vote_reply(message, now)
            case AppendEntries():
                self.on_append(message, now)
            case AppendReply():
                self.on_append_reply(message)

    def on_timer(self, now):
        if self.leader == self.me:
            self.timer = now + 50_000_000
            for follower in self.others:
                self.send_entries(follower)
        else:
            self.campaign(now)

    def deadline(self):
        return self.timer

    def propose(self, command):
        if self.leader != self.me:
            raise NotLeader(self.leader)
        self.log.append(new_entry(len(self.log) + 1, self.term, command))
        for follower in self.others:
            self.send_entries(follower)
        return len(self.log)

    def ready(self):
        term, voted_for, log = self.persisted
        common_length = min(len(log), len(self.log))
        while log[common_length - 1] != self.log[common_length - 1]:
            common_length -= 1
        is_new = (term, voted_for) != (self.term, self.voted_for)
        hard_state = HardState(self.term, self.voted_for) if is_new else None
        output = Output(
            hard_state, tuple(self.log[common_length:]), tuple(self.messages), self.commit
        )
        log[common_length:] = self.log[common_length:]
        self.persisted = self.term, self.voted_for, log
        self.messages = []
        return output

    # Elections.

    def reset_timer(self, now):
        self.timer = now + self.rng.randint(300, 600) * 1_000_000

    def become_follower(self, term):
        self.term, self.voted_for, self.leader = term, "", ""
        self.votes = set()

    def campaign(self, now):
        self.become_follower(self.term + 1)
        self.voted_for, self.votes = self.me, {self.me}
        self.reset_timer(now)
        for other in self.others:
            request = RequestVote(self.me, self.term, len(self.log), self.log[-1].term)
            self.messages.append((other, request))

    def on_request_vote(self, request, now):
        is_granted = (
            request.term == self.term
            and self.voted_for in ("", request.sender)
            and (request.last_term, request.last_index) >= (self.log[-1].term, len(self.log))
        )
        if is_granted:
            self.voted_for = request.sender
            self.reset_timer(now)
        self.messages.append((request.sender, VoteReply(self.me, self.term, is_granted)))

    def on_vote_reply(self, reply, now):
        if reply.term != self.term or not reply.is_granted or self.leader:
            return
        self.votes.add(reply.sender)
        if 2 * len(self.votes) > len(self.others) + 1:
            self.leader = self.me
            self.match = dict.fromkeys(self.others, 0)
            self.previous_index = dict.fromkeys(self.others, len(self.log))
            self.timer = now

    # Log replication.

    def send_entries(self, follower):
        previous = self.previous_index[follower]
        term, entries = self.log[previous - 1].term, tuple(self.log[previous:])
        message = AppendEntries(self.me, self.term, previous, term, entries, self.commit)
        self.messages.append((follower, message))

    def on_append(self, message, now):
        if message.term < self.term:
            self.send_reply(message, is_success=False, index=0)
            return
        self.leader = message.sender
        self.reset_timer(now)
        previous = message.previous_index
        if previous > len(self.log):
            self.send_reply(message, is_success=False, index=len(self.log))
        elif self.log[previous - 1].term != message.previous_term:
            self.send_reply(message, is_success=False, index=previous - 1)
        else:
            self.append_entries(message.entries)
            last = previous + len(message.entries)
            self.commit = max(self.commit, min(message.commit, last))
            self.send_reply(message, is_success=True, index=last)

    def append_entries(self, entries):
        for entry in entries:
            existing = self.log[entry.index - 1 : entry.index]
            if existing and existing[0].term != entry.term:
                del self.log[entry.index - 1 :]
            if entry.index > len(self.log):
                self.log.append(entry)

    def send_reply(self, message, *, is_success, index):
        reply = AppendReply(self.me, self.term, is_success, index)
        self.messages.append((message.sender, reply))

    def on_append_reply(self, reply):
        if reply.term != self.term or self.leader != self.me:
            return
        if reply.is_success:
            self.match[reply.sender] = max(self.match[reply.sender], reply.index)
            self.previous_index[reply.sender] = self.match[reply.sender]
            self.advance_commit()
        else:
            self.previous_index[reply.sender] = max(1, self.match[reply.sender], reply.index)

    def advance_commit(self):
        matches = sorted([len(self.log), *self.match.values()], reverse=True)
        index = matches[len(matches) // 2]
        if index > self.commit and self.log[index - 1].term == self.term:
            self.commit = index


@solution
class RaftPipelined:
    """Send each entry once, and backtrack when a follower rejects a message."""

    def __init__(self, start):
        self.start = start
        self.leader = ""
        self.hard = start.hard_state
        self.log = {entry.index: entry for entry in start.log}
        self.commit = start.applied
        self.next, self.match, self.granted = {}, {}, {start.server}
        self.unwritten = []
        self.outbox = []
        self.hard_state_changed = False
        self.timer = start.now + self.election_timeout()

    def election_timeout(self):
        return int((0.3 + 0.3 * self.start.rng.random()) * 1e9)

    @property
    def last(self):
        return self.log[len(self.log)]

    def vote(self, term, candidate):
        self.hard, self.hard_state_changed = HardState(term, candidate), True

    def send(self, server, kind, *rest):
        message = kind(self.start.server, self.hard.term, *rest)
        self.outbox.append((server, message))

    def deadline(self):
        return self.timer

    def on_timer(self, now):
        if self.leader == self.start.server:
            self.timer = now + 50_000_000
            for server in self.next:
                self.send_entries(server)
            return
        self.timer, self.leader = now + self.election_timeout(), ""
        self.vote(self.hard.term + 1, self.start.server)
        self.granted = {self.start.server}
        for server in self.start.others:
            self.send(server, RequestVote, self.last.index, self.last.term)

    def step(self, message, now):
        if message.term > self.hard.term:
            self.leader = ""
            self.vote(message.term, "")
        is_old = message.term < self.hard.term
        if isinstance(message, RequestVote):
            self.on_request_vote(message, is_old, now)
        elif isinstance(message, AppendEntries):
            is_success, index = False, 0
            if not is_old:
                self.leader, self.timer = message.sender, now + self.election_timeout()
                is_success, index = self.append_entries(message)
            self.send(message.sender, AppendReply, is_success, index)
        elif is_old:
            return
        elif isinstance(message, VoteReply) and message.is_granted and not self.leader:
            self.granted.add(message.sender)
            if len(self.granted) > len(self.start.others) + 1 - len(self.granted):
                self.leader, self.timer = self.start.server, now
                self.next = dict.fromkeys(self.start.others, self.last.index + 1)
                self.match = dict.fromkeys(self.start.others, 0)
        elif isinstance(message, AppendReply) and self.leader == self.start.server:
            self.on_append_reply(message)

    def on_request_vote(self, request, is_old, now):
        is_up_to_date = (request.last_term, request.last_index) >= (self.last.term, self.last.index)
        is_vote_available = self.hard.voted_for in ("", request.sender)
        is_granted = is_up_to_date and is_vote_available and not is_old
        if is_granted:
            self.vote(self.hard.term, request.sender)
            self.timer = now + self.election_timeout()
        self.send(request.sender, VoteReply, is_granted)

    def append_entries(self, message):
        before = self.log.get(message.previous_index)
        if before is None or before.term != message.previous_term:
            return False, min(message.previous_index - 1, self.last.index)
        for entry in message.entries:
            existing = self.log.get(entry.index)
            if existing is None or existing.term != entry.term:
                for index in range(entry.index, self.last.index + 1):
                    del self.log[index]
                self.append(entry)
        end = message.previous_index + len(message.entries)
        self.commit = max(self.commit, min(message.commit, end))
        return True, end

    def append(self, entry):
        self.unwritten = [queued for queued in self.unwritten if queued.index < entry.index] + [
            entry
        ]
        self.log[entry.index] = entry

    def propose(self, command):
        if self.leader != self.start.server:
            raise NotLeader(self.leader)
        self.append(new_entry(self.last.index + 1, self.hard.term, command))
        return self.last.index

    def send_entries(self, server):
        before = self.log[self.next[server] - 1]
        entries = tuple(self.log[n] for n in range(before.index + 1, len(self.log) + 1))
        self.send(server, AppendEntries, before.index, before.term, entries, self.commit)
        self.next[server] = len(self.log) + 1

    def on_append_reply(self, reply):
        if not reply.is_success:
            self.next[reply.sender] = max(self.match[reply.sender], reply.index, 1) + 1
            return
        self.match[reply.sender] = max(self.match[reply.sender], reply.index)
        for index in range(self.last.index, self.commit, -1):
            replicas = 1 + sum(match >= index for match in self.match.values())
            if 2 * replicas > len(self.match) + 1 and self.log[index].term == self.hard.term:
                self.commit = index
                return

    def ready(self):
        if self.leader == self.start.server:
            for server, next_index in self.next.items():
                if next_index <= self.last.index:
                    self.send_entries(server)
        vote = self.hard if self.hard_state_changed else None
        output = Output(vote, tuple(self.unwritten), tuple(self.outbox), self.commit)
        self.unwritten, self.outbox, self.hard_state_changed = [], [], False
        return output


# Wrong answers, which test the check.


class _Base(VoteRules, RaftResendsUnacked):
    """A correct Raft split into steps, so that a wrong answer can override one."""

    def on_request_vote(self, request, now):
        is_granted = self.can_grant(request)
        if is_granted:
            self.voted_for = request.sender
            self.reset_timer(now)
        self.messages.append((request.sender, VoteReply(self.me, self.term, is_granted)))

    def on_vote_reply(self, reply, now):
        if self.should_count(reply):
            self.record_vote(reply)
            if self.has_won():
                self.leader = self.me
                self.match = dict.fromkeys(self.others, 0)
                self.previous_index = dict.fromkeys(self.others, len(self.log))
                self.timer = now

    def record_vote(self, reply):
        self.votes.add(reply.sender)


@wrong_answer(hint="leadership_not_reported")
class RaftHidesLeadership(_Base):
    def on_vote_reply(self, reply, now):
        super().on_vote_reply(reply, now)
        self.is_leader, self.leader = self.leader == self.me, ""
        self.timer = now + 50_000_000


@wrong_answer(hint="never_replicates")
class RaftSendsOnlyHeartbeats(_Base):
    def send_entries(self, follower):
        last = self.log[-1]
        message = AppendEntries(self.me, self.term, last.index, last.term, (), self.commit)
        self.messages.append((follower, message))


@wrong_answer(hint="never_commits")
class RaftNeverCommits(_Base):
    def advance_commit(self):
        self.counted = True


@wrong_answer(hint="follower_never_commits")
class RaftFollowerNeverCommits(_Base):
    def on_append(self, message, now):
        commit = self.commit
        super().on_append(message, now)
        self.commit = commit


@wrong_answer(hint="repeats_ready_output")
class RaftReturnsItsMessagesAgain(_Base):
    def ready(self):
        messages = self.messages
        output = super().ready()
        self.messages = messages
        return output


@wrong_answer(hint="missing_vote_request")
class RaftAsksOnlyFirstPeer(_Base):
    def campaign(self, now):
        super().campaign(now)
        self.messages = self.messages[:1]


@wrong_answer(hint="term_not_incremented")
class RaftStaysInItsTerm(_Base):
    def campaign(self, now):
        self.term -= 1
        super().campaign(now)


@wrong_answer(hint="missing_self_vote")
class RaftOmitsSelfVote(_Base):
    def campaign(self, now):
        super().campaign(now)
        self.voted_for = ""


@wrong_answer(hint="wrong_last_entry")
class RaftSwapsLastTermAndIndex(_Base):
    def campaign(self, now):
        super().campaign(now)
        last = self.log[-1]
        request = RequestVote(self.me, self.term, last.term, last.index)
        self.messages = [(other, request) for other in self.others]


@wrong_answer(hint="wrong_last_entry")
class RaftWrongLastTerm(_Base):
    def campaign(self, now):
        term = self.term
        super().campaign(now)
        request = RequestVote(self.me, self.term, len(self.log), term)
        self.messages = [(other, request) for other in self.others]


@wrong_answer(hint="leads_without_majority")
class RaftWinsWithHalfTheVotes(_Base):
    def has_won(self):
        return 2 * len(self.votes) >= len(self.others) + 1


@wrong_answer(hint="waits_for_all_votes")
class RaftNeedsEveryVote(_Base):
    def has_won(self):
        return len(self.votes) >= min(4, len(self.others) + 1) - (len(self.others) == 2)


@wrong_answer(hint="never_counts_votes")
class RaftAssumesThreeServers(_Base):
    def has_won(self):
        return len(self.votes) == len(self.others) == 2


@wrong_answer(hint="ignores_newer_term")
class RaftIgnoresNewerTerm(_Base):
    def on_request_vote(self, request, now):
        self.term -= self.term == request.term and self.term > 4
        super().on_request_vote(request, now)


@wrong_answer(hint="counts_duplicate_vote")
class RaftCountsDuplicateVotes(_Base):
    def record_vote(self, reply):
        self.votes.add(len(self.votes))


@wrong_answer(hint="counts_denied_vote")
class RaftCountsDeniedVotes(_Base):
    def should_count(self, reply):
        return reply.term == self.term and not self.leader


@wrong_answer(hint="counts_old_vote")
class RaftCountsOldVotes(_Base):
    def should_count(self, reply):
        return reply.is_granted and not self.leader


@wrong_answer(hint="counts_old_vote")
class RaftNeverClearsItsVotes(_Base):
    def become_follower(self, term):
        self.term, self.voted_for, self.leader = term, "", ""

    def campaign(self, now):
        votes = self.votes
        super().campaign(now)
        self.votes = votes | {self.me}


@wrong_answer(hint="rejects_equal_log")
class RaftRejectsEqualLog(_Base):
    def is_up_to_date(self, request):
        own_last = self.log[-1].term, len(self.log)
        return (request.last_term, request.last_index) > own_last or len(self.log) == 1


@wrong_answer(hint="votes_twice")
class RaftIgnoresVotedFor(_Base):
    def is_vote_available(self, request):
        return True


@wrong_answer(hint="denies_repeated_request")
class RaftDoesNotRepeatItsVote(_Base):
    def is_vote_available(self, request):
        return self.voted_for == ""


@wrong_answer(hint="vote_not_persisted")
class RaftPersistsOnlySelfVote(_Base):
    def ready(self):
        output = super().ready()
        if output.hard_state is None or self.voted_for == self.me:
            return output
        return output._replace(hard_state=HardState(self.term, ""))


@wrong_answer(hint="keeps_vote_across_terms")
class RaftNeverClearsVotedFor(_Base):
    def become_follower(self, term):
        voted_for = self.voted_for
        super().become_follower(term)
        self.voted_for = voted_for


@wrong_answer(hint="records_denied_vote")
class RaftRecordsDeniedVote(RecordsDeniedVote, _Base):
    pass


@wrong_answer(hint="votes_in_old_term")
class RaftVotesInAnyTerm(VotesInOldTerm, _Base):
    pass


@wrong_answer(hint="ignores_candidate_log")
class RaftNeverComparesLogs(_Base):
    def is_up_to_date(self, request):
        return True


@wrong_answer(hint="prefers_longer_log")
class RaftPrefersLongerLog(_Base):
    def is_up_to_date(self, request):
        return request.last_index >= len(self.log)


@wrong_answer(hint="ignores_log_length")
class RaftIgnoresLogLength(_Base):
    def is_up_to_date(self, request):
        return request.last_term >= self.log[-1].term


@wrong_answer(hint="missing_vote_reply")
class RaftOmitsVoteReply(_Base):
    def on_request_vote(self, request, now):
        if len(self.log) == 1:
            super().on_request_vote(request, now)


@wrong_answer(hint="violates_interface")
class RaftSendsToItself(_Base):
    def on_vote_reply(self, reply, now):
        super().on_vote_reply(reply, now)
        self.messages.append((self.me, reply))


@wrong_answer(hint="commits_on_minority")
class RaftCommitsOnAppend(_Base):
    def propose(self, command):
        index = super().propose(command)
        self.commit = index
        return index


@wrong_answer(hint="commits_on_minority")
class RaftCommitsOnHalfTheReplicas(_Base):
    def advance_commit(self):
        index = sorted([len(self.log), *self.match.values()])[(len(self.others) + 1) // 2]
        if index > self.commit and self.log[index - 1].term == self.term:
            self.commit = index


@wrong_answer(hint="announces_wrong_commit")
class RaftAnnouncesWholeLogAsCommitted(_Base):
    def send_entries(self, follower):
        commit, self.commit = self.commit, len(self.log)
        super().send_entries(follower)
        self.commit = commit


@wrong_answer(hint="waits_for_all_replicas")
class RaftWaitsForAll(_Base):
    def advance_commit(self):
        index = min(self.match.values())
        if index > self.commit and self.log[index - 1].term == self.term:
            self.commit = index


@wrong_answer(hint="counts_unacked_entries")
class RaftCountsUnackedEntries(_Base):
    def on_append_reply(self, reply):
        if reply.is_success:
            reply = AppendReply(reply.sender, reply.term, is_success=True, index=len(self.log))
        super().on_append_reply(reply)


@wrong_answer(hint="counts_old_term_reply")
class RaftCountsRepliesFromAnyTerm(_Base):
    def on_append_reply(self, reply):
        if self.leader == self.me:
            relabeled = AppendReply(reply.sender, self.term, reply.is_success, reply.index)
            super().on_append_reply(relabeled)


@wrong_answer(hint="commits_log_on_restart")
class RaftCommitsLogAtStartup(_Base):
    def __init__(self, start):
        super().__init__(start)
        self.commit = len(self.log)


@wrong_answer(hint="commits_old_term_entry")
class RaftCommitsOldTermEntries(_Base):
    def advance_commit(self):
        matches = sorted([len(self.log), *self.match.values()], reverse=True)
        self.commit = max(self.commit, matches[len(matches) // 2])


@wrong_answer(hint="accepts_log_gap")
class RaftAcceptsLogGap(_Base):
    def on_append(self, message, now):
        if message.previous_index > len(self.log):
            self.log += message.entries
        super().on_append(message, now)


@wrong_answer(hint="heartbeat_skips_log_check")
class RaftHeartbeatSkipsLogCheck(_Base):
    def on_append(self, message, now):
        if message.entries or message.previous_index > len(self.log):
            super().on_append(message, now)
        else:
            self.leader = message.sender
            self.reset_timer(now)
            self.commit = max(self.commit, min(message.commit, message.previous_index))
            self.send_reply(message, is_success=True, index=message.previous_index)


@wrong_answer(hint="truncates_on_old_message")
class RaftAlwaysTruncates(_Base):
    def append_entries(self, entries):
        if entries:
            del self.log[entries[0].index - 1 :]
        super().append_entries(entries)


@wrong_answer(hint="commit_index_decreases")
class RaftLowersFollowerCommit(_Base):
    def send_reply(self, message, *, is_success, index):
        super().send_reply(message, is_success=is_success, index=index)
        if is_success:
            self.commit = min(message.commit, index)


@wrong_answer(hint="follows_old_leader")
class RaftFollowsOldLeader(_Base):
    def on_append(self, message, now):
        term, self.term = self.term, min(self.term, message.term)
        super().on_append(message, now)
        self.term = term


@wrong_answer(hint="commits_unverified_entries")
class RaftCommitsUnverifiedEntries(_Base):
    def on_append(self, message, now):
        super().on_append(message, now)
        self.commit = max(self.commit, min(message.commit, len(self.log)))


@wrong_answer(hint="candidate_ignores_leader")
class RaftCandidateIgnoresLeader(_Base):
    def on_append(self, message, now):
        if self.voted_for != self.me or self.leader:
            super().on_append(message, now)


@wrong_answer(hint="never_steps_down")
class RaftNeverStepsDown(_Base):
    def become_follower(self, term):
        if self.leader != self.me:
            super().become_follower(term)

    def on_append(self, message, now):
        if self.leader != self.me:
            super().on_append(message, now)


@wrong_answer(hint="keeps_conflicting_entries")
class RaftKeepsConflictingEntries(_Base):
    def append_entries(self, entries):
        self.log += [entry for entry in entries if entry.index > len(self.log)]


@wrong_answer(hint="fails_to_backtrack")
class RaftNeverBacktracks(_Base):
    def on_append_reply(self, reply):
        if reply.is_success:
            super().on_append_reply(reply)


@wrong_answer(hint="identical_timeouts")
class RaftFixedTimeout(_Base):
    def reset_timer(self, now):
        self.timer = now + 400_000_000


@wrong_answer(hint="timeout_too_short")
class RaftShortTimeout(_Base):
    def reset_timer(self, now):
        self.timer = now + self.rng.randint(20, 60) * 1_000_000


@wrong_answer(hint="timeout_too_long")
class RaftLongTimeout(_Base):
    def reset_timer(self, now):
        self.timer = now + self.rng.randint(20, 40) * 1_000_000_000


@wrong_answer(hint="timer_not_reset")
class RaftKeepsTimerOnCampaign(_Base):
    def campaign(self, now):
        timer = self.timer
        super().campaign(now)
        self.timer = timer


@wrong_answer(hint="elects_two_leaders")
class RaftVotesTwiceWithInitialLog(_Base):
    def is_vote_available(self, request):
        return super().is_vote_available(request) or len(self.log) == 1


@wrong_answer(hint="unseeded_randomness")
class RaftUnseededRandom(_Base):
    def reset_timer(self, now):
        import random

        self.timer = now + random.randint(300, 600) * 1_000_000


@wrong_answer(hint="timer_not_reset_on_vote")
class RaftKeepsTimerOnVote(_Base):
    def on_request_vote(self, request, now):
        timer = self.timer
        super().on_request_vote(request, now)
        self.timer = timer


@wrong_answer(hint="timer_not_reset_on_mismatch")
class RaftKeepsTimerOnMismatch(_Base):
    def on_append(self, message, now):
        timer = self.timer
        super().on_append(message, now)
        if message.previous_index > len(self.log):
            self.timer = timer


@wrong_answer(hint="keeps_old_match_index")
class RaftKeepsOldMatchIndex(_Base):
    def on_vote_reply(self, reply, now):
        match = self.match
        super().on_vote_reply(reply, now)
        self.match = match or self.match


@wrong_answer(hint="acks_unverified_entries")
class RaftAcksWholeLog(_Base):
    def send_reply(self, message, *, is_success, index):
        super().send_reply(
            message, is_success=is_success, index=len(self.log) if is_success else index
        )


@wrong_answer(hint="never_steps_down")
class RaftIgnoresTermInReplies(_Base):
    def step(self, message, now):
        if message.term <= self.term or isinstance(message, RequestVote | AppendEntries):
            super().step(message, now)


@wrong_answer(hint="votes_twice")
class RaftVotesAgainAfterFollowing(_Base):
    def on_append(self, message, now):
        super().on_append(message, now)
        if message.term == self.term:
            self.voted_for = ""


@wrong_answer(hint="timer_reset_on_denial")
class RaftResetsTimerOnDenial(_Base):
    def on_request_vote(self, request, now):
        self.reset_timer(now)
        super().on_request_vote(request, now)


@wrong_answer(hint="fails_random_walk")
class RaftCandidateVotesForRival(_Base):
    def on_request_vote(self, request, now):
        if self.voted_for == self.me and not self.leader:
            self.voted_for = ""
        super().on_request_vote(request, now)


@wrong_answer(hint="candidate_keeps_leader")
class RaftCandidateKeepsLeader(CandidateKeepsLeader, _Base):
    pass


@wrong_answer(hint="timer_reset_on_denial")
class RaftResetsTimerOnHigherTerm(_Base):
    def step(self, message, now):
        if message.term > self.term:
            self.reset_timer(now)
        super().step(message, now)


@wrong_answer(hint="timer_reset_by_old_leader")
class RaftResetsTimerForOldLeader(_Base):
    def on_append(self, message, now):
        self.reset_timer(now)
        super().on_append(message, now)


@wrong_answer(hint="commits_log_on_election")
class RaftCommitsLogOnElection(_Base):
    def on_vote_reply(self, reply, now):
        leader = self.leader
        super().on_vote_reply(reply, now)
        if self.leader != leader:
            self.commit = len(self.log)


@wrong_answer(hint="truncates_on_old_message")
class RaftTruncatesOnHeartbeat(_Base):
    def send_reply(self, message, *, is_success, index):
        if is_success and not message.entries:
            del self.log[message.previous_index :]
        super().send_reply(message, is_success=is_success, index=index)


@wrong_answer(hint="compares_only_first_entry")
class RaftComparesOnlyFirstEntry(_Base):
    def append_entries(self, entries):
        super().append_entries(entries[:1])
        self.log += [entry for entry in entries if entry.index > len(self.log)]


@wrong_answer(hint="commits_before_log_check")
class RaftCommitsBeforeLogCheck(_Base):
    def on_append(self, message, now):
        if message.term == self.term:
            last = min(message.previous_index, len(self.log))
            self.commit = max(self.commit, min(message.commit, last))
        super().on_append(message, now)


@wrong_answer(hint="counts_rejection_as_ack")
class RaftCountsRejectionAsAck(RaftPipelined):
    def on_append_reply(self, reply):
        if not reply.is_success:
            self.match[reply.sender] = reply.index
        super().on_append_reply(reply)


@wrong_answer(hint="counts_rejection_as_ack")
class RaftMatchFromAnyReply(_Base):
    def on_append_reply(self, reply):
        super().on_append_reply(reply)
        if not reply.is_success and reply.term == self.term:
            self.match[reply.sender] = self.previous_index[reply.sender] = reply.index


@wrong_answer(hint="backtracks_too_far")
class RaftDecrementsWithoutBound(_Base):
    def on_append_reply(self, reply):
        if reply.is_success:
            super().on_append_reply(reply)
        elif reply.term == self.term and self.leader == self.me:
            self.previous_index[reply.sender] -= 1


@wrong_answer(hint="backtracks_too_far")
class RaftBacktracksWithoutBound(_Base):
    def on_append_reply(self, reply):
        super().on_append_reply(reply)
        if not reply.is_success and reply.term == self.term:
            self.previous_index[reply.sender] = reply.index
