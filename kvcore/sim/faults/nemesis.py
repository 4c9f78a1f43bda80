"""Inject faults into a simulated cluster on a random schedule, like Jepsen's nemesis.

A schedule is a list of faults, each with a start time and a duration after which it is undone. It
is generated from the seed before the run, so it can be printed, shrunk and replayed. The target
server is chosen when the fault starts, and is usually the group's leader.

    crash        kills the process and restarts it later
    power-cut    cuts the host's power, which may lose unsynced data
    outage       cuts the power of two hosts, or all of them, at once
    pause        suspends the process and resumes it later
    isolate      partitions one server from the others
    partition    splits the servers into two random groups
    one-way-cut  drops traffic between two servers in one direction
    bridge       splits the servers into two halves, with one server connected to both
    ring         lets each server reach only its two neighbors
    slow-links   adds up to 0.1 s of latency to a server's links
    disk         fails the next write or fsync; the server stops and is restarted
    slow-disk    adds up to 0.3 s of latency to each fsync on one disk
    full-disk    temporarily leaves little or no free space on a disk
    step-down    makes the leader transfer leadership
    clock        steps one or all clocks by up to an hour, and back later
    drift        makes a host's clock run up to 5% fast or slow
    remove       crashes a server, removes it from the cluster and restarts it later
    edit         temporarily lowers a bucket limit, and may add a replica
    new-disk     restarts a server with an empty disk, at most once per schedule; just a crash
                 in a two-server cluster, which cannot elect a leader after losing a disk
    torn-crash   crashes a server, or cuts its power, between two effects of a loop iteration
    cold-start   like new-disk, but all servers stop, and the emptied one runs alone at first
    damage-file  like new-disk, but truncates, zeroes, corrupts or deletes just one file; if the
                 server then refuses to start, it gets an empty disk
    swap-stores  restarts two servers with each other's stores
    reuse-store  removes a server, and restarts another one with the removed member's store
    stray-store  restarts a server with the store of its namesake in another cluster
    stall-disks  delays every fsync on all servers by up to 2 s, and restarts the leader
    stall-links  the same for every message between servers

These faults target an application process (`application.py`):

    app-kill       kills the process and restarts it later
    app-terminate  sends SIGTERM, and restarts the process later; it has at least 30 s to exit
    app-pause      suspends the process and resumes it later
    app-partition  partitions the process from all servers
    app-reset      resets its connections

Faults may overlap. An aimed fault waits from its start time for an event (`triggers.py`), such as
a process's second request. `read_faults` parses the printed form:

    isolate leader at 0.473 for 1.5 seed 21345
    app-pause app2 at 3.5 for 12.0 on request 2

`workload.py` provides the clients, and `kvcore.verify` checks the outcome.
"""

import asyncio
import json
import math
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import permutations
from random import Random
from typing import Any, Literal, TypeAlias, cast, get_args

import nats.errors
from msgspec.structs import replace

from kvcore.limits import MIB, SECOND_NS
from kvcore.node.node import Node
from kvcore.sim.faults.triggers import REQUEST_TRIGGERS, Trigger, wait_for_trigger
from kvcore.sim.hosts.disk import SimulatedDisk
from kvcore.sim.hosts.host import HostState
from kvcore.sim.hosts.views import META, collect_group_names
from kvcore.sim.runtime.application import ApplicationProcess
from kvcore.sim.simulation import Simulation
from kvcore.storage.base import DamagedStoreError, StorageError
from kvcore.structs import FrozenStruct

FaultName: TypeAlias = Literal[
    "crash",
    "power-cut",
    "outage",
    "pause",
    "isolate",
    "partition",
    "one-way-cut",
    "bridge",
    "ring",
    "slow-links",
    "slow-disk",
    "disk",
    "full-disk",
    "step-down",
    "clock",
    "drift",
    "remove",
    "edit",
    "new-disk",
    "torn-crash",
    "cold-start",
    "swap-stores",
    "reuse-store",
    "stray-store",
    "stall-disks",
    "stall-links",
    "damage-file",
]
AppFaultName: TypeAlias = Literal[
    "app-kill", "app-terminate", "app-pause", "app-partition", "app-reset"
]
AnyFaultName: TypeAlias = FaultName | AppFaultName
APP_FAULTS: tuple[AppFaultName, ...] = get_args(AppFaultName)
_ALL_FAULTS: tuple[AnyFaultName, ...] = (*get_args(FaultName), *APP_FAULTS)
_SCENARIO_WEIGHTS: Mapping[AnyFaultName, int] = {
    "app-kill": 3,
    "app-terminate": 1,
    "app-pause": 3,
    "app-partition": 2,
    "app-reset": 1,
    "crash": 3,
    "pause": 1,
    "isolate": 2,
    "step-down": 1,
}
WEIGHTS: Mapping[FaultName, int] = {
    "crash": 4,
    "power-cut": 3,
    "outage": 1,
    "pause": 2,
    "isolate": 4,
    "partition": 2,
    "one-way-cut": 2,
    "disk": 2,
    "full-disk": 2,
    "step-down": 2,
}
OPERATIONAL_FAULTS: Mapping[FaultName, int] = {  # events in the life of a long-running cluster
    **{name: weight for name, weight in WEIGHTS.items() if name != "outage"},
    "clock": 4,
    "drift": 2,
    "remove": 3,
    "edit": 3,
    "new-disk": 1,
}
PARTIAL_FAULTS: Mapping[FaultName, int] = {  # partial partitions and slowdowns
    "one-way-cut": 1,
    "bridge": 2,
    "ring": 2,
    "slow-links": 2,
    "slow-disk": 2,
}
_STOPS_LEADER: tuple[FaultName, ...] = ("crash", "power-cut", "isolate", "step-down")
DATA_LOSS: tuple[FaultName, ...] = ("new-disk", "cold-start", "damage-file")
_WRONG_STORES = ("swap-stores", "reuse-store", "stray-store")
_REMOVALS: tuple[FaultName, ...] = ("remove", "reuse-store")
_STALLS = ("stall-disks", "stall-links")
_STALL_SECONDS = (0.3, 2.0)
STALLED_ELECTION_SECONDS = 60.0  # the longest that an election may take during a stall
_LEADER_SHARE = 0.6
_ALL_CLOCKS_SHARE = 0.3  # fraction of clock faults that affect all hosts
_DRIFT_PPM = 50_000
SHORT_HISTORY = 4  # revisions per key
_LOWER_LIMITS = ({"max_msgs_per_subject": SHORT_HISTORY}, {"max_msg_size": 4})  # while edited
_MAX_API_ATTEMPTS = 10
_LATE_REQUEST_SECONDS = 2.0
_RETRY_SECONDS = 0.1
_ELECTION_SECONDS = 0.7
_MAX_LINK_DELAY_SECONDS = 0.1
_MAX_SYNC_DELAY_SECONDS = 0.3
_PARTITIONS = ("isolate", "partition", "one-way-cut", "bridge", "ring")
_GRACE_SECONDS = 30.0  # between SIGTERM and SIGKILL, as in Kubernetes
_WARM_UP_SECONDS = 1.0  # lets an application connect and create its streams
_DOWN_STATES = (HostState.CRASHED, HostState.POWERED_OFF)
_CAUSES: Mapping[Trigger, tuple[FaultName, ...]] = {  # the faults that often lead to each event
    "on election": (*_STOPS_LEADER, "outage", "pause", "partition", "one-way-cut", "torn-crash"),
    "on snapshot": (*DATA_LOSS, *_REMOVALS, "edit"),
    "on membership": (*_REMOVALS, "edit"),
}
_AIMED_SHARE = 0.75
_AIMED_PAUSE_SHARE = 0.3  # a lease often expires during slow work, which sends no request
_MAX_REQUEST_COUNT = 6
_REQUEST_WAIT_SECONDS, _EVENT_WAIT_SECONDS = 10.0, 3.0  # an aimed fault then starts anyway
_MAX_AIM_DELAY_SECONDS = 0.05


class Fault(FrozenStruct):
    """A scheduled fault. Times are in seconds, and `seed` determines its random details.

    `process` names the target of an application fault. If it is empty, the seed selects one.
    With a `trigger`, the fault waits from `at` until that event has happened `count` times.
    """

    at: float
    name: AnyFaultName
    duration: float
    is_at_leader: bool
    seed: int
    process: str = ""
    trigger: Trigger | None = None
    count: int = 1

    def __str__(self) -> str:
        where = self.process or ("leader" if self.is_at_leader else "any")
        seed = "" if self.process and not self.seed else f" seed {self.seed}"
        trigger = f" {self.trigger} {self.count}" if self.trigger else ""
        return f"{self.name} {where} at {self.at} for {self.duration}{seed}{trigger}"


_NUMBER = r"((?:\d+\.?\d*|\.\d+)(?:e[-+]\d+)?)"
_TRIGGERS = "|".join(get_args(Trigger))
_FAULT = re.compile(
    rf"([a-z-]+) ([\w.-]+) at {_NUMBER} for {_NUMBER}(?: seed (\d+))?"
    rf"(?: ({_TRIGGERS}) ([1-9]\d*))?"
)


def read_faults(text: str) -> list[Fault]:
    """Parse a comma-separated list of faults in their printed form.

    Raises:
        ValueError: A fault is malformed or has an unknown name.
    """
    faults = []
    for spec in filter(None, (part.strip() for part in text.split(","))):
        match = _FAULT.fullmatch(spec)
        name = next((name for name in _ALL_FAULTS if match and name == match[1]), None)
        process = match[2] if match and match[2] not in ("leader", "any") else ""
        if match is None or name is None or (process and name not in APP_FAULTS):
            form = f"NAME leader|any at SECONDS for SECONDS [seed NUMBER] [{_TRIGGERS} NUMBER]"
            names = ", ".join(_ALL_FAULTS)
            raise ValueError(
                f"{spec!r} is not a valid fault. Expected {form}, with a NAME from: {names}. "
                "An application fault can name its process in place of leader|any."
            )
        is_at_leader = match[2] == "leader"
        at, duration, seed = float(match[3]), float(match[4]), int(match[5] or 0)
        trigger, count = cast("Trigger | None", match[6]), int(match[7] or 1)
        if trigger == "before request" and name != "app-kill":
            raise ValueError(f"{spec!r} is not a valid fault. Only app-kill can come {trigger}.")
        faults.append(Fault(at, name, duration, is_at_leader, seed, process, trigger, count))
    return faults


def schedule(
    rng: Random,
    count: int,
    *,
    faults: Mapping[FaultName, int] = WEIGHTS,
    duration_range: tuple[float, float] = (0.3, 1.5),
    between: tuple[float, float] = (0.2, 1.2),
) -> list[Fault]:
    """Generate `count` random faults by weight. The first one always deposes the leader.

    `duration_range` bounds each fault's duration, and `between` the interval between fault starts,
    in seconds.
    """
    names, weights = list(faults), list(faults.values())
    stops_leader = [name for name in names if name in _STOPS_LEADER]
    scheduled: list[Fault] = []
    at = 0.0
    for number in range(count):
        at += rng.uniform(*between)
        name = rng.choices(names, weights)[0]
        duration, is_at_leader = rng.uniform(*duration_range), rng.random() < _LEADER_SHARE
        if number == 0 and stops_leader:
            name, duration, is_at_leader = rng.choice(stops_leader), duration_range[1], True
        if name in DATA_LOSS and any(fault.name in DATA_LOSS for fault in scheduled):
            name = "crash"  # losing two disks can legitimately lose acknowledged writes
        scheduled.append(Fault(at, name, duration, is_at_leader, rng.getrandbits(32)))
        at += _ELECTION_SECONDS if number == 0 else 0  # allow time to elect a new leader
    return scheduled


def select_scenario_faults(
    names: Sequence[str] | None, servers: int, processes: Sequence[str]
) -> dict[AnyFaultName, int]:
    """Return the weights of the named faults, or of the default faults for an application test.

    Raises:
        ValueError: A fault is unknown, or needs more servers or an application process.
    """
    # These depend on the bucket and the disks of a `fault_run`.
    excluded = ["edit", "remove", *DATA_LOSS, *_WRONG_STORES, *_STALLS]
    if servers == 1:
        excluded += [*_PARTITIONS, "slow-links", "step-down"]
    if not processes:
        excluded += APP_FAULTS
    available = [name for name in _ALL_FAULTS if name not in excluded]
    if names is None:
        return {name: weight for name, weight in _SCENARIO_WEIGHTS.items() if name in available}
    if isinstance(names, str):
        names = [name.strip() for name in names.split(",")]
    for name in names:
        if name not in available:
            hint = "call sim.spawn() first, or " if name in APP_FAULTS else ""
            raise ValueError(
                f"The fault {name!r} is not available; {hint}choose from {', '.join(available)}."
            )
    return {name: 1 for name in available if name in names}


def schedule_window(
    rng: Random,
    count: int,
    faults: Mapping[AnyFaultName, int],
    window: tuple[float, float],
    duration_range: tuple[float, float],
    *,
    processes: Sequence[str],
) -> list[Fault]:
    """Generate `count` random faults by weight within a (start, end) window, in seconds.

    Only a fault of the shortest duration can outlast the window.
    """
    start, end = window
    earliest = start + min(_WARM_UP_SECONDS, (end - start) / 2)
    scheduled = []
    for name in rng.choices(list(faults), list(faults.values()), k=count) if faults else ():
        duration = round(min(rng.uniform(*duration_range), 0.9 * (end - earliest)), 1)
        duration = float(min(max(duration, duration_range[0]), duration_range[1]))
        at = round(rng.uniform(earliest, max(earliest, end - duration)), 3)
        at = at if start <= at < end else earliest
        if name in APP_FAULTS:
            target = rng.choice(processes)
            fault = Fault(at, name, duration, is_at_leader=False, seed=0, process=target)
        else:
            fault = Fault(at, name, duration, rng.random() < _LEADER_SHARE, rng.randrange(1000))
        scheduled.append(fault)
    return sorted(scheduled, key=lambda fault: fault.at)


def aim_faults(rng: Random, faults: Sequence[Fault]) -> list[Fault]:
    """Give most faults of a schedule a random trigger.

    A server fault can wait for an event that the previous fault causes, and then starts to wait
    when that one does.
    """
    aimed: list[Fault] = []
    for fault in faults:
        cause = aimed[-1].name if aimed and fault.name not in APP_FAULTS else None
        triggers: list[Trigger] = [event for event, names in _CAUSES.items() if cause in names]
        triggers += REQUEST_TRIGGERS if fault.name == "app-kill" else ["on request"]
        trigger = rng.choice(triggers)
        if rng.random() >= (_AIMED_PAUSE_SHARE if fault.name == "app-pause" else _AIMED_SHARE):
            aimed.append(fault)
        elif trigger in REQUEST_TRIGGERS:
            aimed.append(replace(fault, trigger=trigger, count=rng.randint(1, _MAX_REQUEST_COUNT)))
        else:
            aimed.append(replace(fault, trigger=trigger, at=aimed[-1].at))
    return aimed


class Nemesis:
    """A fault injector that runs a schedule, mostly against the leader of `group`.

    If `group` is empty, each fault picks one of the streams that exist when it starts.
    `stray_disks` are the disks of another cluster by server name, for stray-store faults.
    `processes` are the targets of application faults. An aimed fault stops waiting for its trigger
    in time to be undone by `end`, in seconds.

    Raises:
        ValueError: An application fault has no process to target.
    """

    def __init__(
        self,
        simulation: Simulation,
        group: str,
        faults: Sequence[Fault],
        stray_disks: Mapping[str, SimulatedDisk] | None = None,
        processes: Sequence[ApplicationProcess] = (),
        *,
        end: float = math.inf,
    ) -> None:
        self._end = end
        self.simulation = simulation
        self.group = group
        self.faults = faults
        self.injected: list[str] = []  # fault and server
        self._config: dict[str, Any] = {}  # the bucket's original configuration
        self._stray_disks = stray_disks or {}
        self._moving_stores = asyncio.Lock()  # a disk can only be in one place
        self._emptied_server = ""  # the server that lost its disk
        self._stalling = asyncio.Lock()
        self.on_inject: Callable[[str, str], None] = lambda _fault, _server: None
        self._app_targets = {
            fault: _choose_process(fault, processes) for fault in faults if fault.name in APP_FAULTS
        }
        self._active_app_faults: list[tuple[str, ApplicationProcess]] = []

    async def run(self) -> None:
        """Inject and undo all faults, leaving every server running and connected."""
        is_edited = any(fault.name == "edit" for fault in self.faults)
        if is_edited or any(fault.name == "cold-start" for fault in self.faults):
            self._config = (await self._request_api(f"STREAM.INFO.{self.group}", {}))["config"]
        await asyncio.gather(*(self._inject(fault) for fault in self.faults))
        self.simulation.heal()
        for name, host in self.simulation.hosts.items():
            if host.state is HostState.PAUSED:
                self.simulation.resume(name)
            self._restart(name)
        if is_edited or any(fault.name in _REMOVALS for fault in self.faults):
            await asyncio.sleep(_LATE_REQUEST_SECONDS)  # an API request may reach the leader late
            self._restart_removed()
        if is_edited:
            await self._undo_edits()

    def _restart_removed(self) -> None:
        """Restart the servers that were removed while running, so that they rejoin."""
        for name, host in self.simulation.hosts.items():
            if isinstance(host.node, Node) and host.node.routes.me.is_removed:
                self.simulation.restart(name)

    async def _inject(self, fault: Fault) -> None:
        await asyncio.sleep(fault.at)
        if fault.trigger:
            await self._wait_for_trigger(fault, fault.trigger)
        # Disk losses may overlap, as scheduled, unless the run also moves disks between servers.
        moves_stores = any(other.name in _WRONG_STORES for other in self.faults)
        if fault.name in APP_FAULTS:
            await self._inject_app_fault(fault, self._app_targets[fault])
        elif fault.name in (*_WRONG_STORES, *_STALLS) or (fault.name in DATA_LOSS and moves_stores):
            async with self._stalling if fault.name in _STALLS else self._moving_stores:
                await self._inject_now(fault)
        else:
            await self._inject_now(fault)

    async def _wait_for_trigger(self, fault: Fault, trigger: Trigger) -> None:
        process = self._app_targets.get(fault)
        # The servers need a moment to start on the work that the event causes.
        delay = 0 if process else _MAX_AIM_DELAY_SECONDS * Random(f"{fault.seed}/aim").random() ** 3
        source, limit = self.group, _EVENT_WAIT_SECONDS
        if trigger in REQUEST_TRIGGERS:
            source, limit = process.name if process else "", _REQUEST_WAIT_SECONDS
        seconds = min(limit, self._end - fault.at - fault.duration - delay)
        if seconds > 0:
            await wait_for_trigger(self.simulation, trigger, fault.count, seconds, source=source)
            await asyncio.sleep(delay)

    async def _inject_app_fault(self, fault: Fault, process: ApplicationProcess) -> None:
        self.injected.append(f"{fault.name} {process.name}")
        if fault.name == "app-reset":
            process.reset_connections()
        elif fault.name in ("app-kill", "app-terminate"):
            await _stop_and_restart(fault, process)
        else:
            is_pause = fault.name == "app-pause"
            (process.pause if is_pause else process.partition)()
            self._active_app_faults.append((fault.name, process))
            await asyncio.sleep(fault.duration)
            self._active_app_faults.remove((fault.name, process))
            if (fault.name, process) not in self._active_app_faults:
                (process.resume if is_pause else process.heal)()

    def _choose_group(self, rng: Random) -> str:
        groups = collect_group_names(self.simulation.hosts.values()).values()
        return rng.choice(sorted(name for name in groups if name != META) or [META])

    async def _inject_now(self, fault: Fault) -> None:
        rng = Random(fault.seed)
        group = self.group or self._choose_group(rng)
        while not (target := self._choose_target(fault, group, rng)):  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(_RETRY_SECONDS)  # no server is up
        is_new_disk = fault.name in DATA_LOSS
        name = cast("FaultName", fault.name)
        if is_new_disk and self._count_members() == 2:
            name = "crash"
        leader = self.simulation.leader(group) if name == "step-down" else ""
        self.on_inject(name, leader or target)
        self.injected.append(f"{name} {target}")
        if name in DATA_LOSS:
            self._emptied_server = target
        if name == "cold-start":
            await self._cold_start(target, fault.duration)
        elif name in _WRONG_STORES:
            await self._mount_wrong_store(name, target, fault.duration, rng)
        elif name in _STALLS:
            await self._stall(name, fault.duration, rng)
        else:
            if name == "step-down":
                with suppress(ValueError):  # there is no leader
                    self.simulation.step_down(group)
            await self._start_and_undo(name, target, fault.duration, rng)

    async def _start_and_undo(
        self, name: FaultName, target: str, seconds: float, rng: Random
    ) -> None:
        self._start_fault(name, target, rng)
        if name == "remove":
            await self._request_api("SERVER.REMOVE", {"peer": target})
        elif name == "edit":
            await self._edit_bucket(rng)
        await asyncio.sleep(seconds)
        if name == "edit":
            await self._undo_edits()
        else:
            self._undo_fault(name, target)

    async def _cold_start(self, target: str, seconds: float) -> None:
        for name in self.simulation.hosts:
            self._crash(name)
        self.simulation.replace_disk(target)
        self._restart(target)
        # Applications commonly create their bucket if it is missing.
        await self._request_api(f"STREAM.CREATE.{self.group}", {**self._config, "num_replicas": 1})
        await asyncio.sleep(seconds)
        for name in self.simulation.hosts:
            self._restart(name)

    async def _mount_wrong_store(
        self, name: FaultName, target: str, seconds: float, rng: Random
    ) -> None:
        other = rng.choice([server for server in self.simulation.hosts if server != target])
        sources: dict[str, str | SimulatedDisk] = {target: other, other: target}
        if name == "stray-store":
            sources = {target: self._stray_disks[target]}
        elif not all(map(self._has_claimed_store, sources)):
            # The other server would join with the empty store, and later get its old one back.
            # That is a rollback of its own store, which is outside the fault model.
            sources = {server: server for server in sources}
        elif name == "reuse-store":
            self._crash(target)
            await self._request_api("SERVER.REMOVE", {"peer": target})
        self._remount(sources)
        await asyncio.sleep(seconds)
        self._remount({server: server for server in sources})

    def _has_claimed_store(self, name: str) -> bool:
        node = self.simulation.host(name).node
        return name != self._emptied_server or (
            isinstance(node, Node) and bool(node.routes.me.cluster_id)
        )

    def _remount(self, sources: Mapping[str, str | SimulatedDisk]) -> None:
        for name, source in sources.items():
            self._crash(name)
            self.simulation.repair_disk(name)  # a disk fault is undone by host, so it must not move
            self.simulation.mount_disk(name, source)
        for name in sources:
            self._restart(name)

    async def _stall(self, name: FaultName, seconds: float, rng: Random) -> None:
        simulation, delay = self.simulation, rng.uniform(*_STALL_SECONDS)
        set_delay = simulation.slow_disk if name == "stall-disks" else simulation.slow_links
        for server in simulation.hosts:
            set_delay(server, delay)
        if leader := simulation.leader(self.group):
            self._crash(leader)
            self._restart(leader)
        await self._wait_for_leader()
        await asyncio.sleep(seconds + 2 * delay)
        for server in simulation.hosts:
            set_delay(server, 0)
        await asyncio.sleep(delay)  # for the fsyncs and messages that are under way
        await self._wait_for_leader()  # an election that began in the stall keeps its long timeout

    async def _wait_for_leader(self) -> None:
        # Outlast the limit for an election, or the end of a stall would hide a livelock.
        for _ in range(round(1.5 * STALLED_ELECTION_SECONDS / _RETRY_SECONDS)):
            if self.simulation.leader(self.group):
                return
            await asyncio.sleep(_RETRY_SECONDS)

    async def _edit_bucket(self, rng: Random) -> None:
        """Lower one of the bucket's limits, and possibly add a replica."""
        config = dict(self._config)
        config.update(rng.choice(_LOWER_LIMITS))
        if rng.random() < 0.5:
            config["num_replicas"] = min(config["num_replicas"] + 1, len(self.simulation.hosts))
        await self._request_api(f"STREAM.UPDATE.{self.group}", config)

    async def _undo_edits(self) -> None:
        await self._request_api(f"STREAM.UPDATE.{self.group}", self._config)

    async def _request_api(self, api: str, body: Mapping[str, Any]) -> dict[str, Any]:
        """Send a JetStream API request to any server, retrying on errors; return the last reply."""
        response: dict[str, Any] = {}
        urls = [f"nats://{host.name}:{host.config.port}" for host in self.simulation.hosts.values()]
        client = await self.simulation.connect(
            servers=urls, name="operator", max_reconnect_attempts=-1, reconnect_time_wait=0.1
        )
        for _ in range(_MAX_API_ATTEMPTS):
            with suppress(nats.errors.Error, TimeoutError):
                reply = await client.request(f"$JS.API.{api}", json.dumps(body).encode(), timeout=1)
                response = json.loads(reply.data)
                if "error" not in response:
                    break
            await asyncio.sleep(_RETRY_SECONDS)
        with suppress(ConnectionError):  # its server may have just crashed
            await client.close()
        return response

    def _count_members(self) -> int:
        """Return the smallest meta group size reported, since some servers may miss a removal."""
        nodes = [host.node for host in self.simulation.hosts.values()]
        members = [node.meta.group.members.voters for node in nodes if isinstance(node, Node)]
        return min((len(names) for names in members if names), default=0)

    def _choose_target(self, fault: Fault, group: str, rng: Random) -> str:
        up = [name for name, host in self.simulation.hosts.items() if host.state is HostState.UP]
        preferred = self.simulation.leader(group)
        cluster = next(iter(self.simulation.hosts.values())).config.cluster
        if fault.name == "cold-start" and cluster and cluster.routes:
            preferred = cluster.routes[0]  # a seed is the most likely to bootstrap a second cluster
        if preferred in up and fault.is_at_leader:
            return preferred
        return rng.choice(up) if up else ""

    def _start_fault(self, name: FaultName, target: str, rng: Random) -> None:
        simulation = self.simulation
        others = [server for server in simulation.hosts if server != target]
        if name in ("crash", "remove"):
            simulation.crash(target)
        elif name in ("clock", "drift"):
            self._change_clock(name, target, rng)
        elif name in ("disk", "slow-disk", "full-disk", "new-disk"):
            self._inject_disk_fault(name, target, rng)
        elif name == "damage-file":
            simulation.crash(target)
            simulation.damage_file(target, rng.getrandbits(32))
        elif name == "power-cut":
            simulation.power_cut(target)
        elif name == "torn-crash":
            simulation.crash_after_effects(target, rng.randrange(10), rng.random() < 0.5)
        elif name == "outage":
            spared = others if rng.random() < 0.5 else []
            for server, host in simulation.hosts.items():
                if host.state not in _DOWN_STATES and server not in spared[1:]:
                    simulation.power_cut(server)
        elif name == "pause":
            simulation.pause(target)
        elif name in (*_PARTITIONS, "slow-links"):
            self._inject_network_fault(name, target, rng)

    def _inject_network_fault(self, name: FaultName, target: str, rng: Random) -> None:
        others = [server for server in self.simulation.hosts if server != target]
        if name == "isolate":
            self.simulation.partition([target])
        elif name == "partition":
            self.simulation.partition([target, *rng.sample(others, rng.randrange(len(others) + 1))])
        elif name == "one-way-cut":
            pair = (target, rng.choice(others))
            self.simulation.cut(*(pair if rng.random() < 0.5 else pair[::-1]))
        elif name in ("bridge", "ring"):
            self._partition_partially(name, [target, *rng.sample(others, len(others))])
        elif name == "slow-links":
            self.simulation.slow_links(target, rng.uniform(0, _MAX_LINK_DELAY_SECONDS))

    def _partition_partially(self, name: FaultName, servers: Sequence[str]) -> None:
        """Partition `servers` into a ring in list order, or into halves bridged by the first."""
        count = len(servers)
        for sender, receiver in permutations(range(count), 2):
            if name == "ring":
                is_cut = (sender - receiver) % count not in (1, count - 1)
            else:
                is_cut = sender != 0 != receiver and (sender - receiver) % 2 == 1
            if is_cut:
                self.simulation.cut(servers[sender], servers[receiver])

    def _change_clock(self, name: FaultName, target: str, rng: Random) -> None:
        if name == "drift":
            self.simulation.drift(target, rng.randrange(-_DRIFT_PPM, _DRIFT_PPM))
            return
        seconds = rng.choice((1, 60, 3600)) * rng.choice((1, -1)) * rng.random()
        for server in self.simulation.hosts if rng.random() < _ALL_CLOCKS_SHARE else (target,):
            self.simulation.set_clock(server, seconds)

    def _inject_disk_fault(self, name: FaultName, target: str, rng: Random) -> None:
        if name == "disk":
            call: Literal["write", "sync"] = "write" if rng.random() < 0.5 else "sync"
            self.simulation.disk_fault(target, call, "EIO" if rng.random() < 0.5 else "ENOSPC")
        elif name == "slow-disk":
            self.simulation.slow_disk(target, rng.uniform(0, _MAX_SYNC_DELAY_SECONDS))
        elif name == "full-disk":
            self.simulation.fill_disk(target, rng.choice([0, 300, 20_000, MIB]))
        else:
            self.simulation.crash(target)
            self.simulation.replace_disk(target)

    def _undo_fault(self, name: FaultName, target: str) -> None:
        if name in _PARTITIONS:
            self.simulation.heal()
        elif name == "slow-links":
            self.simulation.slow_links(target, 0)
        elif name == "slow-disk":
            self.simulation.slow_disk(target, 0)
        elif name == "clock":
            for server, host in self.simulation.hosts.items():
                if host.clock.date_ahead:
                    self.simulation.set_clock(server, -host.clock.date_ahead / SECOND_NS)
        elif name == "drift":
            self.simulation.drift(target, 0)
        elif name == "pause":
            if self.simulation.host(target).state is HostState.PAUSED:
                self.simulation.resume(target)
        elif name == "outage":
            for server in self.simulation.hosts:
                self._restart(server)
        else:
            if name in ("disk", "full-disk"):
                self.simulation.repair_disk(target)
            elif name == "torn-crash":
                self._crash(target)  # in case it had too few effects
            self._restart(target)

    def _crash(self, name: str) -> None:
        if self.simulation.host(name).state not in _DOWN_STATES:
            self.simulation.crash(name)

    def _restart(self, name: str) -> None:
        host = self.simulation.host(name)
        if host.state not in _DOWN_STATES:
            return
        try:
            self.simulation.restart(name)
        except StorageError as error:
            is_disk_fault = isinstance(error.__cause__, OSError)  # restarted when that is undone
            is_damaged = isinstance(error, DamagedStoreError) and name == self._emptied_server
            if host.has_own_disk and is_damaged:
                self.simulation.replace_disk(name)  # as the server advises
                self._restart(name)
            elif host.has_own_disk and not is_disk_fault:
                raise


def _choose_process(fault: Fault, processes: Sequence[ApplicationProcess]) -> ApplicationProcess:
    candidates = [process for process in processes if fault.process in ("", process.name)]
    if not candidates:
        names = ", ".join(process.name for process in processes) or "none"
        raise ValueError(f"'{fault}' has no application process to target; this run has {names}.")
    return candidates[fault.seed % len(candidates)]


async def _stop_and_restart(fault: Fault, process: ApplicationProcess) -> None:
    starts = process.starts

    def is_running() -> bool:
        return process.status != "stopped" and process.starts == starts

    if not is_running():
        return  # a process that has finished its work must not run again
    (process.kill if fault.name == "app-kill" else process.terminate)()
    await asyncio.sleep(fault.duration)
    waited = fault.duration
    while is_running() and waited < _GRACE_SECONDS:
        await asyncio.sleep(_RETRY_SECONDS)
        waited += _RETRY_SECONDS
    if process.starts == starts:
        process.restart()
