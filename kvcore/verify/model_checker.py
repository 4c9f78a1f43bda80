"""A bounded model checker for Raft: explores every execution of a small group.

Three servers, two terms and one crash give on the order of ten thousand states, few enough to visit
them all. The search is breadth-first, so it finds a shortest counterexample.

In each state, the search tries every enabled event:

    campaign    a server's election timer expires, and it becomes a candidate without a pre-vote
    deliver     any message in flight arrives. Its reply arrives immediately (`is_prompt`), or
                goes in flight like any other message
    duplicate   like deliver, but the message also stays in flight
    propose     a leader receives a command
    restart     a server crashes and recovers from its disk
    sync        the oldest unsynced batch becomes durable (only with `late_syncs`)
    trim        a server compacts its log up to the last applied entry; a follower that needs
                those entries then gets a snapshot, in one or more chunks
    change      a leader adds a learner, promotes a learner or removes a voter
    leave       a removed server deletes its state; if it is added again, it rejoins (ADR 0014)
    heartbeat   a leader sends its heartbeats

The last four are disabled unless `Bounds` allows them. Message loss needs no event, since a lost
message is one that is never delivered. Without `late_syncs`, an event's writes are durable before
the next event.

Server states and messages are interned as integers, so a `GlobalState` is small and each server
transition is computed only once.

The checked properties are those of Raft Figure 3. Some refer to the past, so each global state has
a `ModelHistory` of leaders and commits. A compacted log is treated as if it still had its committed
prefix. `invariants.py` checks the same properties in a running simulation.

Clocks, leases, leadership transfer and requests with a stale term are not modeled; `tests/raft/`
has randomized tests for them.
Without a clock, a leader promotes only a learner that has every committed entry.
"""

from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple, TypeAlias

from msgspec.structs import replace

from kvcore.raft.core import Raft
from kvcore.raft.entry import Entry, HardState, Members
from kvcore.raft.messages import (
    AppendEntries,
    AppendReply,
    InstallSnapshot,
    Message,
    RequestVote,
    SnapshotReply,
    TimeoutNow,
    VoteReply,
)
from kvcore.raft.rules import PAPER, Rules
from kvcore.raft.state import (
    MembershipChangeError,
    Ready,
    Role,
    State,
    bootstrap_state,
    joining_state,
    recover_state,
    rejoining_state,
)
from kvcore.structs import FrozenStruct
from kvcore.verify.invariants import (
    ELECTION_SAFETY,
    LEADER_APPEND_ONLY,
    LEADER_COMPLETENESS,
    LOG_MATCHING,
    STATE_MACHINE_SAFETY,
    InvariantViolated,
)

_REPLY_TYPES = (VoteReply, AppendReply, SnapshotReply)
Sent: TypeAlias = tuple[tuple[str, Message], ...]  # receiver and message
# The event kinds that `Bounds` limits, in the order of `GlobalState.used`.
_BOUNDED_EVENTS = ("propose", "restart", "duplicate", "trim", "change", "heartbeat")
_FOREVER = 1 << 63  # a timeout that never expires, so leaders consider their followers alive

# The first half of the paper's Figure 8: a led term 2 and b leads term 3, each with an entry that
# no other server has, and a has stepped down.
FIGURE_8 = ("campaign a", "a>b", "campaign b", "b>a")


class DiskBatch(NamedTuple):
    """The disk's contents after a write, and the messages `held` until it is durable.

    `installed` is the index of the snapshot that this write completes, or 0.
    """

    hard: HardState
    entries: tuple[Entry, ...]
    held: Sent = ()
    installed: int = 0


class ModelServer(NamedTuple):
    """A modeled server: its Raft state, unsynced writes and disk contents.

    `disk` is None when the disk matches the hard state and log in `state`.
    """

    state: State
    batches: tuple[DiskBatch, ...] = ()
    disk: DiskBatch | None = None

    def with_write(self, state: State, ready: Ready, held: Sent) -> "ModelServer":
        """Return the server with `ready`'s write pending; `held` waits for the latest write."""
        if ready.is_durable and not self.batches:
            return self
        if not ready.is_durable:
            installed = _completed_snapshot(ready)
            batch = DiskBatch(state.hard, state.log.entries, held, installed)
            return self._replace(batches=(*self.batches, batch))
        last = self.batches[-1]
        return self._replace(batches=(*self.batches[:-1], last._replace(held=last.held + held)))

    def restarted(self, *, in_memory: bool) -> "ModelServer":
        """Return the server after a crash and restart, which loses its unsynced writes."""
        return ModelServer(recover(self, in_memory=in_memory), (), self.disk)


def recover(node: ModelServer, *, in_memory: bool = False) -> State:
    """Return the state recovered from a server's disk. With `in_memory`, the log is lost."""
    state = node.state
    disk = node.disk or DiskBatch(state.hard, state.log.entries)
    # A partially received snapshot is discarded, as in `node/consensus/log_store.py`.
    entries = () if in_memory or disk.hard.is_recovering else disk.entries
    applied = entries[0].index if entries and entries[0].index > 1 else 0  # a lower bound
    return recover_state(state.server, disk.hard, entries, applied, has_lost_log=in_memory)


def _completed_snapshot(ready: Ready) -> int:
    """Return the index of the snapshot that this `Ready` completes, or 0."""
    return ready.chunk.last_index if ready.chunk is not None and ready.chunk.is_done else 0


class ModelHistory(NamedTuple):
    """All past leaders as (term, server), and all commits as (entry, term of the commit)."""

    leaders: tuple[tuple[int, str], ...]
    committed: tuple[tuple[Entry, int], ...]  # by index, from 1 on


class ModelStep(NamedTuple):
    """One server's transition: its previous state, and all servers' resulting states."""

    past: ModelHistory
    position: int
    before: State
    states: tuple[State, ...]


class Bounds(FrozenStruct):
    """The limits that keep the model checker's state space finite."""

    terms: int = 4  # the highest term; a group starts in term 1
    proposals: int = 1
    restarts: int = 1
    duplicates: int = 0
    trims: int = 0
    changes: int = 0  # membership changes
    heartbeats: int = 0
    in_flight: int = 8  # messages; if there are more, some are lost
    states: int = 20_000


class DriverModel(FrozenStruct):
    """The modeled disk and network behavior of a Raft host. The last two fields inject bugs."""

    is_prompt: bool = True  # replies arrive immediately or never
    late_syncs: bool = False  # other events may happen before a write is durable
    append_bytes: int = 1  # 1: one entry in each message
    chunks: int = 1  # chunks per snapshot
    in_memory: bool = False  # only term and vote are on disk: a restart loses the log
    forgets_votes: bool = False  # the term is persisted without the vote
    acks_early: bool = False  # replies are sent before the write is durable


class Counterexample(FrozenStruct):
    """A violated property and a shortest sequence of events that violates it."""

    name: str
    evidence: str
    events: tuple[str, ...]
    states: tuple[State, ...] = ()  # of all servers, when the property was violated
    first_leader: tuple[str, int] = ("", 0)  # see `InvariantViolated`

    def __str__(self) -> str:
        lines = [f"{number:3} {event}" for number, event in enumerate(self.events, 1)]
        return "\n".join([f"{self.name}: {self.evidence}", *lines])


class SearchResult(FrozenStruct):
    """The result of model checking. `is_complete` means every state in bounds was visited."""

    states: int
    steps: int
    counterexample: Counterexample | None
    is_complete: bool


InternedIds: TypeAlias = tuple[int, ...]


class GlobalState(NamedTuple):
    """The state of the whole model, with server states and messages as interned IDs."""

    nodes: InternedIds
    in_flight: InternedIds  # sorted
    used: tuple[int, ...]  # the event count for each kind in `_BOUNDED_EVENTS`
    past: ModelHistory


class ModelEvent(NamedTuple):
    """An event at one server in the model.

    `message` is the ID of the delivered message, and `subject` is the server whose membership
    changes. Each is -1 if it doesn't apply.
    """

    kind: str
    server: int
    message: int = -1
    subject: int = -1


class ModelChecker:
    """A model-checking search over servers named "a", "b" and so on.

    `rules` applies to all servers, or maps server names to rules. `spares` is the number of extra
    servers that membership changes may add.
    """

    def __init__(
        self,
        servers: int,
        rules: Rules | Mapping[str, Rules],
        bounds: Bounds,
        driver: DriverModel = DriverModel(),
        spares: int = 0,
    ) -> None:
        self.names = "abcdefgh"[: servers + spares]
        assert 1 <= servers <= servers + spares <= len("abcdefgh"), (
            "the model supports 1 to 8 servers"
        )
        by_name = rules if isinstance(rules, Mapping) else dict.fromkeys(self.names, rules)
        self._rules = {name: by_name.get(name, PAPER) for name in self.names}
        self._bounds = bounds
        self._event_limits = (
            bounds.proposals, bounds.restarts, bounds.duplicates,
            bounds.trims, bounds.changes, bounds.heartbeats,
        )  # fmt: skip
        self._driver = driver

        self._checked_states: tuple[State, ...] = ()
        self._nodes: list[ModelServer] = []
        self._node_numbers: dict[ModelServer, int] = {}
        self._messages: list[tuple[int, Message]] = []  # receiver, message
        self._message_numbers: dict[tuple[int, Message], int] = {}
        self._steps: dict[tuple[int, ModelEvent], tuple[int, InternedIds]] = {}

        members = Members(tuple(self.names[:servers]))
        states = [bootstrap_state(name, members) for name in members.voters]
        states += [joining_state(name) for name in self.names[servers:]]
        nodes = [
            self._intern_server(self._start_server(position, state))
            for position, state in enumerate(states)
        ]
        entry = states[0].log.entries[0]
        unused = (0,) * len(_BOUNDED_EVENTS)
        self.first = GlobalState(tuple(nodes), (), unused, ModelHistory((), ((entry, 1),)))
        self.seen: Collection[GlobalState] = ()  # the states visited so far

    def _start_server(self, position: int, state: State) -> ModelServer:
        """Return a server whose initial state is already durable."""
        raft = self._raft(state, state.server)
        node, _ = self._drain_ready(position, raft, ModelServer(state), defer_sync=False)
        if self._driver.late_syncs:
            node = node._replace(disk=DiskBatch(node.state.hard, node.state.log.entries))
        return node

    def search(self, start: tuple[str, ...] = ()) -> SearchResult:
        """Search breadth-first until a property is violated or a bound is reached."""
        global_state, events, counterexample = self.play(start)
        if counterexample is not None:
            return SearchResult(len(events), len(events), counterexample, is_complete=False)
        parents: dict[GlobalState, tuple[GlobalState, ModelEvent] | None] = {global_state: None}
        self.seen = parents.keys()
        frontier, steps = deque([global_state]), 0
        while frontier and len(parents) < self._bounds.states:
            global_state = frontier.popleft()
            for event in self._events(global_state):
                steps += 1
                try:
                    after = self._after(global_state, event)
                except AssertionError as error:
                    events = (
                        events
                        + self._path_to(global_state, parents)
                        + (self._describe_with_effects(global_state, event),)
                    )
                    counterexample = _counterexample(error, events, self._checked_states)
                    return SearchResult(len(parents), steps, counterexample, is_complete=False)
                if after is not None and after not in parents:
                    parents[after] = (global_state, event)
                    frontier.append(after)
        return SearchResult(len(parents), steps, None, is_complete=not frontier)

    def play(
        self, script: tuple[str, ...]
    ) -> tuple[GlobalState, tuple[str, ...], Counterexample | None]:
        """Run a script; return the final state, the event descriptions and any counterexample.

        Lines are "campaign a", "propose a", "restart a", "sync a", "trim a", "heartbeat a",
        "change a d" (a adds, promotes or removes d), "leave d", "a>b" (delivers one message
        from a to b) and "lose" (loses all messages in flight).
        """
        global_state, events = self.first, tuple[str, ...]()
        for line in script:
            if line == "lose":
                global_state = global_state._replace(in_flight=())
                continue
            event = self._parse(global_state, line)
            events = (*events, self._describe_with_effects(global_state, event))
            try:
                after = self._after(global_state, event)
            except AssertionError as error:
                return global_state, events, _counterexample(error, events, self._checked_states)
            assert after is not None, f"{line!r} has no effect"
            global_state = after
        return global_state, events, None

    def _parse(self, global_state: GlobalState, line: str) -> ModelEvent:
        if ">" in line:
            sender, _, to = line.partition(">")
            matching = [
                number
                for number in global_state.in_flight
                if self._messages[number][0] == self.names.index(to)
                and self._messages[number][1].sender == sender
            ]
            assert matching, f"no message is in flight for {line!r}"
            return ModelEvent("deliver", self.names.index(to), matching[-1])
        kind, name, *subject = line.split(" ")
        assert kind in {"campaign", "sync", "leave", *_BOUNDED_EVENTS}, f"unknown event {kind!r}"
        return ModelEvent(kind, self.names.index(name), -1, *map(self.names.index, subject))

    def states(self, nodes: Iterable[int]) -> tuple[State, ...]:
        """Return the server states for the interned IDs in a `GlobalState`."""
        return tuple(self._nodes[number].state for number in nodes)

    # State transitions.

    def _events(self, global_state: GlobalState) -> Iterator[ModelEvent]:
        allowed = [
            used < limit for used, limit in zip(global_state.used, self._event_limits, strict=True)
        ]
        may_propose, may_restart, may_duplicate, may_trim, may_change, may_beat = allowed

        for position, number in enumerate(global_state.nodes):
            state = self._nodes[number].state
            if state.role is Role.LEADER:
                if may_propose:
                    yield ModelEvent("propose", position)
                if may_beat:
                    yield ModelEvent("heartbeat", position)
                if may_change:
                    yield from self._change_events(position, state)
            elif state.hard.term < self._bounds.terms:
                yield ModelEvent("campaign", position)
            if may_restart and not (self._driver.in_memory and _is_sole_voter(state)):
                yield ModelEvent("restart", position)
            if may_trim and _durable_applied_index(state) > state.first:
                yield ModelEvent("trim", position)
            if self._nodes[number].batches:
                yield ModelEvent("sync", position)
        if self._bounds.changes:
            yield from self._leave_events(global_state)

        # `in_flight` is sorted, so identical messages are adjacent. Trying one of them is enough.
        before = -1
        for number in global_state.in_flight:
            if number != before:
                yield ModelEvent("deliver", self._messages[number][0], number)
                if may_duplicate:
                    yield ModelEvent("duplicate", self._messages[number][0], number)
            before = number

    def _change_events(self, position: int, leader: State) -> Iterator[ModelEvent]:
        for subject, name in enumerate(self.names):
            if leader.members.voters != (name,):  # never remove the last voter
                yield ModelEvent("change", position, -1, subject)

    def _leave_events(self, global_state: GlobalState) -> Iterator[ModelEvent]:
        """Yield a leave event for each server whose removal a leader has committed."""
        states = self.states(global_state.nodes)
        groups = [
            state.members.names
            for state in states
            if state.role is Role.LEADER and state.members_index <= state.commit
        ]
        for position, state in enumerate(states):
            if state.log and any(state.server not in names for names in groups):
                yield ModelEvent("leave", position)

    def _after(self, global_state: GlobalState, event: ModelEvent) -> GlobalState | None:
        """Return the state after an event, or None if the event changes nothing."""
        kind, used = event.kind, global_state.used
        proposals = used[0]
        in_flight = list(global_state.in_flight)
        if kind == "deliver":
            in_flight.remove(event.message)
        elif kind in _BOUNDED_EVENTS:
            position = _BOUNDED_EVENTS.index(kind)
            used = (*used[:position], used[position] + 1, *used[position + 1 :])

        nodes, past = list(global_state.nodes), global_state.past
        pending = [event]
        is_changed = kind == "restart"
        while pending:
            step = pending.pop(0)
            before = nodes[step.server]
            nodes[step.server], sent = self._step(before, step, proposals)
            is_changed = is_changed or before != nodes[step.server] or bool(sent)
            if before != nodes[step.server]:
                old = self._nodes[before].state
                self._checked_states = self.states(nodes)
                past = check_step(ModelStep(past, step.server, old, self._checked_states))
            for number in sent:
                to, message = self._messages[number]
                is_reply = isinstance(message, _REPLY_TYPES)
                if self._driver.is_prompt and is_reply:
                    pending.append(ModelEvent("deliver", to, number))
                else:
                    in_flight.append(number)
        if not is_changed:
            return None

        # The model drops messages in flight whose term is older than the receiver's. Sorting makes
        # states equal if they differ only in the order of their messages.
        terms = [self._nodes[n].state.hard.term for n in nodes]
        deliverable = sorted(
            n for n in in_flight if self._messages[n][1].term >= terms[self._messages[n][0]]
        )
        return GlobalState(tuple(nodes), tuple(deliverable[-self._bounds.in_flight :]), used, past)

    def _step(self, node: int, event: ModelEvent, proposals: int) -> tuple[int, InternedIds]:
        """Return the IDs of a server's next state and of the messages it sends (memoized)."""
        kind = "deliver" if event.kind == "duplicate" else event.kind
        extra = proposals if kind == "propose" else event.message
        key = (node, ModelEvent(kind, event.server, extra, event.subject))
        cached = self._steps.get(key)
        if cached is None:
            cached = self._steps[key] = self._compute_step(self._nodes[node], key[1])
        return cached

    def _compute_step(self, node: ModelServer, event: ModelEvent) -> tuple[int, InternedIds]:
        name = self.names[event.server]
        if event.kind == "leave":
            return self._intern_server(self._start_server(event.server, rejoining_state(name))), ()
        if event.kind == "restart":
            node = node.restarted(in_memory=self._driver.in_memory)
        raft = self._raft(node.state, name)
        held: Sent = ()
        if event.kind == "sync":
            batch, *remaining = node.batches
            held = batch.held
            disk = DiskBatch(batch.hard, batch.entries)
            node = ModelServer(node.state, tuple(remaining), disk)
            raft.on_persisted(1)
            if batch.installed:
                raft.on_snapshot_installed(batch.installed)
        else:
            self._apply_event(raft, event)
        node, sent = self._drain_ready(event.server, raft, node, defer_sync=self._driver.late_syncs)
        numbers = [self._intern_message(to, message) for to, message in (*held, *sent)]
        return self._intern_server(node), tuple(numbers)

    def _apply_event(self, raft: Raft, event: ModelEvent) -> None:
        """Pass a non-disk event to Raft."""
        match event.kind:
            case "campaign":
                raft.campaign(0, skip_pre_vote=True)
            case "propose":
                raft.propose(b"value %d" % (event.message + 1))
            case "deliver":
                raft.step(self._messages[event.message][1], 0)
            case "trim":
                raft.trim(_durable_applied_index(raft.state) - 1)
            case "heartbeat":
                raft.on_timer(0)
            case "change":
                members = _next_members(raft.members, self.names[event.subject])
                with suppress(MembershipChangeError):
                    raft.change_members(members)

    def _drain_ready(
        self, position: int, raft: Raft, node: ModelServer, *, defer_sync: bool
    ) -> tuple[ModelServer, list[tuple[str, Message]]]:
        """Process all of Raft's output. With `defer_sync`, leave the writes unsynced."""
        assert raft.state.server == self.names[position], "the state belongs to another server"
        sent: list[tuple[str, Message]] = []
        while (ready := raft.ready()) is not None:
            sent += ready.send_now
            held = ready.send_after_persist
            if self._driver.acks_early or (ready.is_durable and not node.batches):
                sent += held
                held = ()
            if not defer_sync:
                sent += held
                raft.on_persisted(ready.number)
                if _completed_snapshot(ready):
                    raft.on_snapshot_installed(_completed_snapshot(ready))
            else:
                node = node.with_write(raft.state, ready, held)
            self._send_chunks(raft, ready, node.state)
        state = raft.state
        if self._driver.forgets_votes and not defer_sync:
            without_vote = replace(state.hard, voted_for="")
            return ModelServer(state, (), DiskBatch(without_vote, state.log.entries)), sent
        return node._replace(state=state), sent

    def _send_chunks(self, raft: Raft, ready: Ready, before: State) -> None:
        """Supply the latest chunk again or the next one, or else start over, like a real host."""
        sent = {(each.name, each.sending.last, each.sending.offset) for each in before.progress}
        for peer, last, at in ready.chunk_requests:
            is_available = last > 0 and ((peer, last, at) in sent or (peer, last, at - 1) in sent)
            index, offset = (last, at) if is_available else (raft.state.delivered, 0)
            is_done = offset + 1 == self._driver.chunks
            raft.send_snapshot(peer, index, offset, b"x", is_done=is_done)

    def _raft(self, state: State, name: str) -> Raft:
        raft = Raft(state, self._rules[name], (0, 0, _FOREVER))
        raft.limit_appends(self._driver.append_bytes)
        return raft

    def _intern_server(self, node: ModelServer) -> int:
        number = self._node_numbers.setdefault(node, len(self._nodes))
        if number == len(self._nodes):
            self._nodes.append(node)
        return number

    def _intern_message(self, to: str, message: Message) -> int:
        key = (self.names.index(to), message)
        number = self._message_numbers.setdefault(key, len(self._messages))
        if number == len(self._messages):
            self._messages.append(key)
        return number

    # Event descriptions.

    def _path_to(
        self,
        global_state: GlobalState,
        parents: Mapping[GlobalState, tuple[GlobalState, ModelEvent] | None],
    ) -> tuple[str, ...]:
        events: list[str] = []
        while (step := parents[global_state]) is not None:
            global_state, event = step
            events.append(self._describe_with_effects(global_state, event))
        return tuple(reversed(events))

    def _describe_with_effects(self, before: GlobalState, event: ModelEvent) -> str:
        """Include elections and commits, since the deciding reply may not be a separate event."""
        text = self._describe(before, event)
        self._checked_states = states = self.states(before.nodes)
        with suppress(AssertionError):  # the last event of a counterexample
            self._after(before, event)
        for old, new in zip(states, self._checked_states, strict=True):
            if new.role is Role.LEADER and old.role is not Role.LEADER:
                text += f"; {new.server} leads, and appends entry {new.last_index}"
            if new.commit > old.commit:
                text += f"; {new.server} commits up to entry {new.commit}"
        return text

    def _describe(self, global_state: GlobalState, event: ModelEvent) -> str:
        state = self._nodes[global_state.nodes[event.server]].state
        message = self._messages[event.message][1] if event.message >= 0 else None
        subject = self.names[event.subject] if event.subject >= 0 else ""
        text = describe_event(event.kind, state, message, subject)
        if message is None or event.kind == "restart":
            return text
        try:
            _, sent = self._step(global_state.nodes[event.server], event, 0)
        except AssertionError:
            return text
        replies = (self._messages[number][1] for number in sent)
        return text + "".join(
            f" - {describe_message(m)}" for m in replies if isinstance(m, _REPLY_TYPES)
        )


def _durable_applied_index(state: State) -> int:
    """Return the last index that is both applied and durable."""
    return min(state.delivered, state.persisted)


def _is_sole_voter(state: State) -> bool:
    """Return whether the group has one voter, so a restart rightly loses an in-memory log."""
    members = state.hard.members or state.members
    return len(members.voters) == 1


def _next_members(members: Members, name: str) -> Members:
    """Move one server to its next status: non-member, learner, voter, non-member."""
    voters, learners = (
        tuple(member for member in names if member != name)
        for names in (members.voters, members.learners)
    )
    if name in members.voters:
        return Members(voters, learners)
    if name in members.learners:
        return Members((*voters, name), learners)
    return Members(voters, (*learners, name))


def _counterexample(
    error: AssertionError, events: tuple[str, ...], states: tuple[State, ...]
) -> Counterexample:
    if isinstance(error, InvariantViolated):
        return Counterexample(error.name, error.evidence, events, states, error.first_leader)
    return Counterexample("Assertion", str(error), events)


# The properties of Figure 3.


def check_step(step: ModelStep) -> ModelHistory:
    """Check Raft's safety properties on one model transition, and return the updated history.

    Raises:
        InvariantViolated: The transition violates a safety property.
    """
    past, state = step.past, step.states[step.position]
    if state.log is not step.before.log:
        for other in step.states:
            if other is not state:
                _check_matching(past, state, other)
    if state.role is Role.LEADER:
        if step.before.role is Role.LEADER and step.before.hard.term == state.hard.term:
            _check_append_only(past, step.before, state)
        else:
            past = _record_leader(past, state)
    if state.commit > step.before.commit:
        past = _record_commits(past, step)
    return past


def _record_leader(past: ModelHistory, leader: State) -> ModelHistory:
    term = leader.hard.term
    for leader_term, server in past.leaders:
        if leader_term == term and server != leader.server:
            raise InvariantViolated(
                ELECTION_SAFETY,
                f"{server} and {leader.server} both lead term {term}",
                (server, term),
            )
    for entry, commit_term in past.committed:
        _check_complete(leader, entry, commit_term)
    return past._replace(leaders=tuple(sorted((*past.leaders, (term, leader.server)))))


def _whole_log(past: ModelHistory, state: State) -> tuple[Entry, ...]:
    """Return a server's log with its compacted prefix restored from the committed entries."""
    log = state.log
    if log.first == 1:
        return log.entries
    return tuple(entry for entry, _ in past.committed[: log.first]) + log.entries[1:]


def _check_complete(leader: State, entry: Entry, commit_term: int) -> None:
    if entry.index < leader.log.base:
        return
    if commit_term < leader.hard.term and leader.log.term(entry.index) != entry.term:
        raise InvariantViolated(
            LEADER_COMPLETENESS,
            f"entry {entry.index} of term {entry.term} was committed in term {commit_term}, and "
            f"{leader.server}, leader of term {leader.hard.term}, doesn't have it",
        )


def _record_commits(past: ModelHistory, step: ModelStep) -> ModelHistory:
    state = step.states[step.position]
    committed = list(past.committed)
    base = state.log.base
    for entry in state.log.slice(state.log.first - 1, state.commit):
        if entry.index > len(committed):
            committed.append((entry, state.hard.term))
            for other in step.states:
                if other.role is Role.LEADER:
                    _check_complete(other, entry, state.hard.term)
        elif not _is_same(committed[entry.index - 1][0], entry, is_marker=entry.index == base):
            raise InvariantViolated(
                STATE_MACHINE_SAFETY,
                f"{state.server} committed index {entry.index} with term {entry.term}, but it was "
                f"already committed with term {committed[entry.index - 1][0].term}",
            )
    return past._replace(committed=tuple(committed))


def _is_same(entry: Entry, other: Entry, *, is_marker: bool) -> bool:
    """Compare two entries, by term only if one is a snapshot placeholder."""
    return entry.term == other.term if is_marker else entry == other


def _check_append_only(past: ModelHistory, before: State, leader: State) -> None:
    old = _whole_log(past, before)
    if _whole_log(past, leader)[: len(old)] != old:
        raise InvariantViolated(
            LEADER_APPEND_ONLY,
            f"{leader.server} truncated its log as leader of term {leader.hard.term}",
        )


def _check_matching(past: ModelHistory, state: State, other: State) -> None:
    last = min(state.log.last_index, other.log.last_index)
    log, other_log = _whole_log(past, state)[:last], _whole_log(past, other)[:last]
    if log == other_log:
        return
    for position in range(last - 1, -1, -1):
        if log[position].term == other_log[position].term:
            if log[: position + 1] != other_log[: position + 1]:
                raise InvariantViolated(
                    LOG_MATCHING,
                    f"{state.server} and {other.server} both have entry {position + 1} of term "
                    f"{log[position].term}, but their logs differ at or before that index",
                )
            return


def describe_event(kind: str, state: State, message: Message | None, subject: str = "") -> str:
    """Describe an event for a counterexample. `subject` is the target of a membership change."""
    name = state.server
    if kind == "campaign":
        return f"{name} starts an election in term {state.hard.term + 1}"
    if kind == "propose":
        return f"{name}, leader of term {state.hard.term}, appends entry {state.last_index + 1}"
    if kind == "restart":
        return f"{name} crashes and restarts"
    if kind == "sync":
        return f"{name} completes an fsync"
    if kind == "leave":
        return f"{name}, which was removed, deletes its state"
    if kind == "trim":
        return f"{name} compacts its log before entry {_durable_applied_index(state)}"
    if kind == "heartbeat":
        return f"{name}, leader of term {state.hard.term}, sends heartbeats"
    if kind == "change":
        members = _next_members(state.members, subject)
        learners = f", learners: {' '.join(members.learners)}" if members.learners else ""
        return f"{name} changes the voters to {' '.join(members.voters)}{learners}"
    assert message is not None, "a delivery needs a message"
    suffix = " (a duplicate stays in flight)" if kind == "duplicate" else ""
    return f"{name} receives from {message.sender}: {describe_message(message)}{suffix}"


def describe_message(message: Message) -> str:
    """Return a one-line description of a Raft message."""
    match message:
        case RequestVote():
            log = f"last entry {message.last_index} of term {message.last_term}"
            return f"vote request for term {message.term}, {log}"
        case VoteReply():
            return f"vote {'granted' if message.is_granted else 'rejected'} in term {message.term}"
        case AppendEntries():
            terms = [f"{entry.index} (term {entry.term})" for entry in message.entries]
            detail = f"entries {', '.join(terms)}" if terms else "no entries"
            return f"term {message.term}, {detail} after {message.previous_index}"
        case AppendReply():
            if message.is_success:
                return f"term {message.term}, accepted up to {message.index}"
            return f"term {message.term}, rejected, try {message.index}"
        case InstallSnapshot():
            return f"term {message.term}, snapshot of {message.last_index} from {message.offset}"
        case SnapshotReply():
            detail = "installed" if message.is_installed else f"next byte {message.offset}"
            return f"term {message.term}, snapshot of {message.last_index}, {detail}"
        case TimeoutNow():
            return f"term {message.term}, campaign now"
