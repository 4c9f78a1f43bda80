"""A seeded random walk over a Raft group, with a shrunk counterexample that can be replayed.

    failure = random_walk(lambda: RaftHarness("abc", MyRaft), seed=7)
    if failure:
        print(failure)      # the harness calls that reproduce it, then the error

Each step delivers a message, proposes a command, fires a timer or restarts a server. Messages are
reordered, duplicated and lost, whereas the simulator's links preserve order, like TCP. A walk
can also read, delay fsyncs and wipe disks. It wipes them while two servers compete to lead.

After every step, Raft's five safety properties must hold (`invariants.py`), every committed entry
must be durable on a majority, and no read may be stale. A walk does not check liveness.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import Literal, NamedTuple

from kvcore.custom_code import CustomCodeError
from kvcore.raft.state import Role
from kvcore.structs import FrozenStruct
from kvcore.verify.invariants import InvariantViolated
from kvcore.verify.raft_harness import RaftHarness
from kvcore.verify.shrinking import remove_unneeded

_PHASE_STEPS = 25  # Each phase delays one server's messages, so that the logs diverge.
_RECENT_MESSAGES, _RECENT_RATE = 4, 0.8  # With uniform choices, few elections would finish.
_LOSS_RATE = _DUPLICATION_RATE = 0.1
_WEIGHTS = {"deliver": 75, "put": 10, "heartbeat": 8, "election": 5, "restart": 2}
_READ_WEIGHT, _SYNC_WEIGHT = 10, 60
_WIPE_RATE = 0.05  # per step in which a leader has a rival


class WalkFailure(FrozenStruct):
    """A counterexample found by `random_walk`.

    Attributes:
        error: The violated property, or the error that stopped a server.
        script: Python statements that raise the error, given a new harness named `group`.
        group: The harness after the last statement, with its trace and logs.
        steps: The steps that `repeat` takes.
    """

    error: InvariantViolated | CustomCodeError
    script: tuple[str, ...]
    group: RaftHarness
    steps: tuple["_WalkStep", ...]

    def repeat(self, group: RaftHarness) -> "WalkFailure | None":
        """Take the same steps on a new harness. A message that it never sends is skipped."""
        return _Walk(group).run(self.steps)

    def __str__(self) -> str:
        return "\n".join([*self.script, f"# {self.error}"])


class _MessageId(NamedTuple):
    """Identifies a message by the step that sent it, which survives removing other steps."""

    sender: str
    recipient: str
    step: int
    ordinal: int


class _WalkStep(NamedTuple):
    number: int
    action: Literal["deliver", "put", "read", "sync", "time_out", "restart", "wipe"]
    server: str
    message: _MessageId | None = None
    duplicate: bool = False


def random_walk(
    make_group: Callable[[], RaftHarness],
    seed: int,
    *,
    steps: int = 400,
    elections: bool = True,
    reads: bool = False,
    wipes: bool = False,
) -> WalkFailure | None:
    """Take random steps, and return a shrunk counterexample, or None if the group stays safe.

    Args:
        make_group: Returns an identical new harness on each call. If it has `auto_sync=False`, each
            fsync is a step of its own, so a restart can lose writes.
        seed: Determines the steps.
        steps: The maximum length of the walk.
        elections: If false, only a leader's timer fires. Use this for a fixed leader.
        reads: If true, leaders also receive linearizable reads.
        wipes: If true, servers can lose their disks. Only kvcore's Raft recovers from that.
    """
    walk, rng = _Walk(make_group()), Random(f"{seed}/walk")
    weights = dict(_WEIGHTS)
    if reads:
        weights["read"] = _READ_WEIGHT
    if not walk.group.auto_sync:
        weights["sync"] = _SYNC_WEIGHT
    kinds = rng.choices([*weights], [*weights.values()], k=steps)
    chosen = _choose_steps(walk, rng, kinds, elections)
    failure = walk.run(_add_wipes(walk.group, rng, chosen) if wipes else chosen)
    return None if failure is None else _shrink(make_group, walk.taken, failure)


class _Walk:
    """Applies steps to a harness, and records the equivalent script."""

    def __init__(self, group: RaftHarness) -> None:
        self.group = group
        self.taken: list[_WalkStep] = []
        self.deliverable: list[_MessageId] = []  # A lost message is one that is never delivered.
        self._in_flight: list[_MessageId] = []  # parallel to `group.in_flight`
        self._script: list[str] = []
        self._puts = 0
        self._label_new_messages(0)

    def run(self, steps: Iterable[_WalkStep]) -> WalkFailure | None:
        for step in steps:
            self.taken.append(step)
            try:
                self._apply(step)
                for check in ("check_commit_quorum", "check_reads"):
                    self._call(check, step.server)
                    self._script.pop()  # The script needs only a check that fails.
            except (InvariantViolated, CustomCodeError) as error:
                return WalkFailure(error, tuple(self._script), self.group, tuple(self.taken))
            self._label_new_messages(step.number)
        return None

    def _apply(self, step: _WalkStep) -> None:
        if step.message:
            self._deliver(step.message, step.duplicate)
        elif step.action == "put":
            self._puts += 1
            self._call("put", step.server, f"x={self._puts}")
        elif step.action == "read":
            if self.group.is_leader(step.server):  # Shrinking may have removed its election.
                self._call("read", step.server)
        elif step.action == "sync":
            self._call("sync", step.server, batches=1)
            self._call("flush", step.server)
        else:
            self._call(step.action, step.server)

    def _deliver(self, message: _MessageId, duplicate: bool) -> None:
        link = [other for other in self._in_flight if other[:2] == message[:2]]
        if message not in link:
            return  # Shrinking has removed the step that sent it.
        if not duplicate:
            self._in_flight.remove(message)
        self._call("deliver", *message[:2], skip=link.index(message), duplicate=duplicate)

    def _call(self, method: str, *args: str, **options: int) -> None:
        words = [f'"{arg}"' for arg in args]
        words += [f"{name}={value}" for name, value in options.items() if value]
        self._script.append(f"group.{method}({', '.join(words)})")
        getattr(self.group, method)(*args, **options)

    def _label_new_messages(self, step: int) -> None:
        counts: Counter[str] = Counter()
        for to, message in self.group.in_flight[len(self._in_flight) :]:
            counts[to] += 1
            self._in_flight.append(_MessageId(message.sender, to, step, counts[to]))
            self.deliverable.append(self._in_flight[-1])


def _choose_steps(
    walk: _Walk, rng: Random, kinds: list[str], elections: bool
) -> Iterator[_WalkStep]:
    names, delayed = walk.group.names, ""
    for number, kind in enumerate(kinds, 1):
        if number % _PHASE_STEPS == 0:
            delayed = rng.choice(["", *names])
        if kind == "deliver":
            yield from _choose_delivery(walk, rng, number, delayed)
        elif kind == "restart":
            yield _WalkStep(number, "restart", rng.choice(names))
        elif kind == "sync":
            if unsynced := [name for name in names if walk.group.servers[name].unsynced]:
                yield _WalkStep(number, "sync", rng.choice(unsynced))
        elif kind == "read":
            if leaders := walk.group.leaders:
                yield _WalkStep(number, "read", rng.choice(leaders))
        elif kind != "election" and (leaders := walk.group.leaders):
            yield _WalkStep(number, "put" if kind == "put" else "time_out", rng.choice(leaders))
        elif elections and kind != "put":
            yield _WalkStep(number, "time_out", rng.choice(names))


def _add_wipes(group: RaftHarness, rng: Random, steps: Iterable[_WalkStep]) -> Iterator[_WalkStep]:
    """Wipe a minority of the disks when a forgotten term or vote would matter most."""
    for step in steps:
        yield step
        rivals = [name for name in group.names if group[name].role in (Role.LEADER, Role.CANDIDATE)]
        if group.leaders and len(rivals) > 1 and rng.random() < _WIPE_RATE:
            name = rng.choice([name for name in group.names if name not in rivals] or rivals)
            wiped = {name, *(other for other in group.names if group[other].is_recovering)}
            if 2 * len(wiped) < len(group.names):
                yield _WalkStep(-step.number, "wipe", name)


def _choose_delivery(walk: _Walk, rng: Random, number: int, delayed: str) -> Iterator[_WalkStep]:
    messages = [m for m in walk.deliverable if delayed not in (m.sender, m.recipient)]
    if not messages:
        return
    message = rng.choice(messages[-_RECENT_MESSAGES:] if rng.random() < _RECENT_RATE else messages)
    duplicate = rng.random() < _DUPLICATION_RATE
    if not duplicate:
        walk.deliverable.remove(message)
    if rng.random() >= _LOSS_RATE:
        yield _WalkStep(number, "deliver", message.recipient, message, duplicate)


def _shrink(
    make_group: Callable[[], RaftHarness], steps: list[_WalkStep], failure: WalkFailure
) -> WalkFailure:
    def replay(candidate: list[_WalkStep]) -> WalkFailure | None:
        # Any violation will do: the shortest one is the easiest to debug.
        last_use = {step.message: step for step in candidate}
        return _Walk(make_group()).run(
            step._replace(duplicate=last_use[step.message] is not step) for step in candidate
        )

    while True:
        shorter, failure = remove_unneeded(steps, failure, replay)
        if len(shorter) == len(steps):
            return failure
        steps = shorter
