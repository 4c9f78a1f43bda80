"""The base class for build 4: Raft log replication, with elections left to the learner."""

from kvcore.limits import Nanos
from kvcore.raft.custom import (
    AppendEntries,
    AppendReply,
    NotLeader,
    RequestVote,
    Start,
    VoteReply,
    new_entry,
)
from kvcore.raft.messages import Message
from kvcourse.exercises.build3_replication.parts import HEARTBEAT, RaftMemberBase

_MAX_BATCH_ENTRIES = 100


class Replica(RaftMemberBase):
    """A Raft member that replicates its log and truncates conflicting uncommitted entries.

    Subclasses implement `election_timeout`, `become_follower`, `on_timeout`, `on_request_vote` and
    `on_vote_reply`.
    """

    def __init__(self, start: Start) -> None:
        super().__init__(start)
        self.match: dict[str, int] = {}  # the last index that each follower has acknowledged
        self.next: dict[str, int] = {}  # the next index to send to each follower
        self.votes: set[str] = set()  # for subclasses to count votes
        self.timer = start.now
        self.reset_timer(start.now)

    # Helpers for subclasses.

    def reset_timer(self, now: Nanos) -> None:
        """Restart the election timer. `on_timeout` is called when it expires."""
        # The fallback applies while `election_timeout` is still a stub.
        self.timer = now + (self.election_timeout() or 8 * HEARTBEAT)

    def become_leader(self, now: Nanos) -> None:
        """Become the leader of the current term."""
        self.leader = self.me
        self.match = dict.fromkeys(self.others, 0)
        self.next = dict.fromkeys(self.others, len(self.log) + 1)
        self.timer = now  # the first heartbeat is due

    # Event handlers.

    def step(self, message: Message, now: Nanos) -> None:
        """Adopt the message's term if it is higher, then dispatch the message."""
        if message.term > self.term:
            self.become_follower(message.term)
        match message:
            case RequestVote():
                self.on_request_vote(message, now)
            case VoteReply():
                self.on_vote_reply(message, now)
            case AppendEntries():
                self._on_append(message, now)
            case AppendReply() if message.term == self.term and self.leader == self.me:
                self._on_append_reply(message)

    def on_timer(self, now: Nanos) -> None:
        """Send heartbeats if this server is the leader; otherwise call `on_timeout`."""
        if self.leader == self.me:
            self.timer = now + HEARTBEAT
            for follower in self.others:
                self._send_entries(follower)
        else:
            self.on_timeout(now)

    def deadline(self) -> Nanos:
        """Return the time at which `on_timer` is next due, in nanoseconds."""
        return self.timer

    def propose(self, command: bytes) -> int:
        """Append and replicate a client's command, and return its index."""
        if self.leader != self.me:
            raise NotLeader(self.leader)
        self.log.append(new_entry(len(self.log) + 1, self.term, command))
        for follower in self.others:
            self._send_entries(follower)
        return len(self.log)

    # Log replication.

    def _send_entries(self, follower: str) -> None:
        if not self.next:
            raise RuntimeError("call self.become_leader(now) instead of setting self.leader")
        previous = self.next[follower] - 1
        entries = tuple(self.log[previous : previous + _MAX_BATCH_ENTRIES])
        term = self.log[previous - 1].term
        self.send(follower, AppendEntries(self.me, self.term, previous, term, entries, self.commit))

    def _on_append(self, message: AppendEntries, now: Nanos) -> None:
        if message.term < self.term:
            self.send(message.sender, AppendReply(self.me, self.term, is_success=False, index=0))
            return
        self.leader = message.sender
        self.reset_timer(now)
        previous = message.previous_index
        if previous > len(self.log) or self.log[previous - 1].term != message.previous_term:
            retry_index = min(previous - 1, len(self.log))
            self.send(
                message.sender, AppendReply(self.me, self.term, is_success=False, index=retry_index)
            )
            return
        for entry in message.entries:
            existing = self.log[entry.index - 1 : entry.index]
            if existing and existing[0].term != entry.term:  # a conflict, so never committed
                del self.log[entry.index - 1 :]
            if entry.index > len(self.log):
                self.log.append(entry)
        last = previous + len(message.entries)
        self.commit = max(self.commit, min(message.commit, last))
        self.send(message.sender, AppendReply(self.me, self.term, is_success=True, index=last))

    def _on_append_reply(self, reply: AppendReply) -> None:
        self.next[reply.sender] = max(reply.index, self.match[reply.sender], 1) + 1
        if not reply.is_success:
            return
        self.match[reply.sender] = max(self.match[reply.sender], reply.index)
        matches = sorted([len(self.log), *self.match.values()], reverse=True)
        index = matches[len(matches) // 2]
        if index > self.commit and self.log[index - 1].term == self.term:
            self.commit = index

    # Implemented by the learner.

    def election_timeout(self) -> Nanos:
        """Return how long to wait for a leader, in nanoseconds."""
        raise NotImplementedError

    def become_follower(self, term: int) -> None:
        """Adopt a higher term as a follower."""
        raise NotImplementedError

    def on_timeout(self, now: Nanos) -> None:
        """Start a campaign after the election timer expires."""
        raise NotImplementedError

    def on_request_vote(self, request: RequestVote, now: Nanos) -> None:
        """Grant or deny a candidate's vote request."""
        raise NotImplementedError

    def on_vote_reply(self, reply: VoteReply, now: Nanos) -> None:
        """Count a vote, and become leader if the election is won."""
        raise NotImplementedError
