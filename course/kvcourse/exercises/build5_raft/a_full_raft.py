"""Exercise b5a: a complete Raft implementation, tested with one schedule per common bug."""

from collections.abc import Callable, Iterable
from typing import Any

from kvcore.lab.authoring import Rejected, Verdict, exercise, passed, solution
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
from kvcourse.exercises.build3_replication.parts import RaftMemberBase
from kvcourse.exercises.build3_replication.run_schedule import (
    run_schedules,
)
from kvcourse.exercises.build4_elections.replica import Replica
from kvcourse.exercises.build5_raft.mistakes import HINTS, MILESTONES, SCHEDULES

WALKS_PER_SEED = 30


@exercise(
    "b5a",
    names=("MyRaft",),
    seeds=4,
    hints=(
        "You have written each part before. What did the base classes do between calls to your methods?",
        "Work on the first milestone that fails. Each method updates the term, vote, log or commit index, and sends messages. A message from an earlier term must change none of them.",
        "Inherit RaftMemberBase, and paste your methods from Builds 3 and 4. step: call become_follower for a higher term, then the handler. on_timer: a leader sends to each follower and sets self.timer 50 ms ahead; others call on_timeout. become_leader: set leader, next and match, and self.timer = now.",
    ),
    wrong=HINTS,
    compare="One resends everything after the last reply, so a lost message needs no special handling. The other pipelines entries without waiting for replies, which is faster on high-latency links. It also has its own ready().",
)
def check(my_raft: Callable[..., Any], seeds: Iterable[int]) -> Verdict:
    """Run the learner's Raft through every scripted schedule, and then through random walks."""
    if isinstance(my_raft, type) and issubclass(my_raft, Replica):
        observed = f"{my_raft.__name__} inherits Replica, so the course's code replicates its log"
        required = "your own replication, with RaftMemberBase or no base class"
        raise Rejected(observed, required, hint="inherits_replica")
    run_schedules(SCHEDULES, my_raft, seeds, HINTS, walks=WALKS_PER_SEED, milestones=MILESTONES)
    parts = f"{len(SCHEDULES)} schedules, and a set of {WALKS_PER_SEED} random walks"
    return passed(f"all {len(SCHEDULES) + 1} parts with each seed: {parts}")


# Solutions, which `reveal` prints.


@solution
class RaftResendsUnacked(RaftMemberBase):
    """Resend all unacknowledged entries with every message."""

    def __init__(self, start):
        super().__init__(start)
        self.votes = set()
        self.match = {}  # leader only: each follower's last acknowledged index
        self.previous_index = {}  # leader only: the index after which to send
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
            self.send(other, request)

    def on_request_vote(self, request, now):
        is_granted = (
            request.term == self.term
            and self.voted_for in ("", request.sender)
            and (request.last_term, request.last_index) >= (self.log[-1].term, len(self.log))
        )
        if is_granted:
            self.voted_for = request.sender
            self.reset_timer(now)
        self.send(request.sender, VoteReply(self.me, self.term, is_granted))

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
        self.send(follower, message)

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
        self.send(message.sender, reply)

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
