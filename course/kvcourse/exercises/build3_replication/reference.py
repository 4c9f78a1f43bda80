"""The reference implementation that the checks of build 3 run alongside the learner's class."""

from kvcore.raft.custom import AppendEntries, AppendReply
from kvcourse.exercises.build3_replication.parts import FixedLeader


class Reference(FixedLeader):
    """Log replication that resends entries until they are acknowledged."""

    def send_entries(self, follower: str) -> None:
        """Send up to 100 entries, starting at the follower's next index."""
        previous = self.next[follower] - 1
        entries = tuple(self.log[previous : previous + 100])
        previous_term = self.log[previous - 1].term
        self.send(
            follower,
            AppendEntries(self.me, self.term, previous, previous_term, entries, self.commit),
        )

    def on_append(self, message: AppendEntries) -> None:
        """Append new entries unless they would leave a gap, and reply."""
        is_success = message.previous_index <= len(self.log)
        last = len(self.log)
        if is_success:
            last = message.previous_index + len(message.entries)
            self.log += [entry for entry in message.entries if entry.index > len(self.log)]
            self.commit = max(self.commit, min(message.commit, last))
        self.send(message.sender, AppendReply(self.me, self.term, is_success, last))

    def on_append_reply(self, reply: AppendReply) -> None:
        """Record the follower's progress and commit what a majority has."""
        self.next[reply.sender] = reply.index + 1
        if reply.is_success:
            self.match[reply.sender] = max(self.match[reply.sender], reply.index)
            matches = sorted([len(self.log), *self.match.values()], reverse=True)
            self.commit = max(self.commit, matches[len(matches) // 2])
