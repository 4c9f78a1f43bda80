"""Faults of servers and their network. `nemesis.py` describes and schedules them.

Each fault is a context manager whose exit undoes that fault and no other. The undo is deliberately
not in a `finally` block: closing a simulation cancels its tasks, which must not restart servers.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    ExitStack,
    asynccontextmanager,
    contextmanager,
    suppress,
)
from functools import partial
from itertools import permutations
from random import Random
from typing import Any

import nats.errors

from kvcore.limits import MIB, SECOND_NS
from kvcore.node.node import Node
from kvcore.sim.hosts.disk import SimulatedDisk
from kvcore.sim.hosts.host import HostState
from kvcore.sim.network.peer_links import Pair
from kvcore.sim.simulation import DiskCall, Simulation
from kvcore.storage.base import DamagedStoreError, StorageError

_STALL_SECONDS = (0.3, 2.0)
STALLED_ELECTION_SECONDS = 60.0  # the longest that an election may take during a stall
_ALL_CLOCKS_SHARE = 0.3  # fraction of clock faults that affect all hosts
_DRIFT_PPM = 50_000
SHORT_HISTORY = 4  # revisions per key
_LOWER_LIMITS = ({"max_msgs_per_subject": SHORT_HISTORY}, {"max_msg_size": 4})  # while edited
_MAX_API_ATTEMPTS = 10
_MAX_LINK_DELAY_SECONDS = 0.1
_MAX_SYNC_DELAY_SECONDS = 0.3
_DOWN_STATES = (HostState.CRASHED, HostState.POWERED_OFF)
_RETRY_SECONDS = 0.1
_CONNECT_SECONDS = 30.0


class ServerFaults:
    """Injects and undoes single faults. The method for "power-cut" is `_inject_power_cut`."""

    def __init__(
        self, simulation: Simulation, group: str, stray_disks: Mapping[str, SimulatedDisk]
    ) -> None:
        self.simulation = simulation
        self.group = group
        self._active = simulation.active_faults
        self._stray_disks = stray_disks
        self._config: dict[str, Any] = {}  # the bucket's original configuration
        self._emptied_server = ""  # the server that lost its disk
        self._updating_bucket = asyncio.Lock()  # a retried update must not overwrite a newer one

    async def inject(self, name: str, target: str, seconds: float, rng: Random) -> None:
        """Inject a fault, and undo it after `seconds`."""
        fault = getattr(self, f"_inject_{name.replace('-', '_')}")(target, rng)
        if isinstance(fault, AbstractContextManager):
            with fault:
                await asyncio.sleep(seconds)
        else:
            async with fault:
                await asyncio.sleep(seconds)

    def _list_others(self, target: str) -> list[str]:
        return [server for server in self.simulation.hosts if server != target]

    # Processes.

    @contextmanager
    def _inject_crash(self, target: str, _rng: Random) -> Iterator[None]:
        with self._keep_down(target):
            self._stop(target)
            yield

    @contextmanager
    def _inject_power_cut(self, target: str, _rng: Random) -> Iterator[None]:
        with self._keep_down(target):
            self._stop(target, power_cut=True)
            yield

    @contextmanager
    def _inject_outage(self, target: str, rng: Random) -> Iterator[None]:
        spared = self._list_others(target)[1:] if rng.random() < 0.5 else []
        servers = [server for server in self.simulation.hosts if server not in spared]
        with self._keep_down(*servers):
            self._stop(*servers, power_cut=True)
            yield

    @contextmanager
    def _inject_torn_crash(self, target: str, rng: Random) -> Iterator[None]:
        with self._keep_down(target):
            self.simulation.crash_after_effects(target, rng.randrange(10), rng.random() < 0.5)
            yield
            self._stop(target)  # in case it had too few effects

    @contextmanager
    def _inject_pause(self, target: str, _rng: Random) -> Iterator[None]:
        with self._active.hold(("pause", target)):
            self.simulation.pause(target)
            yield
        is_paused = self.simulation.host(target).state is HostState.PAUSED
        if is_paused and not self._active["pause", target]:
            self.simulation.resume(target)

    @contextmanager
    def _keep_down(self, *servers: str) -> Iterator[None]:
        """Let no other fault restart these servers during the block, and restart them after it."""
        with ExitStack() as holds:
            for server in servers:
                holds.enter_context(self._active.hold(("down", server)))
            yield
        for server in servers:
            self.restart(server)

    def _stop(self, *servers: str, power_cut: bool = False) -> None:
        for host in map(self.simulation.host, servers):
            if host.state not in _DOWN_STATES:
                (self.simulation.power_cut if power_cut else self.simulation.crash)(host.name)
                host.needs_manual_restart = False

    def restart(self, name: str) -> None:
        """Start a server that is down, unless a fault or the test itself keeps it down."""
        host = self.simulation.host(name)
        if (
            host.state not in _DOWN_STATES
            or host.needs_manual_restart
            or self._active["down", name]
        ):
            return
        try:
            self.simulation.restart(name)
        except StorageError as error:
            is_disk_fault = isinstance(error.__cause__, OSError)  # restarted when that is undone
            is_damaged = isinstance(error, DamagedStoreError) and name == self._emptied_server
            if host.has_own_disk and is_damaged:
                self._replace_disk(name)  # as the server advises
                self.restart(name)
            elif host.has_own_disk and not is_disk_fault:
                raise
        if host.state is HostState.UP and self._active["pause", name]:
            self.simulation.pause(name)

    # Partitions.

    def _inject_isolate(self, target: str, _rng: Random) -> AbstractContextManager[None]:
        return self._block_traffic(side=[target])

    def _inject_partition(self, target: str, rng: Random) -> AbstractContextManager[None]:
        others = self._list_others(target)
        return self._block_traffic(
            side=[target, *rng.sample(others, rng.randrange(len(others) + 1))]
        )

    def _inject_one_way_cut(self, target: str, rng: Random) -> AbstractContextManager[None]:
        pair = target, rng.choice(self._list_others(target))
        return self._block_traffic(cuts=[pair if rng.random() < 0.5 else pair[::-1]])

    def _inject_bridge(self, target: str, rng: Random) -> AbstractContextManager[None]:
        return self._cut_by_position(target, rng, lambda a, b: a != 0 != b and (a - b) % 2 == 1)

    def _inject_ring(self, target: str, rng: Random) -> AbstractContextManager[None]:
        count = len(self.simulation.hosts)
        return self._cut_by_position(target, rng, lambda a, b: abs(a - b) not in (1, count - 1))

    def _cut_by_position(
        self, target: str, rng: Random, is_cut: Callable[[int, int], bool]
    ) -> AbstractContextManager[None]:
        """Shuffle the servers, `target` first, and cut links by the positions of their ends."""
        others = self._list_others(target)
        servers = [target, *rng.sample(others, len(others))]
        pairs = permutations(range(len(servers)), 2)
        return self._block_traffic(
            cuts=[(servers[a], servers[b]) for a, b in pairs if is_cut(a, b)]
        )

    @contextmanager
    def _block_traffic(self, side: Sequence[str] = (), cuts: Sequence[Pair] = ()) -> Iterator[None]:
        number = self.simulation.add_partition(side, cuts)
        yield
        self.simulation.remove_partition(number)

    # Delays.

    def _inject_slow_links(self, target: str, rng: Random) -> AbstractContextManager[None]:
        return self._delay_links(target, rng.uniform(0, _MAX_LINK_DELAY_SECONDS))

    def _inject_slow_disk(self, target: str, rng: Random) -> AbstractContextManager[None]:
        return self._delay_disk(target, rng.uniform(0, _MAX_SYNC_DELAY_SECONDS))

    def _inject_stall_links(self, _target: str, rng: Random) -> AbstractAsyncContextManager[None]:
        return self._stall(self._delay_links, rng.uniform(*_STALL_SECONDS))

    def _inject_stall_disks(self, _target: str, rng: Random) -> AbstractAsyncContextManager[None]:
        return self._stall(self._delay_disk, rng.uniform(*_STALL_SECONDS))

    def _delay_links(self, server: str, seconds: float) -> AbstractContextManager[None]:
        return self._active.hold_level(
            ("slow-links", server),
            seconds,
            read=lambda: self.simulation.links.extra_latency.get(server, 0) / SECOND_NS,
            write=partial(self.simulation.slow_links, server),
        )

    def _delay_disk(self, server: str, seconds: float) -> AbstractContextManager[None]:
        return self._active.hold_level(
            ("slow-disk", server),
            seconds,
            read=lambda: self.simulation.host(server).extra_sync_latency / SECOND_NS,
            write=partial(self.simulation.slow_disk, server),
        )

    @asynccontextmanager
    async def _stall(
        self, delay: Callable[[str, float], AbstractContextManager[None]], seconds: float
    ) -> AsyncIterator[None]:
        with ExitStack() as delays:
            for server in self.simulation.hosts:
                delays.enter_context(delay(server, seconds))
            if leader := self.simulation.leader(self.group):
                self._stop(leader)
                self.restart(leader)
            await self._wait_for_leader()
            yield
            await asyncio.sleep(2 * seconds)
        await asyncio.sleep(seconds)  # for the fsyncs and messages that are under way
        await self._wait_for_leader()  # an election that began in the stall keeps its long timeout

    async def _wait_for_leader(self) -> None:
        # Outlast the limit for an election, or the end of a stall would hide a livelock.
        for _ in range(round(1.5 * STALLED_ELECTION_SECONDS / _RETRY_SECONDS)):
            if self.simulation.leader(self.group):
                return
            await asyncio.sleep(_RETRY_SECONDS)

    # Clocks.

    @contextmanager
    def _inject_clock(self, target: str, rng: Random) -> Iterator[None]:
        seconds = rng.choice((1, 60, 3600)) * rng.choice((1, -1)) * rng.random()
        servers = list(self.simulation.hosts) if rng.random() < _ALL_CLOCKS_SHARE else [target]
        for server in servers:
            self.simulation.set_clock(server, seconds)
        yield
        for server in servers:
            self.simulation.set_clock(server, -seconds)

    def _inject_drift(self, target: str, rng: Random) -> AbstractContextManager[None]:
        return self._active.hold_level(
            ("drift", target),
            rng.randrange(-_DRIFT_PPM, _DRIFT_PPM),
            read=lambda: self.simulation.host(target).clock.ppm,
            write=partial(self.simulation.drift, target),
        )

    # Disks.

    @contextmanager
    def _inject_disk(self, target: str, rng: Random) -> Iterator[None]:
        call: DiskCall = "write" if rng.random() < 0.5 else "sync"
        with self._keep_down(target):
            with self._active.hold((call, target)):
                self.simulation.disk_fault(target, call, "EIO" if rng.random() < 0.5 else "ENOSPC")
                yield
            if not self._active[call, target]:
                self.simulation.cancel_disk_fault(target, call)

    @contextmanager
    def _inject_full_disk(self, target: str, rng: Random) -> Iterator[None]:
        host, capacities = self.simulation.host(target), self._active["capacity", target]
        original = capacities[0] if capacities else host.disk.capacity
        with (
            self._active.hold(("capacity", target), original),
            self._active.hold(("free bytes", target), rng.choice([0, 300, 20_000, MIB])),
        ):
            self._apply_fills(target)
            yield
        if host.disk.capacity is not None:  # otherwise the test has repaired the disk
            self.simulation.resize_disk(target, original)
            self._apply_fills(target)
        self.restart(target)

    def _apply_fills(self, server: str) -> None:
        if fills := self._active["free bytes", server]:
            free = self.simulation.host(server).disk.free_bytes()
            self.simulation.fill_disk(server, min(fills if free is None else [free, *fills]))

    @contextmanager
    def _inject_new_disk(self, target: str, rng: Random) -> Iterator[None]:
        with self._inject_crash(target, rng):
            self._replace_disk(target)
            yield

    @contextmanager
    def _inject_damage_file(self, target: str, rng: Random) -> Iterator[None]:
        with self._inject_crash(target, rng):
            self._emptied_server = target
            self.simulation.damage_file(target, rng.getrandbits(32))
            yield

    @asynccontextmanager
    async def _inject_cold_start(self, target: str, _rng: Random) -> AsyncIterator[None]:
        with self._keep_down(*self._list_others(target)):
            self._stop(*self.simulation.hosts)
            self._replace_disk(target)
            self.restart(target)
            # Applications commonly create their bucket if it is missing.
            config = {**self._config, "num_replicas": 1}
            await self._request_api(f"STREAM.CREATE.{self.group}", config)
            yield

    def _replace_disk(self, server: str) -> None:
        self._emptied_server = server
        self.simulation.replace_disk(server)
        self._apply_fills(server)

    # Wrong stores.

    def _inject_swap_stores(self, target: str, rng: Random) -> AbstractContextManager[None]:
        return self._mount(self._choose_swap(target, rng))

    @asynccontextmanager
    async def _inject_reuse_store(self, target: str, rng: Random) -> AsyncIterator[None]:
        sources = self._choose_swap(target, rng)
        if sources[target] != target:
            with self._active.hold(("down", target)):
                self._stop(target)
                await self._request_removal(target)
        with self._mount(sources):
            yield

    def _inject_stray_store(self, target: str, _rng: Random) -> AbstractContextManager[None]:
        return self._mount({target: self._stray_disks[target]})

    def _choose_swap(self, target: str, rng: Random) -> dict[str, str]:
        other = rng.choice(self._list_others(target))
        if self._has_claimed_store(target) and self._has_claimed_store(other):
            return {target: other, other: target}
        # The other server would join with the empty store, and later get its old one back.
        # That is a rollback of its own store, which is outside the fault model.
        return {target: target, other: other}

    def _has_claimed_store(self, name: str) -> bool:
        node = self.simulation.host(name).node
        return name != self._emptied_server or (
            isinstance(node, Node) and bool(node.routes.me.cluster_id)
        )

    @contextmanager
    def _mount(self, sources: Mapping[str, str | SimulatedDisk]) -> Iterator[None]:
        self._remount(sources)
        yield
        self._remount({server: server for server in sources})

    def _remount(self, sources: Mapping[str, str | SimulatedDisk]) -> None:
        for name, source in sources.items():
            self._stop(name)
            self.simulation.repair_disk(name)  # a disk fault is undone by host, so it must not move
            self.simulation.mount_disk(name, source)
        for name in sources:
            self._apply_fills(name)
            self.restart(name)

    # Operator requests.

    @asynccontextmanager
    async def _inject_remove(self, target: str, rng: Random) -> AsyncIterator[None]:
        with self._inject_crash(target, rng):
            await self._request_removal(target)
            yield

    async def _request_removal(self, server: str) -> None:
        self.simulation.host(server).note("remove-server")
        await self._request_api("SERVER.REMOVE", {"peer": server})

    @asynccontextmanager
    async def _inject_edit(self, _target: str, rng: Random) -> AsyncIterator[None]:
        edit = dict(rng.choice(_LOWER_LIMITS))
        if rng.random() < 0.5:
            edit["num_replicas"] = min(self._config["num_replicas"] + 1, len(self.simulation.hosts))
        with self._active.hold(("edit", self.group), edit):
            self.simulation.note("edit", settings=", ".join(f"{k}={v}" for k, v in edit.items()))
            await self.update_bucket()
            yield
        self.simulation.note("edit", settings="")
        await self.update_bucket()

    async def save_bucket_config(self) -> None:
        """Read the bucket's configuration, which edit and cold-start faults need."""
        self._config = (await self._request_api(f"STREAM.INFO.{self.group}", {}))["config"]

    async def update_bucket(self) -> None:
        """Give the bucket its saved configuration, with the edits that are in force."""
        async with self._updating_bucket:
            config = dict(self._config)
            for edit in self._active["edit", self.group]:
                config |= edit
            await self._request_api(f"STREAM.UPDATE.{self.group}", config)

    async def _request_api(self, api: str, body: Mapping[str, Any]) -> dict[str, Any]:
        """Send a JetStream API request to any server, retrying on errors; return the last reply."""
        response: dict[str, Any] = {}
        try:
            # The faults that keep the servers down may all be waiting here.
            async with asyncio.timeout(_CONNECT_SECONDS):
                client = await self.simulation.connect(
                    name="operator", max_reconnect_attempts=-1, reconnect_time_wait=0.1
                )
        except TimeoutError:
            return response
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
