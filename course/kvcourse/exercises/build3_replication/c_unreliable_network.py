"""Exercise b3c: replicas converge despite restarts and lost, delayed or duplicated messages."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from kvcore.lab.authoring import Verdict, exercise, passed, solution
from kvcore.raft.custom import AppendEntries, AppendReply
from kvcore.verify.raft_harness import RaftHarness
from kvcourse.exercises.build3_replication import b_commit
from kvcourse.exercises.build3_replication.parts import FixedLeader
from kvcourse.exercises.build3_replication.reference import Reference
from kvcourse.exercises.build3_replication.run_schedule import (
    WALK_HINT,
    Schedule,
    combine_schedules,
    expect,
    run_in_groups,
    run_schedules,
)


@exercise(
    "b3c",
    names=("Replication",),
    seeds=8,
    repeats=("b3a", "b3b"),
    hints=(
        "The leader doesn't know whether a message has arrived. What does it know for certain, and from whom?",
        "A follower rejects entries that would leave a gap: is_success=False, with its last index. The leader resumes from there. The match index never decreases, and advances only on the follower's replies.",
        "on_append: if message.previous_index > len(self.log), answer AppendReply(me, term, is_success=False, index=len(self.log)) and return. on_append_reply: next = reply.index + 1 in both cases; match = max(match, reply.index) only if it was accepted.",
    ),
    wrong={
        "never_resends": "A message was lost, and the follower still lacks the entry after several heartbeats. From which index does the leader send, and when does that change?",
        "accepts_log_gap": "These entries follow one that this follower lacks. Appending them would leave a gap, so reply with is_success=False.",
        "wrong_reply_index": "The leader resumes after the index in your reply, and may count you up to it. What is your last index?",
        "truncates_on_old_message": "A delayed message removed entries that this follower had acknowledged. Does a shorter message say anything about later entries?",
        "counts_unacked_entries": "The follower replied to an older message and never received this entry. Which index does its reply contain?",
        "fails_to_backtrack": "The follower reported that its log is shorter than the leader assumed. What should the leader send next?",
        "backtracks_too_far": "Several rejections can be in flight at once. Every server has entry 1: what is the lowest valid next index?",
        "match_index_decreases": "A delayed reply has a lower index. Does the follower really have fewer entries now?",
        "commit_index_decreases": "A committed entry stays committed. Neither a delayed message nor the first reply after a restart may lower the commit index.",
        "replicas_never_converge": "Once messages stop being lost, every replica should catch up quickly.",
        "breaks_earlier_step": "This rule is from an earlier step. Run the checks b3a and b3b again for a specific hint.",
        "fails_random_walk": WALK_HINT,
    },
    compare="One tracks a next index per follower. The other resends everything after the match index until a newer reply arrives.",
)
def check(replication: Callable[..., Any], seeds: Iterable[int]) -> Verdict:
    """Run one schedule per kind of fault, then those of the earlier steps, then random walks."""
    run_schedules(SCHEDULES, replication, seeds, check.wrong, walks=4, elections=False)
    return passed("handles lost, delayed and duplicated messages, restarts, and random walks")


def _check_lost_message(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
    group = RaftHarness("abc", factory, seed=seed)
    yield group
    group.replicate("a")
    group.put("a", "x=1")
    group.drop()
    for _ in range(3):
        group.replicate("a")
    commands = " and ".join(group.commands("b")) or "no commands"
    expect(
        commands == "x=1", f"b has {commands}", "x=1: three heartbeats came since", "never_resends"
    )


def _check_log_gap(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
    group = RaftHarness("abc", Reference, seed=seed, peers=factory)
    yield group
    group.put("a", "x=1")
    group.replicate("a")
    group.put("a", "y=2")
    group.exchange("a", "c")  # the leader's commit index now differs from b's last index
    group.drop()
    group.put("a", "z=3")
    entries = group.state("a").log.entries
    append = AppendEntries(
        "a", term=1, previous_index=4, previous_term=1, entries=entries[4:5], commit=4
    )
    group.inject("b", append)
    log = [entry.index for entry in group.consensus("b").log]
    required = "b rejects entry 5, since it has no entry 4"
    expect(log == list(range(1, 4)), f"b's log has the entries {log}", required, "accepts_log_gap")
    replies = [msg for msg in group.pending("b", "a") if isinstance(msg, AppendReply)]
    is_rejected = bool(replies) and not replies[-1].is_success
    expect(is_rejected, "b sends no rejection", required, "accepts_log_gap")
    heartbeat = AppendEntries("a", term=1, previous_index=5, previous_term=1, commit=4)
    group.inject("b", heartbeat)
    reply = [msg for msg in group.pending("b", "a") if isinstance(msg, AppendReply)][-1]
    observed = f"b's log ends at entry 3, and b replies with index={reply.index}"
    expect(reply.index == 3, observed, "index=3", "wrong_reply_index")


def _check_delayed_message(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
    group = RaftHarness("ab", Reference, seed=seed, peers=factory)
    yield group
    group.put("a", "x=1")
    first = group.pending("a", "b")[0]
    assert isinstance(first, AppendEntries)
    for text in ("y=2", "z=3"):
        group.put("a", text)
    group.replicate("a")
    group.inject("b", first)
    length = len(group.consensus("b").log)
    last = group.state("a").log.last_index
    observed = f"b had {last} entries, a delayed message arrived, and now it has {length}"
    expect(length == last, observed, f"b keeps all {last} entries", "truncates_on_old_message")


def _check_monotonic_commit(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
    """Require a monotonic commit index after a delayed message and after a leader restart."""
    group = RaftHarness("ab", Reference, seed=seed, peers=factory)
    yield group
    group.put("a", "x=1")
    first = group.pending("a", "b")[0]
    group.exchange("a", "b")
    group.time_out("a")
    group.exchange("a", "b")
    before = group.consensus("b").commit
    expect(before > 1, "b never commits x=1", "it adopts a's commit index", "breaks_earlier_step")
    group.inject("b", first)
    after = group.consensus("b").commit
    observed = f"b's commit was {before}, a delayed message arrived, and now it is {after}"
    expect(after >= before, observed, f"{before}, as before", "commit_index_decreases")
    yield from run_in_groups(_check_leader_restart, ["abcde"], factory, seed)


def _check_leader_restart(
    factory: Callable[..., Any], seed: int, names: Sequence[str]
) -> Iterator[RaftHarness]:
    group = RaftHarness(names, factory, seed=seed, peers=Reference)
    yield group
    group.restart("a")
    before = group.consensus("a").commit
    group.time_out("a")
    group.exchange("a", "b")
    after = group.consensus("a").commit
    observed = f"a's commit was {before}, b has answered, and it is {after}"
    expect(after >= before, observed, f"at least {before}", "commit_index_decreases")


def _check_delayed_reply(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
    group = RaftHarness("abc", factory, seed=seed)
    yield group
    group.replicate("a")
    group.time_out("a")
    group.deliver("a", "b")  # a heartbeat whose reply is delayed
    index = group.put("a", "x=1")
    group.deliver("b", "a")
    observed = f"a has committed entry {index}, and is the only one that has it"
    expect(
        index not in group.committed,
        observed,
        "not yet: b has answered a heartbeat",
        "counts_unacked_entries",
    )
    group.replicate("a")
    group.time_out("a")
    group.deliver("a", "b")
    old = group.pending("b", "a")[0]
    for text in ("y=2", "z=3"):
        group.put("a", text)
    group.replicate("a")
    before = group.consensus("a").match["b"]
    group.inject("a", old if seed % 2 else AppendReply("b", 1, is_success=False, index=index))
    after = group.consensus("a").match["b"]
    observed = f"match['b'] was {before}, a delayed reply arrived, and it is {after}"
    expect(after >= before, observed, f"{before}, as before", "match_index_decreases")


def _check_catch_up(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
    group = RaftHarness("abc", factory, seed=seed)
    yield group
    group.crash("b")
    for text in ("x=1", "y=2", "z=3"):
        group.put("a", text)
        group.exchange("a", "c")
    group.drop()
    group.crash("a")
    group.restart("a")  # a forgets its next and match indexes
    group.restart("b")
    for _ in range((seed - 1) % 8):  # b rejects each of these heartbeats
        group.time_out("a")
    for _ in range(4):
        group.replicate("a")
    commands = ", ".join(group.commands("b")) or "no commands"
    expect(
        commands == "x=1, y=2, z=3",
        f"b was down, and has {commands}",
        "x=1, y=2, z=3",
        "fails_to_backtrack",
    )


def _check_random_faults(factory: Callable[..., Any], seed: int) -> Iterator[RaftHarness]:
    group = RaftHarness("abc", factory, seed=seed)
    yield group
    for number in range(12):
        group.put("a", f"x={number}")
        group.run(0.08, loss=0.4)
        if number % 4 == 3:
            victim = "bc"[number // 4 % 2]
            group.crash(victim)
            group.run(0.1, loss=0.2)
            group.restart(victim)
    group.run(1)
    expected = [f"x={number}" for number in range(12)]
    for name in "abc":
        observed = (
            f"a second after the last loss {name} has {len(group.commands(name))} of 12 commands"
        )
        expect(
            group.commands(name) == expected,
            observed,
            "all 12, in order",
            "replicas_never_converge",
        )
    observed = f"{len(group.committed)} of 12 commands are committed"
    expect(len(group.committed) == len(expected), observed, "all 12", "unexplained")


SCHEDULES: tuple[Schedule, ...] = (
    _check_log_gap,
    _check_delayed_message,
    _check_monotonic_commit,
    _check_lost_message,
    _check_delayed_reply,
    _check_catch_up,
    _check_random_faults,
    combine_schedules(b_commit.SCHEDULES, "breaks_earlier_step"),
)

# Solutions, which `reveal` prints.


@solution
class ReplicationBacktracksOnRejection(FixedLeader):
    """Update a follower's next index on every reply, and never decrease its match index."""

    def send_entries(self, follower):
        previous = self.next[follower] - 1
        term = self.log[previous - 1].term
        entries = tuple(self.log[previous : previous + 100])
        self.send(follower, AppendEntries(self.me, self.term, previous, term, entries, self.commit))

    def on_append(self, message):
        if message.previous_index > len(self.log):
            end = len(self.log)
            self.send(message.sender, AppendReply(self.me, self.term, is_success=False, index=end))
            return
        for entry in message.entries:
            if entry.index > len(self.log):
                self.log.append(entry)
        last = message.previous_index + len(message.entries)
        self.commit = max(self.commit, min(message.commit, last))
        self.send(message.sender, AppendReply(self.me, self.term, is_success=True, index=last))

    def on_append_reply(self, reply):
        self.next[reply.sender] = reply.index + 1
        if reply.is_success:
            self.match[reply.sender] = max(self.match[reply.sender], reply.index)
            matches = sorted([len(self.log), *self.match.values()], reverse=True)
            self.commit = max(self.commit, matches[len(matches) // 2])


@solution
class ReplicationResendsFromMatch(FixedLeader):
    """Always send every entry after the follower's match index."""

    def send_entries(self, follower):
        known = max(1, self.match[follower])
        before, new = self.log[known - 1], tuple(self.log[known:])
        message = AppendEntries(self.me, self.term, known, before.term, new, self.commit)
        self.send(follower, message)

    def on_append(self, message):
        missing = message.previous_index - len(self.log)
        if missing > 0:
            reply = AppendReply(self.me, self.term, is_success=False, index=len(self.log))
        else:
            self.log.extend(message.entries[-missing:] if missing else message.entries)
            last = message.previous_index + len(message.entries)
            self.commit = max(self.commit, min(message.commit, last))
            reply = AppendReply(self.me, self.term, is_success=True, index=last)
        self.send(message.sender, reply)

    def on_append_reply(self, reply):
        self.match[reply.sender] = max(self.match[reply.sender], reply.index)
        while True:
            index = self.commit + 1
            count = 1 + sum(match >= index for match in self.match.values())
            if index > len(self.log) or 2 * count <= len(self.others) + 1:
                return
            self.commit = index
