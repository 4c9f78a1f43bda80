"""Exercise b3a: the leader sends its log entries, and followers append them."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from kvcore.lab.authoring import Verdict, exercise, passed, solution
from kvcore.raft.custom import AppendEntries, AppendReply
from kvcore.verify.raft_harness import RaftHarness
from kvcourse.exercises.build3_replication.parts import FixedLeader
from kvcourse.exercises.build3_replication.reference import Reference
from kvcourse.exercises.build3_replication.run_schedule import (
    Schedule,
    expect,
    run_schedules,
)


@exercise(
    "b3a",
    names=("Replication",),
    seeds=3,
    hints=(
        "The follower has a prefix of the leader's log. Where do the entries that you send start, and how does the follower know where they belong?",
        "Send the entries from next[follower] onward, with previous_index set to the index before them. The follower appends those that it lacks, and replies with the last matching index.",
        "previous = self.next[follower] - 1; entries = tuple(self.log[previous:]); send AppendEntries(me, term, previous, self.log[previous - 1].term, entries, commit). The follower appends each entry whose index is larger than len(self.log).",
    ),
    wrong={
        "sends_no_entries": "The leader has a new entry and its heartbeat was due, but it sent no entries to this follower. Which method should send them?",
        "sends_no_heartbeat": "A follower that has every entry still needs the leader's commit index. What does send_entries send when there is nothing new?",
        "swaps_message_fields": "Is each value in its place? AppendEntries(me, term, previous_index, previous_term, entries, commit)",
        "ignores_append_reply": "The follower reported its progress. What must on_append_reply update so that the next message continues from there?",
        "wrong_previous_index": "The first entry to send is next[follower], and `previous_index` is the index before it. Which of the two is off? Remember that log[0] is entry 1.",
        "skips_entries": "The follower still lacks an entry after two heartbeats. Does the leader send every entry from next[follower] onward, and does the follower append each one?",
        "sends_no_reply": "The leader is waiting for an AppendReply. Where do you send it?",
        "wrong_reply_index": "Append the entries first. Then reply with is_success=True, and the last index at which your log matches the leader's.",
    },
    compare="One compares each entry's index with the log's length. The other slices off the entries that it already has.",
)
def check(replication: Callable[..., Any], seeds: Iterable[int]) -> Verdict:
    """Test the class as leader and as follower, each against the reference implementation."""
    run_schedules(SCHEDULES, replication, seeds, check.wrong)
    return passed("works as leader and as follower with the reference implementation")


def _check_leader(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
    group = RaftHarness("ab", factory, seed=seed, peers=Reference)
    yield group
    group.put("a", "x=1")
    group.drop()
    group.put("a", "y=2")
    group.time_out("a")
    sent = [msg for msg in group.pending("a", "b") if isinstance(msg, AppendEntries)]
    required = "an AppendEntries with what b lacks"
    expect(bool(sent), "a leads, and sends nothing to b", required, "sends_no_entries")
    with_entries = [msg for msg in sent if msg.entries]
    expect(bool(with_entries), "a's messages to b have no entries", required, "sends_no_entries")
    for msg in with_entries:
        first = msg.entries[0].index
        expect(
            msg.previous_index == first - 1,
            f"the entries begin with {first}, and previous_index is {msg.previous_index}",
            "the entries begin directly after previous_index",
            "wrong_previous_index",
        )
    group.replicate("a")
    expect(
        group.commands("b") == ["x=1", "y=2"],
        f"a has x=1 and y=2, and b has {' and '.join(group.commands('b')) or 'neither'}",
        "b has both",
        "skips_entries",
    )
    group.time_out("a")
    heartbeats = [msg for msg in group.pending("a", "b") if isinstance(msg, AppendEntries)]
    observed, required = "b has acknowledged every entry, and a", "a message without entries"
    expect(bool(heartbeats), f"{observed} sends no heartbeat", required, "sends_no_heartbeat")
    expect(not heartbeats[-1].entries, f"{observed} resends some", required, "ignores_append_reply")
    observed = (
        f"a sends term={heartbeats[-1].term} and previous_term={heartbeats[-1].previous_term}"
    )
    terms_match = (heartbeats[-1].term, heartbeats[-1].previous_term) == (1, 1)
    expect(terms_match, observed, "both are 1 in this notebook", "swaps_message_fields")


def _check_follower(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
    group = RaftHarness("ab", Reference, seed=seed, peers=factory)
    yield group
    group.put("a", "x=1")
    message = group.pending("a", "b")[0]
    assert isinstance(message, AppendEntries)
    last = message.previous_index + len(message.entries)
    group.deliver("a", "b", duplicate=True)
    replies = [msg for msg in group.pending("b", "a") if isinstance(msg, AppendReply)]
    required = f"an AppendReply with is_success=True and index={last}"
    expect(bool(replies), "b receives entries but does not reply", required, "sends_no_reply")
    observed = (
        f"b receives entry {last}; its log then ends at {group['b'].last_index}, "
        f"and it replies with is_success={replies[0].is_success} and index={replies[0].index}"
    )
    expect(
        (replies[0].is_success, replies[0].index) == (True, last),
        observed,
        required,
        "wrong_reply_index",
    )
    group.deliver("a", "b")
    indexes = [entry.index for entry in group.consensus("b").log]
    expect(
        indexes == list(range(1, last + 1)),
        f"a message arrived twice, and b's log has the entries {indexes}",
        f"{list(range(1, last + 1))}",
        "appends_duplicates",
    )
    group.put("a", "y=2")
    group.replicate("a")
    commands = " and ".join(group.commands("b")) or "no commands"
    expect(commands == "x=1 and y=2", f"b has {commands}", "x=1 and y=2", "skips_entries")


SCHEDULES: tuple[Schedule, ...] = (_check_leader, _check_follower)

# Solutions, which `reveal` prints.


@solution
class ReplicationComparesEachIndex(FixedLeader):
    """Append each entry that lies beyond the end of the log."""

    def send_entries(self, follower):
        previous = self.next[follower] - 1
        term = self.log[previous - 1].term
        entries = tuple(self.log[previous:])
        self.send(follower, AppendEntries(self.me, self.term, previous, term, entries, self.commit))

    def on_append(self, message):
        for entry in message.entries:
            if entry.index > len(self.log):
                self.log.append(entry)
        last = message.previous_index + len(message.entries)
        self.send(message.sender, AppendReply(self.me, self.term, is_success=True, index=last))

    def on_append_reply(self, reply):
        self.next[reply.sender] = reply.index + 1


@solution
class ReplicationSkipsKnownPrefix(FixedLeader):
    """Skip the entries that the follower already has."""

    def send_entries(self, follower):
        start = self.next[follower]
        before, new = self.log[start - 2], self.log[start - 1 :]
        message = AppendEntries(
            self.me, self.term, before.index, before.term, tuple(new), self.commit
        )
        self.send(follower, message)

    def on_append(self, message):
        known = len(self.log) - message.previous_index
        self.log.extend(message.entries[known:])
        last = message.previous_index + len(message.entries)
        self.send(message.sender, AppendReply(self.me, self.term, is_success=True, index=last))

    def on_append_reply(self, reply):
        self.next[reply.sender] = max(self.next[reply.sender], reply.index + 1)
