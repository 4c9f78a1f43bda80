"""Raft in 200 lines: leader election, log replication and commit.

    kvcore cluster up --flag=--consensus=course/kvcourse/small_raft.py:SmallRaft

The servers then use this class for every bucket with three replicas, and the official clients work
unchanged. `kvcore/raft/custom.py` documents the interface and how an `Output` is processed.
The numbers below are sections of the Raft paper.
"""

from kvcore.raft.custom import (
    AppendEntries,
    AppendReply,
    HardState,
    NotLeader,
    Output,
    RequestVote,
    Start,
    VoteReply,
    new_entry,
)

MILLISECOND = 1_000_000  # times are in nanoseconds
HEARTBEAT = 50 * MILLISECOND
MIN_TIMEOUT, MAX_TIMEOUT = 300 * MILLISECOND, 600 * MILLISECOND  # election timeout range
MAX_ENTRIES = 500  # in one message


class SmallRaft:
    """The local member of a bucket's Raft group."""

    def __init__(self, start: Start):
        self.me = start.server
        self.others = start.others
        self.rng = start.rng
        self.term = start.hard_state.term
        self.voted_for = start.hard_state.voted_for
        self.log = list(start.log)  # the entry with index i is log[i - 1]
        self.commit = start.applied
        self.leader = ""
        self.votes = set()
        self.next = {}  # leader only: the next index to send to each follower
        self.match = {}  # leader only: the highest index replicated on each follower
        self.messages = []
        self.written = len(self.log)
        self.written_vote = (self.term, self.voted_for)
        self.restart_timer(start.now)

    # -- interface -------------------------------------------------------------------------

    def step(self, message, now):
        """Handle a message from a peer."""
        if message.term > self.term:  # 5.1
            self.follow(message.term)
        match message:
            case RequestVote():
                self.on_request_vote(message, now)
            case VoteReply() if message.term == self.term and message.is_granted:
                self.votes.add(message.sender)
                self.count_votes(now)
            case AppendEntries():
                self.on_append(message, now)
            case AppendReply() if message.term == self.term and self.leader == self.me:
                self.on_append_reply(message)

    def on_timer(self, now):
        """Send heartbeats as the leader, or else start an election."""
        if self.leader == self.me:
            self.timer = now + HEARTBEAT
            for follower in self.others:
                self.send_entries(follower)
        else:  # election timeout: become a candidate (5.2)
            self.restart_timer(now)
            self.follow(self.term + 1)
            self.voted_for = self.me
            self.votes = {self.me}
            for other in self.others:
                last_index, last_term = len(self.log), self.log[-1].term
                self.send(other, RequestVote(self.me, self.term, last_index, last_term))

    def deadline(self):
        """Return the time at which `on_timer` must be called."""
        return self.timer

    def propose(self, command):
        """Append a client's command. `ready` sends it."""
        if self.leader != self.me:
            raise NotLeader(self.leader)
        self.log.append(new_entry(len(self.log) + 1, self.term, command))
        return len(self.log)

    def ready(self):
        """Return the state to persist and the messages to send since the last call."""
        if self.leader == self.me:
            for follower in self.others:
                if self.next[follower] <= len(self.log):
                    self.send_entries(follower)
        vote = (self.term, self.voted_for)
        output = Output(
            hard_state=HardState(*vote) if vote != self.written_vote else None,
            entries=tuple(self.log[self.written :]),
            messages=tuple(self.messages),
            commit=self.commit,
        )
        self.written_vote, self.written, self.messages = vote, len(self.log), []
        return output

    # -- elections (5.2, 5.4.1) ------------------------------------------------------------

    def follow(self, term):
        """Become a follower in a later term, and clear the vote."""
        self.term, self.voted_for, self.leader = term, "", ""
        self.votes = set()

    def restart_timer(self, now):
        """Reset the election timer. A random timeout makes split votes rare."""
        self.timer = now + self.rng.randint(MIN_TIMEOUT, MAX_TIMEOUT)

    def on_request_vote(self, request, now):
        """Grant one vote per term, to a candidate whose log is at least as up to date."""
        candidate_log = (request.last_term, request.last_index)
        is_granted = (
            request.term == self.term
            and self.voted_for in ("", request.sender)
            and candidate_log >= (self.log[-1].term, len(self.log))
        )
        if is_granted:
            self.voted_for = request.sender
            self.restart_timer(now)
        self.send(request.sender, VoteReply(self.me, self.term, is_granted))

    def count_votes(self, now):
        """Become the leader if a majority has voted for this server."""
        if self.leader == "" and self.is_majority(len(self.votes)):
            self.leader = self.me
            self.next = dict.fromkeys(self.others, len(self.log) + 1)
            self.match = dict.fromkeys(self.others, 0)
            self.timer = now  # the first heartbeat is due

    def is_majority(self, count):
        """Return whether `count` servers are a majority of the group."""
        return count > (len(self.others) + 1) // 2

    # -- the log (5.3) ---------------------------------------------------------------------

    def send_entries(self, follower):
        """Send a follower its next entries, or a heartbeat if there are none."""
        previous = self.next[follower] - 1
        entries = tuple(self.log[previous : previous + MAX_ENTRIES])
        self.next[follower] += len(entries)
        previous_term = self.log[previous - 1].term
        message = AppendEntries(self.me, self.term, previous, previous_term, entries, self.commit)
        self.send(follower, message)

    def on_append(self, message, now):
        """Append the leader's entries if the preceding entry matches."""
        if message.term < self.term:
            self.send(message.sender, AppendReply(self.me, self.term, is_success=False, index=0))
            return
        self.leader = message.sender
        self.restart_timer(now)
        previous = message.previous_index
        if previous > len(self.log) or self.log[previous - 1].term != message.previous_term:
            agreed = min(previous - 1, len(self.log))  # the highest index that can match
            self.send(
                message.sender, AppendReply(self.me, self.term, is_success=False, index=agreed)
            )
            return
        for entry in message.entries:
            existing = self.log[entry.index - 1 : entry.index]
            if existing and existing[0].term != entry.term:  # it was never committed
                del self.log[entry.index - 1 :]
                self.written = min(self.written, len(self.log))
            if entry.index > len(self.log):
                self.log.append(entry)
        last = previous + len(message.entries)
        self.commit = max(self.commit, min(message.commit, last))
        self.send(message.sender, AppendReply(self.me, self.term, is_success=True, index=last))

    def on_append_reply(self, reply):
        """Record the follower's progress, or move its next index back after a rejection."""
        follower = reply.sender
        if reply.is_success:
            self.match[follower] = max(self.match[follower], reply.index)
            self.next[follower] = max(self.next[follower], reply.index + 1)
            self.advance_commit()
        else:
            self.next[follower] = max(self.match[follower], reply.index, 1) + 1

    def advance_commit(self):
        """Commit the highest entry stored on a majority, if it is from this term (5.4.2)."""
        indexes = sorted([len(self.log), *self.match.values()], reverse=True)
        index = indexes[len(indexes) // 2]
        if index > self.commit and self.log[index - 1].term == self.term:
            self.commit = index

    def send(self, to, message):
        """Queue a message. It is sent after the state in the same `Output` is durable."""
        self.messages.append((to, message))
