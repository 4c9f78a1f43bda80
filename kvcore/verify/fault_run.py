"""Fault-injection runs: clients and random faults against a simulated cluster.

    outcome = fault_run(seed=7)
    print(outcome)

A run creates a cluster with one bucket, which clients use while the nemesis injects faults. It then
heals all faults. Five things are checked:

    invariants   the properties of Raft Figure 3 hold after every iteration (`invariants.py`)
    history      the clients' results match the log (`history.py`) and are linearizable
                 (`linearizability.py`)
    safety       in the end, no two replicas contradict each other
    liveness     a leader is elected within `_LEADER_SECONDS`, every server serves clients, and
                 all replicas catch up within `_CONVERGENCE_SECONDS`
    service      the availability, health and lease guarantees of `service.py` hold

`draw_config` also draws the cluster, its bootstrap, the fault types and small size thresholds
(`thresholds.py`) from the seed. Its runs must recover without a further write (`quiet_end.py`).
docs/fault-model.md lists the faults that a cluster has to survive.

Runs are deterministic for a seed, so `fault_run(run.seed, run.config)` repeats a run. `shrink`
removes the faults that a failure doesn't need. Replace a rule or a factory to see which runs depend
on it.
"""

import asyncio
import gc
from asyncio import AbstractEventLoop
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from hashlib import sha256
from itertools import combinations
from random import Random
from typing import Any, get_args

import nats.errors
import nats.js.errors
from msgspec import Struct, field
from msgspec.structs import replace
from nats.js.errors import KeyNotFoundError

from kvcore.custom_code import CustomCodeError
from kvcore.jetstream.stream.stream import Stream
from kvcore.limits import SECOND_NS
from kvcore.nats import headers
from kvcore.node.effect_runner import SyncPolicy
from kvcore.node.node import Node
from kvcore.raft.custom import MakeConsensus
from kvcore.raft.state import State
from kvcore.sim.faults.interruptions import SnapshotInterrupter
from kvcore.sim.faults.nemesis import (
    DATA_LOSS,
    OPERATIONAL_FAULTS,
    WEIGHTS,
    Fault,
    FaultName,
    Nemesis,
    aim_faults,
    schedule,
)
from kvcore.sim.faults.operations import BucketEntry, History
from kvcore.sim.faults.server_faults import SHORT_HISTORY
from kvcore.sim.faults.ttl_workload import STREAM, TtlWorkload
from kvcore.sim.faults.workload import Workload, WorkloadConfig
from kvcore.sim.hosts.disk import SimulatedDisk
from kvcore.sim.hosts.host import SimulatedHost
from kvcore.sim.hosts.process import Factories
from kvcore.sim.hosts.views import ReplicaView
from kvcore.sim.simulation import FACTORIES, Simulation
from kvcore.sim.startup import Startup, draw_startup, is_one_cluster
from kvcore.structs import FrozenStruct, repr_without
from kvcore.trace import Trace
from kvcore.verify.history import HistoryViolation, check_history
from kvcore.verify.injected_bugs import Bug, inject_bug, no_bug
from kvcore.verify.invariants import Invariants, InvariantViolated
from kvcore.verify.linearizability import check_linearizability
from kvcore.verify.quiet_end import create_idle_bucket, describe_unfinished_work
from kvcore.verify.service import ServiceObserver
from kvcore.verify.shrinking import remove_unneeded
from kvcore.verify.thresholds import draw_thresholds, set_thresholds

_LEADER_SECONDS = 2.0
_CONVERGENCE_SECONDS = 30.0
_BOOTSTRAP_SECONDS = 10.0
_WATCH_SECONDS = 30.0  # nats-py restarts a silent watch within 20 s
_STEP_SECONDS = 0.05
_GC_THRESHOLD_COUNT = 100_000  # allocations between garbage collections
_HANG_NS = 600 * SECOND_NS


class FaultRunConfig(FrozenStruct):
    """The cluster, workload and faults of a fault-injection run.

    `faults` maps fault types to relative weights, and `count` is the number of faults to inject.
    """

    servers: int = 3
    replicas: int = 3
    storage: str = "file"
    sync: SyncPolicy = "always"
    faults: Mapping[FaultName, int] = field(default_factory=lambda: WEIGHTS)
    count: int = 4
    duration_range: tuple[float, float] = (0.3, 1.2)  # seconds, see `nemesis.schedule`
    between: tuple[float, float] = (0.2, 0.8)
    is_aimed: bool = False  # whether most faults wait for an event, see `nemesis.aim_faults`
    fault_free_seconds: float = 0.3  # before the first fault and after the last
    operations: int = 220  # clients continue until they have issued at least this many
    work: WorkloadConfig = field(default_factory=WorkloadConfig)
    rules: Mapping[str, Callable[..., Any]] = {}  # keyword arguments for `Simulation.swap`
    factories: Factories = FACTORIES
    consensus: MakeConsensus | None = None  # instead of kvcore's own Raft
    check_invariants: bool = True  # whether to check the invariants
    has_ttl_workload: bool = False  # whether a client also uses messages with a time to live
    schedule: Sequence[Fault] | None = None  # a fixed schedule instead of a random one
    startup: Startup | None = None  # None: all servers start at once and know the members
    bug: Bug = no_bug  # see `injected_bugs.py`
    thresholds: Mapping[str, int] = {}  # values that replace the defaults, see `thresholds.py`
    interruptions: int = 0  # the most snapshot transfers to interrupt
    stops_clients_early: bool = False  # whether the clients stop during the last fault
    ends_quietly: bool = False  # whether to add an idle bucket and the checks of `quiet_end.py`

    def __repr__(self) -> str:
        return repr_without(self, "bug")


OPERATIONAL_CONFIG = FaultRunConfig(
    servers=4,
    work=WorkloadConfig(clients=4, watchers=0, pause=0.15),
    faults=OPERATIONAL_FAULTS,
    count=5,
    duration_range=(0.3, 1.5),
    between=(0.2, 1.0),
    is_aimed=True,
    has_ttl_workload=True,
)


def draw_config(seed: int) -> FaultRunConfig:
    """Draw a run's parameters and a subset of the fault types from its seed (swarm testing).

    With every fault type enabled, faults mask each other and rarely repeat within a run.

    Example:
        >>> outcome = fault_run(7, draw_config(7))
    """
    rng = Random(f"swarm {seed}")
    servers = rng.choice((3, 3, 4, 5))
    replicas = rng.choice((1, 2, 3, 3, 3, servers))
    # With fewer than three replicas, no majority survives the loss of a disk.
    names = [name for name in get_args(FaultName) if replicas > 2 or name not in DATA_LOSS]
    watch_rng = Random(f"watchers {seed}")
    has_quiet_watchers = watch_rng.random() < 0.6
    rare_rng = Random(f"rare code {seed}")
    has_small_thresholds = rare_rng.random() < 0.8
    return FaultRunConfig(
        servers=servers,
        replicas=replicas,
        startup=draw_startup(rng, servers),
        faults={name: rng.randint(1, 4) for name in rng.sample(names, rng.randint(2, 8))},
        count=rng.randint(3, 6),
        duration_range=(0.3, rng.choice((1.0, 2.0, 4.0))),
        between=(0.1, rng.choice((0.5, 1.5))),
        is_aimed=True,
        operations=100,
        work=WorkloadConfig(
            clients=rng.randint(2, 4),
            watchers=rng.choice((0, 0, 1)),
            keys=rng.choice((5, 10)),
            pause=rng.choice((0.15, 0.3)),
            direct=rng.random() < 0.5,
            has_ids=rng.random() < 0.3,
            has_quiet_watchers=has_quiet_watchers,
            limits_consumers=has_quiet_watchers and watch_rng.random() < 0.5,
        ),
        has_ttl_workload=rng.random() < 0.3,
        thresholds=draw_thresholds(seed) if has_small_thresholds else {},
        interruptions=rare_rng.choice((0, 1, 3)) if has_small_thresholds else 0,
        stops_clients_early=rare_rng.random() < 0.4,
        ends_quietly=True,
    )


class FaultRunResult(Struct):
    """The result of a fault-injection run. `violations` is empty if every check passed."""

    seed: int
    config: FaultRunConfig = field(default_factory=FaultRunConfig)
    faults: Sequence[Fault] = ()
    injected: Sequence[str] = ()
    history: History = field(default_factory=History)
    log: Sequence[BucketEntry] = ()
    leaders: int = 0  # the number of elections won in the bucket's group
    violations: list[HistoryViolation] = []
    simulation: Simulation | None = None  # the finished simulation; `player(outcome)` replays it
    error_seconds: float | None = None  # virtual time of the first uncaught error
    error: BaseException | None = None  # that error; raise it to debug it

    def on_exception(self, loop: AbstractEventLoop, context: dict[str, Any]) -> None:
        """Record an uncaught event-loop error, usually a failed assertion, as a violation."""
        error = context.get("exception")
        if self.error_seconds is None:
            self.error_seconds, self.error = loop.time(), error
        if isinstance(error, CustomCodeError):
            self.violations.append(HistoryViolation("consensus", f"{context['message']}: {error}"))
            return
        text = f"{type(error).__name__}: {error}" if error else str(context.get("message"))
        self.violations.append(HistoryViolation("assertion", text))

    @property
    def has_failed_consensus(self) -> bool:
        """Whether a custom consensus implementation failed, which ends the run."""
        return any(violation.kind == "consensus" for violation in self.violations)

    @property
    def lost(self) -> int:
        """The number of acknowledged writes that are not in the log."""
        return sum(violation.kind == "lost" for violation in self.violations)

    def __str__(self) -> str:
        if not self.violations:
            return self.summarize()
        ending = f"Run it again: {self.command}" if self.command else f"Faults: {self._schedule}"
        return f"{self.summarize()}\n{ending}"

    def summarize(self) -> str:
        """Format the faults and the operation counts on one line, and then each violation."""
        history = self.history
        summary = (
            f"seed {self.seed}: {', '.join(self.injected)}; {len(history.operations)} operations, "
            f"{history.count('ok')} ok, {history.count('refused')} refused, "
            f"{history.count('unknown')} unknown"
            + (f"; {self.leaders} leaders" if self.leaders else "")  # not counted for a custom Raft
        )
        if not self.violations:
            return f"{summary}\nno violation"
        return "\n".join([summary, *map(str, self.violations)])

    def digest(self) -> str:
        """Return a hash of the trace and history. Identical runs have the same hash."""
        records = self.simulation.records if self.simulation else ()
        lines = [record.line() for record in records]
        lines += [operation.line() for operation in self.history.operations]
        checksum = sha256("\n".join(lines).encode()).hexdigest()
        return f"sha256 of the trace: {checksum[:16]}"

    @property
    def _schedule(self) -> str:
        return ", ".join(map(str, self.faults))

    @property
    def command(self) -> str:
        """The shell command that reproduces this run, or "" for a custom config."""
        config = replace(self.config, schedule=None)
        presets = {
            "": FaultRunConfig(),
            " --operational": OPERATIONAL_CONFIG,
            " --swarm": draw_config(self.seed),
        }
        for flag, candidate in presets.items():
            if config == candidate:
                return f'kvcore sim{flag} --seed {self.seed} --faults "{self._schedule}"'
        return ""


class InvariantObserver:
    """An invariant checker for all Raft groups of a simulation. It stops at the first violation."""

    def __init__(self) -> None:
        self.violation: InvariantViolated | None = None
        self._invariants = defaultdict[int, Invariants](Invariants)  # by group id
        self._seen: dict[tuple[int, str], State] = {}  # by group id and server

    def check(self, host: SimulatedHost) -> None:
        """Check the invariants of every group on one server."""
        if self.violation is not None or not isinstance(host.node, Node):
            return
        if not host.has_own_disk:
            return  # its logs have another history; any damage shows on the other servers
        try:
            for group in host.node.groups.values():
                state = group.raft.state
                if self._seen.get((group.gid, host.name)) is not state:
                    self._seen[group.gid, host.name] = state
                    self._invariants[group.gid].observe({host.name: state})
        except InvariantViolated as violation:
            self.violation = violation


def watch_invariants(simulation: Simulation) -> InvariantObserver:
    """Start checking all groups' Raft invariants after every event-loop iteration."""
    observer = InvariantObserver()
    for host in simulation.hosts.values():
        host.on_iteration = partial(observer.check, host)
    return observer


def fault_run(seed: int, config: FaultRunConfig | None = None) -> FaultRunResult:
    """Run a workload with injected faults on a simulated cluster, and check the result.

    The same seed and config always give the same run. Failed checks are listed in the result's
    `violations`.
    """
    config = config or FaultRunConfig()
    outcome = FaultRunResult(seed, config)
    stray_disks = _make_stray_disks(seed, config)

    with (
        inject_bug(partial(set_thresholds, config.thresholds)),
        inject_bug(config.bug),
        _reduce_gc_frequency(),
        Simulation(
            config.servers,
            seed,
            sync=config.sync,
            factories=config.factories,
            consensus=config.consensus,
            configure=config.startup.configure if config.startup else lambda node: node,
            autostart=config.startup is None,
        ) as simulation,
    ):
        observer = watch_invariants(simulation) if config.check_invariants else None
        simulation.loop.set_exception_handler(outcome.on_exception)
        simulation.loop.stall_cpu_ns = _HANG_NS
        simulation.run(_run(simulation, config, stray_disks, outcome))
    outcome.simulation = simulation

    if observer is not None and observer.violation is not None:
        outcome.violations.append(HistoryViolation("invariant", str(observer.violation)))
    if outcome.has_failed_consensus:
        return outcome
    outcome.leaders = _count_elections(
        simulation.records.without_messages(), f"KV_{config.work.bucket}"
    )

    # An "edit" fault may lower the history limit for a while. The revisions that this removes must
    # not count as lost writes.
    kept = config.work.history_limit
    if any(fault.name == "edit" for fault in outcome.faults):
        kept = min(kept, SHORT_HISTORY)
    outcome.violations += check_history(outcome.history, outcome.log, kept=kept)
    verdict = check_linearizability(outcome.history)
    if verdict.result == "invalid":
        outcome.violations.append(
            HistoryViolation("linearizability", verdict.reason, verdict.counterexample)
        )
    return outcome


def _make_stray_disks(seed: int, config: FaultRunConfig) -> dict[str, SimulatedDisk]:
    """Run another cluster with the same server and bucket names, and return its disks."""
    if "stray-store" not in (*config.faults, *(fault.name for fault in config.schedule or ())):
        return {}

    async def fill_bucket(other: Simulation) -> None:
        jetstream = (await other.connect()).jetstream()
        bucket = await jetstream.create_key_value(
            bucket=config.work.bucket, replicas=config.servers
        )
        for number in range(Random(f"stray {seed}").randrange(100)):
            await bucket.put(f"k{number % config.work.keys}", b"stray")

    names = tuple(f"n{number + 1}" for number in range(config.servers))
    startup = Startup(dict.fromkeys(names, names))
    with (
        inject_bug(config.bug),
        Simulation(names=names, seed=~seed, configure=startup.configure) as other,
    ):
        other.run(fill_bucket(other))
    return {name: host.disk for name, host in other.hosts.items()}


@contextmanager
def _reduce_gc_frequency() -> Iterator[None]:
    """Collect garbage less often, because a run keeps most of the objects it allocates."""
    before = gc.get_threshold()
    gc.set_threshold(_GC_THRESHOLD_COUNT, *before[1:])
    try:
        yield
    finally:
        gc.set_threshold(*before)


def shrink(outcome: FaultRunResult) -> FaultRunResult:
    """Minimize a failing run by removing each fault that the failure doesn't need."""
    kinds = {violation.kind for violation in outcome.violations}

    def rerun(faults: list[Fault]) -> FaultRunResult | None:
        result = fault_run(outcome.seed, replace(outcome.config, schedule=faults))
        return result if kinds & {violation.kind for violation in result.violations} else None

    return remove_unneeded(list(outcome.faults), outcome, rerun, chunk_size=1)[1]


async def _run(
    simulation: Simulation,
    config: FaultRunConfig,
    stray_disks: Mapping[str, SimulatedDisk],
    outcome: FaultRunResult,
) -> None:
    if config.startup is not None:
        await config.startup.start_servers(simulation)
        if not await _wait_until(partial(is_one_cluster, simulation), _BOOTSTRAP_SECONDS):
            text = f"the servers did not form one cluster: {config.startup}"
            outcome.violations.append(HistoryViolation("bootstrap", text))
            return
    try:
        await _run_workload_with_faults(simulation, config, stray_disks, outcome)
    except (nats.errors.Error, nats.js.errors.Error, ConnectionError) as error:
        if config.consensus is None:
            raise
        if not outcome.has_failed_consensus:
            text = f"the bucket can't be used: no server leads, or nothing is committed ({error!r})"
            outcome.violations.append(HistoryViolation("consensus", text))


async def _run_workload_with_faults(
    simulation: Simulation,
    config: FaultRunConfig,
    stray_disks: Mapping[str, SimulatedDisk],
    outcome: FaultRunResult,
) -> None:
    # The prefix is an arbitrary salt. Stored outputs and graded exercises depend on its value.
    rng = Random(f"storm {outcome.seed}")
    workload = Workload(simulation.connect, lambda: simulation.now, rng, config.work)
    outcome.history = workload.history
    group = f"KV_{config.work.bucket}"
    await workload.create(replicas=config.replicas, storage=config.storage)
    if config.ends_quietly:
        await create_idle_bucket(simulation, config.replicas)
    for name in simulation.hosts if config.rules else ():
        simulation.swap(name, **config.rules)
    await workload.start()

    ttl_workload = TtlWorkload(simulation.connect, lambda: simulation.elapsed, config.replicas)
    subjects = {group: f"$KV.{config.work.bucket}.key"}
    if config.has_ttl_workload:
        await ttl_workload.start()
        subjects[STREAM] = "lease.1"
    service = ServiceObserver(simulation, subjects)

    outcome.faults = _choose_faults(rng, config, outcome.seed)
    nemesis = Nemesis(simulation, group, outcome.faults, stray_disks)
    if config.work.has_quiet_watchers:
        await workload.start_quiet_watchers(outcome.faults)
        nemesis.before_inject = workload.write_around
    if config.work.limits_consumers:
        await workload.limit_consumers()
    interrupter = SnapshotInterrupter(simulation, outcome.seed, config.interruptions)
    await _inject_faults(nemesis, interrupter, workload, outcome)
    await workload.stop()
    if outcome.has_failed_consensus:
        return

    if config.has_ttl_workload:
        await ttl_workload.stop()
    service.stop()
    service.check_leases(ttl_workload.reads)
    outcome.violations += service.violations.values()

    # This check comes before `_check_servers_respond`, whose requests could wake a stuck server and
    # hide the bug.
    if config.ends_quietly:
        await _check_quiet_end(simulation, outcome)
    await interrupter.stop()
    outcome.injected = [*outcome.injected, *interrupter.injected]
    await _check_servers_respond(simulation, config, outcome)
    await _wait_for_convergence(simulation, group, config, outcome)
    await workload.wait_for_watchers(outcome.log, _WATCH_SECONDS)


async def _inject_faults(
    nemesis: Nemesis, interrupter: SnapshotInterrupter, workload: Workload, outcome: FaultRunResult
) -> None:
    """Inject and heal the faults, and return when the clients should stop."""
    config = outcome.config

    def stop_clients_during_last_fault(_fault: str, _server: str) -> None:
        if len(nemesis.injected) + 1 == len(nemesis.faults):
            seconds = min(fault.duration for fault in nemesis.faults) / 2
            asyncio.get_running_loop().call_later(seconds, workload.request_stop)

    if config.stops_clients_early:
        nemesis.on_inject = stop_clients_during_last_fault
    await asyncio.sleep(config.fault_free_seconds)
    await nemesis.run()
    outcome.injected = nemesis.injected
    if outcome.has_failed_consensus:
        return
    async with interrupter.lock:
        await _wait_for_leader(nemesis.simulation, nemesis.group, outcome)
    await asyncio.sleep(config.fault_free_seconds)
    operations = workload.history.operations
    while len(operations) < config.operations and not workload.is_stopping:  # noqa: ASYNC110
        await asyncio.sleep(_STEP_SECONDS)  # polls in virtual time


async def _check_quiet_end(simulation: Simulation, outcome: FaultRunResult) -> None:
    await _wait_until(lambda: not any(describe_unfinished_work(simulation)), _CONVERGENCE_SECONDS)
    for text in describe_unfinished_work(simulation):
        outcome.violations.append(HistoryViolation("liveness", f"without further writes, {text}"))


def _choose_faults(rng: Random, config: FaultRunConfig, seed: int) -> Sequence[Fault]:
    # Drawn even for a replay, because the workload shares `rng`.
    drawn = schedule(
        rng,
        config.count,
        faults=config.faults,
        duration_range=config.duration_range,
        between=config.between,
    )
    if config.schedule is not None:
        return config.schedule
    return aim_faults(Random(f"aim {seed}"), drawn) if config.is_aimed else drawn


async def _wait_for_leader(simulation: Simulation, group: str, outcome: FaultRunResult) -> None:
    if not await _wait_until(lambda: simulation.leader(group) != "", _LEADER_SECONDS):
        text = f"no leader within {_LEADER_SECONDS:g} s of the heal"
        outcome.violations.append(HistoryViolation("liveness", text))


async def _check_servers_respond(
    simulation: Simulation, config: FaultRunConfig, outcome: FaultRunResult
) -> None:
    """Check that every server can serve a bucket read and, if enabled, a lease write."""
    for host in simulation.hosts.values():
        url = f"nats://{host.name}:{host.config.port}"
        client = await simulation.connect(servers=[url], name="reader")
        js = client.jetstream(timeout=0.5)
        deadline = simulation.elapsed + _LEADER_SECONDS * SECOND_NS
        while True:
            try:
                await js.stream_info(f"KV_{config.work.bucket}")
                if config.has_ttl_workload:
                    await js.publish("lease.last", b"v", headers={"Nats-TTL": "1s"})
                await (await js.key_value(config.work.bucket)).get("missing")
            except KeyNotFoundError:
                break
            except (nats.errors.Error, nats.js.errors.Error, TimeoutError) as error:
                if simulation.elapsed > deadline:
                    text = f"clients of {host.name} get {type(error).__name__}"
                    outcome.violations.append(HistoryViolation("liveness", text))
                    break
            await asyncio.sleep(_STEP_SECONDS)
        await client.close()


async def _wait_for_convergence(
    simulation: Simulation, group: str, config: FaultRunConfig, outcome: FaultRunResult
) -> None:
    def is_equal() -> bool:
        logs = _read_replica_logs(simulation, group)
        applied = [view.applied for view in simulation.views(group)]
        return (
            len(logs) == config.replicas
            and len(dict.fromkeys(applied)) == 1
            and simulation.leader(group) != ""
            and all(log == next(iter(logs.values())) for log in logs.values())
        )

    if not await _wait_until(is_equal, _CONVERGENCE_SECONDS):
        outcome.violations.append(_explain_divergence(simulation, group, config.replicas))
    logs = _read_replica_logs(simulation, group)
    leader = simulation.leader(group)
    outcome.log = logs.get(leader) or max(logs.values(), key=len, default=[])


def _explain_divergence(simulation: Simulation, group: str, replicas: int) -> HistoryViolation:
    """Return a safety violation if replicas contradict each other, or else a liveness violation."""
    buckets = _read_replica_logs(simulation, group)
    views = [view for view in simulation.views(group) if view.server in buckets]
    for first, second in combinations(views, 2):
        conflict = _find_conflict(first, second)
        # A replica that lags behind may lack any message, or have one that was removed later.
        if not conflict and first.applied == second.applied:
            conflict = _find_different_message(buckets[first.server], buckets[second.server])
        if conflict:
            return HistoryViolation("safety", f"{first.server} and {second.server} {conflict}")

    if len(buckets) != replicas:
        problem = f"the bucket has {len(buckets)} running replicas instead of {replicas}"
    elif not simulation.leader(group):
        problem = "there is no leader"
    else:
        problem = ", ".join(f"{view.server} has applied entry {view.applied}" for view in views)
    return HistoryViolation("liveness", f"{_CONVERGENCE_SECONDS:g} s after the heal, {problem}")


def _find_conflict(first: ReplicaView, second: ReplicaView) -> str:
    terms = {entry.index: entry.term for entry in first.log if entry.is_committed}
    for entry in second.log:
        if entry.is_committed and (term := terms.get(entry.index, entry.term)) != entry.term:
            return (
                f"committed different entries at #{entry.index}, of terms {term} and {entry.term}"
            )
    return ""


def _find_different_message(first: list[BucketEntry], second: list[BucketEntry]) -> str:
    revision = min((entry.revision for entry in set(first) ^ set(second)), default=None)
    if revision is None:
        return ""
    texts = (
        next((repr(entry) for entry in bucket if entry.revision == revision), "nothing")
        for bucket in (first, second)
    )
    return f"store different messages at revision {revision}: {' and '.join(texts)}"


async def _wait_until(condition: Callable[[], bool], seconds: float) -> bool:
    for _ in range(round(seconds / _STEP_SECONDS)):
        if condition():
            return True
        await asyncio.sleep(_STEP_SECONDS)
    return condition()


def _read_replica_logs(simulation: Simulation, group: str) -> dict[str, list[BucketEntry]]:
    """Return the bucket's entries on each running replica, by server name."""
    return {
        name: read_bucket_entries(host, group)
        for name, host in simulation.hosts.items()
        if isinstance(host.node, Node) and group in host.node.groups
    }


def read_bucket_entries(host: SimulatedHost, group: str) -> list[BucketEntry]:
    """Return a bucket's entries as stored on one server."""
    assert isinstance(host.node, Node)
    stream = host.node.groups[group].machine
    assert isinstance(stream, Stream)
    prefix_length = len(f"$KV.{group.removeprefix('KV_')}.")
    entries = []
    for sequence in stream.messages.sequences():
        message = stream.messages.get(sequence)
        if message is not None:
            operation = headers.find(message.header, b"KV-Operation") if message.header else None
            key = message.subject[prefix_length:]
            entries.append(BucketEntry(sequence, key, message.payload, operation or ""))
    return entries


def _count_elections(records: Iterable[Trace], group: str) -> int:
    return sum(
        record.kind == "role"
        and record.fields.get("group") == group
        and record.fields.get("role") == "leader"
        for record in records
    )
