"""Wrong answers to exercise b3c."""

from kvcore.raft.custom import AppendReply
from kvcourse.exercises.build3_replication.c_unreliable_network import (
    ReplicationBacktracksOnRejection,
)
from tests.lessons.wrong_answers.exercise_b3b import AVERAGED_MEDIAN
from tests.support.wrong_answers import edit_solution, wrong_answer

ReplicationAveragesMiddleIndexes = edit_solution(
    "b3c", "breaks_earlier_step", "matches[len(matches) // 2]", AVERAGED_MEDIAN
)


class _Base(ReplicationBacktracksOnRejection):
    """The correct behavior, which each wrong answer partly overrides."""


@wrong_answer(hint="never_resends")
class ReplicationNeverResends(_Base):
    def send_entries(self, follower):
        super().send_entries(follower)
        self.next[follower] = len(self.log) + 1

    def on_append_reply(self, reply):
        next_index = self.next[reply.sender]
        super().on_append_reply(reply)
        self.next[reply.sender] = next_index


@wrong_answer(hint="accepts_log_gap")
class ReplicationAcceptsLogGap(_Base):
    def on_append(self, message):
        self.log += [entry for entry in message.entries if entry.index > len(self.log)]
        last = message.previous_index + len(message.entries)
        self.send(message.sender, AppendReply(self.me, self.term, is_success=True, index=last))


@wrong_answer(hint="accepts_log_gap")
class ReplicationRejectsSilently(_Base):
    def on_append(self, message):
        if message.previous_index <= len(self.log):
            super().on_append(message)


@wrong_answer(hint="wrong_reply_index")
class ReplicationBacktracksByOne(_Base):
    def on_append(self, message):
        if message.previous_index <= len(self.log):
            super().on_append(message)
        else:
            index = message.previous_index - 1
            self.send(
                message.sender, AppendReply(self.me, self.term, is_success=False, index=index)
            )


@wrong_answer(hint="truncates_on_old_message")
class ReplicationAlwaysTruncates(_Base):
    def on_append(self, message):
        if message.previous_index <= len(self.log):
            del self.log[message.previous_index :]
        super().on_append(message)


@wrong_answer(hint="commit_index_decreases")
class ReplicationLowersFollowerCommit(_Base):
    def on_append(self, message):
        super().on_append(message)
        if message.previous_index <= len(self.log):
            self.commit = min(message.commit, message.previous_index + len(message.entries))


@wrong_answer(hint="commit_index_decreases")
class ReplicationLowersLeaderCommit(_Base):
    def on_append_reply(self, reply):
        super().on_append_reply(reply)
        matches = sorted([len(self.log), *self.match.values()], reverse=True)
        self.commit = matches[len(matches) // 2]


@wrong_answer(hint="counts_unacked_entries")
class ReplicationCountsUnackedEntries(_Base):
    def on_append_reply(self, reply):
        if reply.is_success:
            reply = AppendReply(reply.sender, reply.term, is_success=True, index=len(self.log))
        super().on_append_reply(reply)


@wrong_answer(hint="match_index_decreases")
class ReplicationMatchFromLatestReply(_Base):
    def on_append_reply(self, reply):
        super().on_append_reply(reply)
        if reply.is_success:
            self.match[reply.sender] = reply.index


@wrong_answer(hint="fails_to_backtrack")
class ReplicationNeverBacktracks(_Base):
    def on_append_reply(self, reply):
        next_index = self.next[reply.sender]
        super().on_append_reply(reply)
        self.next[reply.sender] = max(next_index, self.next[reply.sender])


@wrong_answer(hint="replicas_never_converge")
class ReplicationGivesUpAfterAWhile(_Base):
    def send_entries(self, follower):
        self.tries = getattr(self, "tries", 0) + 1
        if self.tries < 40:
            super().send_entries(follower)


@wrong_answer(hint="breaks_earlier_step")
class ReplicationCommitsOnFirstAck(_Base):
    def on_append_reply(self, reply):
        super().on_append_reply(reply)
        self.commit = max(self.commit, *self.match.values())


@wrong_answer(hint="fails_random_walk")
class ReplicationCommitsLogAtStartup(_Base):
    def __init__(self, start):
        super().__init__(start)
        self.commit = len(self.log)


@wrong_answer(hint="backtracks_too_far")
class ReplicationDecrementsWithoutBound(_Base):
    def on_append_reply(self, reply):
        if reply.is_success:
            super().on_append_reply(reply)
        else:
            self.next[reply.sender] -= 1


@wrong_answer(hint="match_index_decreases")
class ReplicationRejectionLowersMatch(_Base):
    def on_append_reply(self, reply):
        super().on_append_reply(reply)
        if not reply.is_success:
            self.match[reply.sender] = reply.index


ReplicationRejectsWithLeaderCommit = edit_solution(
    "b3c", "wrong_reply_index", "end = len(self.log)", "end = message.commit"
)
