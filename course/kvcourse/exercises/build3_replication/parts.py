"""Base classes that learners extend in builds 3 to 5.

`RaftMemberBase` holds the state in Figure 2 of the Raft paper and reports changes to kvcore.
`FixedLeader` adds a permanent leader, and leaves log replication to the learner.
"""

from kvcore.limits import MILLISECOND_NS, Nanos
from kvcore.raft.custom import (
    AppendEntries,
    AppendReply,
    Entry,
    HardState,
    NotLeader,
    Output,
    RequestVote,
    Start,
    VoteReply,
    new_entry,
)
from kvcore.raft.messages import Message

HEARTBEAT = 50 * MILLISECOND_NS


class RaftMemberBase:
    """The state and outgoing messages of one member of a bucket's Raft group."""

    def __init__(self, start: Start) -> None:
        self.me = start.server
        self.others = start.others  # the names of the other servers
        self.rng = start.rng
        self.term = start.hard_state.term
        self.voted_for = start.hard_state.voted_for
        self.log: list[Entry] = list(start.log)  # the entry with index i is log[i - 1]
        self.commit = start.applied
        self.leader = ""
        self._messages: list[tuple[str, Message]] = []
        self._written = list(start.log)
        self._written_vote = self.term, self.voted_for

    def send(self, to: str, message: Message) -> None:
        """Queue a message, to be sent once the current state is on disk."""
        self._messages.append((to, message))

    def ready(self) -> Output:
        """Return the state changes and messages since the last call. Called after every event."""
        common_length = min(len(self._written), len(self.log))
        while common_length and self._written[common_length - 1] != self.log[common_length - 1]:
            common_length -= 1
        vote = self.term, self.voted_for
        hard_state = HardState(*vote) if vote != self._written_vote else None
        output = Output(
            hard_state, tuple(self.log[common_length:]), tuple(self._messages), self.commit
        )
        self._written[common_length:] = self.log[common_length:]
        self._written_vote, self._messages = vote, []
        return output


class FixedLeader(RaftMemberBase):
    """A member of a group whose leader is always the first server by name.

    For each follower, the leader tracks `match` (the last acknowledged index) and `next` (the next
    index to send). Subclasses implement `send_entries`, `on_append` and `on_append_reply`.
    """

    def __init__(self, start: Start) -> None:
        super().__init__(start)
        self.leader = min(self.me, *self.others)
        self.match = dict.fromkeys(self.others, 0)
        self.next = dict.fromkeys(self.others, len(self.log) + 1)
        self._timer = start.now

    def propose(self, command: bytes) -> int:
        """Append and replicate a client's command, and return its index."""
        if self.leader != self.me:
            raise NotLeader(self.leader)
        self.log.append(new_entry(len(self.log) + 1, self.term, command))
        self._send_to_all()
        return len(self.log)

    def on_timer(self, now: Nanos) -> None:
        """On the leader, send each follower its missing entries or a heartbeat every 50 ms."""
        self._timer = now + HEARTBEAT
        if self.leader == self.me:
            self._send_to_all()

    def deadline(self) -> Nanos:
        """Return the time at which `on_timer` is next due, in nanoseconds."""
        return self._timer

    def step(self, message: Message, _now: Nanos) -> None:
        """Dispatch an incoming message to its handler."""
        match message:
            case AppendEntries():
                self.on_append(message)
            case AppendReply():
                self.on_append_reply(message)
            case RequestVote() | VoteReply():
                pass  # a fixed leader needs no elections

    def _send_to_all(self) -> None:
        for follower in self.others:
            self.send_entries(follower)

    def send_entries(self, follower: str) -> None:
        """Send the follower an AppendEntries with the entries that it needs next."""
        raise NotImplementedError

    def on_append(self, message: AppendEntries) -> None:
        """Append the leader's entries and reply."""
        raise NotImplementedError

    def on_append_reply(self, reply: AppendReply) -> None:
        """Record a follower's progress and advance the commit index."""
        raise NotImplementedError
