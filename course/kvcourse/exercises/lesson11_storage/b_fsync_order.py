"""11b: order a server's writes, fsyncs and sends so that it survives any power cut.

The learner's `persist` runs against a disk and a network that record its calls. Power can fail
between any two calls: synced data survives, and sent messages stay in flight. The model checker
searches three such servers for two leaders in one term, or a leader that lacks a committed
entry.

A server finishes `persist` before it handles its next message.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, NamedTuple, NoReturn, TypeAlias

from kvcore.lab.authoring import (
    Rejected,
    Verdict,
    exercise,
    mark_case,
    passed,
    short_repr,
    solution,
)
from kvcore.lab.checks.check_diagrams import defer_violation
from kvcore.lab.checks.searches import Searches, search
from kvcore.raft.core import Raft
from kvcore.raft.entry import Entry, EntryKind, HardState
from kvcore.raft.messages import Message, VoteReply
from kvcore.raft.rules import PAPER
from kvcore.raft.state import Ready
from kvcore.verify.invariants import ELECTION_SAFETY, LEADER_COMPLETENESS, InvariantViolated
from kvcore.verify.model_checker import (
    Bounds,
    Counterexample,
    DiskBatch,
    DriverModel,
    GlobalState,
    ModelChecker,
    ModelEvent,
    ModelServer,
    describe_event,
    recover,
)

Sent: TypeAlias = tuple[tuple[str, Message], ...]
Cached: TypeAlias = tuple[HardState, tuple[Entry, ...]]
Persist: TypeAlias = Callable[["PendingWork", "DiskRecorder", "SendRecorder"], object]
_ELECTED = ("campaign a", "sync a", "a>b", "sync b", "sync a")

SEARCHES: Searches = (
    (Bounds(terms=2, proposals=0, restarts=1, states=8_000), ()),
    (Bounds(terms=3, proposals=1, restarts=1, states=6_000), _ELECTED),
)

_SAFETY_REQUIREMENT = "at most one leader per term, and each new leader has all committed entries"


class PendingWork(NamedTuple):
    """The state to persist and the messages to send after one Raft message or timer."""

    hard: HardState | None
    entries: tuple[Entry, ...]
    notices: Sent
    promises: Sent


class DiskRecorder:
    """A fake disk that records writes and fsyncs."""

    def __init__(self, work: PendingWork, steps: list[object]) -> None:
        self._work = work
        self._steps = steps

    def write(self, part: object) -> None:
        """Record a write to the page cache."""
        if part is None or part == ():
            return
        if part is not self._work.hard and part is not self._work.entries:
            raise Rejected(
                f"disk.write was given {short_repr(part, 80)}",
                "work.hard or work.entries, unmodified",
                hint="writes_wrong_data",
            )
        self._steps.append("hard" if part is self._work.hard else "entries")

    def sync(self) -> None:
        """Record an fsync."""
        self._steps.append("sync")


class SendRecorder:
    """A fake network that records sent messages."""

    def __init__(self, work: PendingWork, steps: list[object]) -> None:
        self._work = work
        self._steps = steps

    def send(self, messages: Any) -> None:
        """Record that the messages were sent."""
        self._steps.append(("send", tuple(messages)))


def record_steps(persist: Persist, work: PendingWork) -> list[object]:
    """Run `persist` and return its steps in order; raise `Rejected` on misuse."""
    with mark_case("the call that failed", partial(_call_persist, work=work)):
        return _call_persist(persist, work)


def _call_persist(persist: Persist, work: PendingWork) -> list[object]:
    steps: list[object] = []
    persist(work, DiskRecorder(work, steps), SendRecorder(work, steps))
    sent = [message for step in steps if isinstance(step, tuple) for message in step[1]]
    required = [*work.notices, *work.promises]
    missing = [message for message in required if message not in sent]
    if missing or len(sent) != len(required):
        part = "promises" if any(message in work.promises for message in missing) else "notices"
        observed = f"some of work.{part} never sent" if missing else "a message sent twice"
        raise Rejected(
            observed,
            "every message in work.notices and work.promises sent exactly once",
            hint="drops_messages",
        )
    return steps


class PowerCutChecker(ModelChecker):
    """A model checker that can cut the power between any two steps of `persist`."""

    def __init__(self, persist: Persist, bounds: Bounds) -> None:
        self._persist = persist
        super().__init__(3, PAPER, bounds, DriverModel(late_syncs=True))

    def _events(self, global_state: GlobalState) -> Iterator[ModelEvent]:
        """Yield the enabled events. A server waiting for an fsync can only sync or restart."""
        for event in super()._events(global_state):
            is_syncing = bool(self._nodes[global_state.nodes[event.server]].batches)
            if not is_syncing or event.kind in ("sync", "restart"):
                yield event

    def play(
        self, script: tuple[str, ...]
    ) -> tuple[GlobalState, tuple[str, ...], Counterexample | None]:
        """Run a script in which "sync a" completes all of a's pending fsyncs, if any."""
        global_state, descriptions = self.first, tuple[str, ...]()
        for line in script:
            position = self.names.index(line[-1])
            is_sync = line.startswith("sync")
            while not is_sync or self._nodes[global_state.nodes[position]].batches:
                event = self._parse(global_state, line)
                descriptions = (*descriptions, self._describe(global_state, event))
                after = self._after(global_state, event)
                assert after is not None, f"script step {line!r} has no effect"
                global_state = after
                if not is_sync:
                    break
        return global_state, descriptions, None

    def follow(self, descriptions: Iterable[str]) -> None:
        """Repeat a counterexample's events for as long as they can happen."""
        global_state = self.first
        for description in descriptions:
            # Describing the effects of another event would run `persist` for it.
            events = [
                event
                for event in self._events(global_state)
                if description.startswith(self._describe_cause(global_state, event))
            ]
            if not events:
                return
            global_state = self._after(global_state, events[0]) or global_state

    def _describe_cause(self, global_state: GlobalState, event: ModelEvent) -> str:
        state = self._nodes[global_state.nodes[event.server]].state
        message = self._messages[event.message][1] if event.message >= 0 else None
        return describe_event(event.kind, state, message, "")

    def _compute_step(self, node: ModelServer, event: ModelEvent) -> tuple[int, tuple[int, ...]]:
        """Apply an event, treating work as persisted only after its last fsync."""
        if event.kind == "sync":
            batch, *remaining = node.batches
            cached = _read_cache(_get_disk(node))
            disk = _with_cache(batch._replace(held=()), cached)
            node = ModelServer(node.state, tuple(remaining), disk)
            sent = list(batch.held)
            raft = self._raft(node.state, self.names[event.server])
            if not remaining:
                if raft.state.unsynced:
                    raft.on_persisted(1)
                node, more = self._drain_ready(event.server, raft, node, defer_sync=True)
                sent += more
            message_ids = [self._intern_message(to, message) for to, message in sent]
            return self._intern_server(node), tuple(message_ids)
        if event.kind == "restart":
            node = ModelServer(recover(node), (), _get_disk(node)._replace(held=()))
        elif node.batches:  # a server that is waiting for an fsync drops the message
            return self._intern_server(node), ()
        raft = self._raft(node.state, self.names[event.server])
        if event.kind == "campaign":
            raft.campaign(0, skip_pre_vote=True)
        elif event.kind == "propose":
            raft.propose(b"value %d" % (event.message + 1))
        elif event.kind in ("deliver", "duplicate"):
            raft.step(self._messages[event.message][1], 0)
        node, sent = self._drain_ready(event.server, raft, node, defer_sync=True)
        message_ids = [self._intern_message(to, message) for to, message in sent]
        return self._intern_server(node), tuple(message_ids)

    def _drain_ready(
        self, position: int, raft: Raft, node: ModelServer, *, defer_sync: bool
    ) -> tuple[ModelServer, list[tuple[str, Message]]]:
        if not defer_sync:
            return super()._drain_ready(position, raft, node, defer_sync=False)
        sent: list[tuple[str, Message]] = []
        while (ready := raft.ready()) is not None:
            sent_before_sync, batches, cached = self._run_persist(raft, node, ready)
            sent += sent_before_sync
            node = node._replace(disk=_with_cache(_get_disk(node), cached))
            if batches:
                return node._replace(state=raft.state, batches=batches), sent
            raft.on_persisted(ready.number)
        return node._replace(state=raft.state), sent

    def _run_persist(
        self, raft: Raft, node: ModelServer, ready: Ready
    ) -> tuple[list[tuple[str, Message]], tuple[DiskBatch, ...], Cached]:
        """Return the messages sent before any fsync, one batch per fsync, and the page cache."""
        work = PendingWork(ready.hard, ready.entries, ready.send_now, ready.send_after_persist)
        disk = _get_disk(node)
        cached = _read_cache(disk)
        durable = (disk.hard, disk.entries)
        sent_before_sync: list[tuple[str, Message]] = []
        batches: list[DiskBatch] = []
        for step in record_steps(self._persist, work):
            if step == "hard":
                cached = (raft.state.hard, cached[1])
            elif step == "entries":
                cached = (cached[0], raft.state.log.entries)
            elif isinstance(step, tuple) and batches:
                batches[-1] = batches[-1]._replace(held=batches[-1].held + step[1])
            elif isinstance(step, tuple):
                sent_before_sync += step[1]
            elif cached != durable:
                durable = cached
                batches.append(DiskBatch(*durable))
        return sent_before_sync, tuple(batches), cached


def _get_disk(node: ModelServer) -> DiskBatch:
    assert node.disk is not None, "each disk has the group's first entry"
    return node.disk


def _read_cache(disk: DiskBatch) -> Cached:
    """Return everything written, synced or not. The `held` field doubles as the page cache."""
    cache: Any = disk.held
    return cache[0] if cache else (disk.hard, disk.entries)


def _with_cache(disk: DiskBatch, cached: Cached) -> DiskBatch:
    kept: Any = () if cached == (disk.hard, disk.entries) else (cached,)
    return disk._replace(held=kept)


@exercise(
    "11b",
    names=("persist",),
    seeds=1,
    hints=(
        "For each kind of message, ask what the receiver relies on. Is that safe if the sender loses power right after sending?",
        "Write the state, then fsync, and only then send the promises. With nothing to write, no fsync is needed. Notices can be sent at any time.",
        "disk.write(work.hard); disk.write(work.entries); one disk.sync() after both, if there was something to write; then net.send(work.promises). net.send(work.notices) anywhere.",
    ),
    wrong={
        "sends_before_fsync": "Your function can send a promise before the state behind it is synced. What does the receiver rely on if the power fails in between?",
        "missing_fsync": "Your function never syncs. After a power cut, how does a server know what it promised?",
        "fsync_before_write": "What is in the page cache when you call sync, and what do you write only afterward?",
        "vote_not_persisted": "A power cut can make the server forget its term and vote. What do you write and sync when there is hard state but no entries?",
        "entries_not_persisted": "A server can count toward an entry's commit, and then lose the entry in a power cut. What do you write and sync when there are entries but no hard state, or no promises?",
        "persists_only_one_part": "One call can have both hard state and entries. Do you write and sync both?",
        "entries_before_term": "You sync the entries before the hard state. A power cut in between leaves an entry from a later term than the server's own. Which must be synced first?",
        "drops_messages": "Raft hands you each message only once. Does every path through your function send each message exactly once?",
        "writes_wrong_data": "Pass work.hard and work.entries to disk.write unchanged. The disk encodes them.",
    },
    compare="One solution writes both parts and syncs once. The other syncs the hard state first, which is equally safe but costs two fsyncs. Sending notices early lets followers write in parallel.",
)
def check(learner: Any, _seeds: Iterable[int]) -> Verdict:
    """Model-check `persist` during elections, then while a leader replicates an entry."""
    result = search(SEARCHES, lambda bounds: PowerCutChecker(learner, bounds))
    if result.counterexample is not None:
        with mark_case("the events of the trace", partial(_replay, result.counterexample)):
            _reject_counterexample(result.counterexample, learner)
    return passed(
        f"{result.states:,} states of three servers, with the power cut between any two steps"
    )


def _replay(finding: Counterexample, persist: Persist) -> None:
    widest_bounds, _ = SEARCHES[-1]
    try:
        PowerCutChecker(persist, widest_bounds).follow(finding.events)
    except AssertionError as error:
        evidence = error.evidence if isinstance(error, InvariantViolated) else str(error)
        raise Rejected(evidence, _choose_requirement(finding)) from None


def _choose_requirement(finding: Counterexample) -> str:
    is_safety = finding.name in (ELECTION_SAFETY, LEADER_COMPLETENESS)
    return _SAFETY_REQUIREMENT if is_safety else "a valid log after any power cut"


def _reject_counterexample(finding: Counterexample, persist: Persist) -> NoReturn:
    events = [event.replace("crashes and restarts", "loses its power") for event in finding.events]
    raise Rejected(
        f"after {len(events)} events: {finding.evidence}",
        _choose_requirement(finding),
        hint=_choose_hint(persist, finding.name),
        trace=[f"{finding.name}: {finding.evidence}"]
        + [f"{number:3} {event}" for number, event in enumerate(events, 1)],
        diagram=defer_violation(finding),
    )


def _choose_hint(persist: Persist, violation: str) -> str:
    """Return the hint key for a missing or misplaced step that sample calls of `persist` show."""
    vote = _list_step_names(persist, PendingWork(HardState(2, "a"), (), (), _PROMISE))
    entry = _list_step_names(persist, PendingWork(None, _ENTRIES, (), _PROMISE))
    both = _list_step_names(persist, PendingWork(HardState(2, "a"), _ENTRIES, (), _PROMISE))
    leader = _list_step_names(persist, PendingWork(None, _ENTRIES, (), ()))
    if "sync" not in (*vote, *entry, *both, *leader):
        return "missing_fsync"

    for steps, part, hint in (
        (vote, "hard", "vote_not_persisted"),
        (entry, "entries", "entries_not_persisted"),
        (both, "hard", "persists_only_one_part"),
        (both, "entries", "persists_only_one_part"),
    ):
        if part not in steps or "sync" not in steps:
            return hint
        if "sync" not in steps[steps.index(part) :]:
            return "fsync_before_write"
        if steps.index("promise") < steps.index("sync", steps.index(part)):
            return "sends_before_fsync"

    if violation == LEADER_COMPLETENESS and "sync" not in leader:
        return "entries_not_persisted"
    is_term_late = "sync" in both[both.index("entries") : both.index("hard")]
    return "entries_before_term" if is_term_late else ""


_PROMISE: Sent = (("a", VoteReply("b", 2, is_granted=True)),)
_ENTRIES = (Entry(2, 2, EntryKind.NOOP, b""),)


def _list_step_names(persist: Persist, work: PendingWork) -> list[str]:
    steps = record_steps(persist, work)
    return [step if isinstance(step, str) else "promise" for step in steps if step != ("send", ())]


# Solutions, which `reveal` prints.


@solution
def persist_one_sync(work, disk, net):
    """Write everything, sync once, then send."""
    disk.write(work.hard)
    disk.write(work.entries)
    if work.hard or work.entries:
        disk.sync()
    net.send([*work.notices, *work.promises])


@solution
def persist_notices_first(work, disk, net):
    """Send notices first, and sync the hard state and entries separately."""
    net.send(work.notices)
    for part in (work.hard, work.entries):
        if part:
            disk.write(part)
            disk.sync()
    net.send(work.promises)
