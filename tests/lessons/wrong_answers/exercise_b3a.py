"""Wrong answers to exercise b3a."""

from kvcore.raft.custom import AppendEntries, AppendReply
from kvcourse.exercises.build3_replication.a_append_entries import ReplicationComparesEachIndex
from tests.support.wrong_answers import wrong_answer


class _Base(ReplicationComparesEachIndex):
    """The correct behavior, which each wrong answer partly overrides."""

    def send_append(self, follower, previous, entries):
        term = self.log[min(previous, len(self.log)) - 1].term
        self.send(follower, AppendEntries(self.me, self.term, previous, term, entries, self.commit))


@wrong_answer(hint="sends_no_entries")
class ReplicationSendsOnlyHeartbeats(_Base):
    def send_entries(self, follower):
        self.send_append(follower, len(self.log), ())


@wrong_answer(hint="wrong_previous_index")
class ReplicationOffByOne(_Base):
    def send_entries(self, follower):
        start = self.next[follower]
        self.send_append(follower, start, tuple(self.log[start - 1 :]))


@wrong_answer(hint="skips_entries")
class ReplicationSendsOnlyLastEntry(_Base):
    def send_entries(self, follower):
        self.send_append(follower, len(self.log) - 1, tuple(self.log[-1:]))


@wrong_answer(hint="swaps_message_fields")
class ReplicationSendsIndexAsTerm(_Base):
    def send_entries(self, follower):
        previous = self.next[follower] - 1
        entries = tuple(self.log[previous:])
        self.send(
            follower, AppendEntries(self.me, self.term, previous, previous, entries, self.commit)
        )


@wrong_answer(hint="ignores_append_reply")
class ReplicationIgnoresReplies(_Base):
    def on_append_reply(self, reply):
        self.last_reply = reply


@wrong_answer(hint="violates_interface")
class ReplicationSendsToItself(_Base):
    def send_entries(self, follower):
        self.send_append(self.me, self.next[follower] - 1, ())


@wrong_answer(hint="appends_duplicates")
class ReplicationAppendsEverything(_Base):
    def on_append(self, message):
        self.log += message.entries
        last = message.previous_index + len(message.entries)
        self.send(message.sender, AppendReply(self.me, self.term, is_success=True, index=last))


@wrong_answer(hint="appends_duplicates")
class ReplicationAcksItsDuplicates(_Base):
    def on_append(self, message):
        self.log += message.entries
        reply = AppendReply(self.me, self.term, is_success=True, index=len(self.log))
        self.send(message.sender, reply)


@wrong_answer(hint="sends_no_reply")
class ReplicationNeverReplies(_Base):
    def on_append(self, message):
        self.log += [entry for entry in message.entries if entry.index > len(self.log)]


@wrong_answer(hint="wrong_reply_index")
class ReplicationRepliesWithCount(_Base):
    def on_append(self, message):
        self.log += [entry for entry in message.entries if entry.index > len(self.log)]
        count = len(message.entries)
        self.send(message.sender, AppendReply(self.me, self.term, is_success=True, index=count))


@wrong_answer(hint="sends_no_heartbeat")
class ReplicationSendsNoHeartbeats(_Base):
    def send_entries(self, follower):
        if self.next[follower] <= len(self.log):
            super().send_entries(follower)
