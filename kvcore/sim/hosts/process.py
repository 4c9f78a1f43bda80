"""A simulated server process, which drives a `Node` from startup to exit.

This is the counterpart of `kvcore.server`. In each event-loop iteration it passes events to the
node and applies the effects with the real server's `EffectRunner`. An fsync takes virtual time and
covers the writes before it. Only one runs at a time; sync requests that arrive meanwhile share the
next one (group commit).

The process ends when its host (`host.py`) crashes or loses power, which can happen between any two
effects (`stop_after_effects`). A restart creates a new process.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from random import Random
from typing import Any, Protocol, TypeAlias

from msgspec.structs import replace

from kvcore import limits
from kvcore.custom_code import LIMIT_SECONDS, CustomCodeError, limit_cpu_time
from kvcore.limits import Nanos
from kvcore.node.config import NodeConfig
from kvcore.node.effect_runner import EffectRunner, SyncPolicy
from kvcore.node.io import (
    ClientClosed,
    ClientConnected,
    ClientData,
    ClockSet,
    DiskSpaceReport,
    Effects,
    Event,
    StopMode,
    StopRequested,
    Synced,
    TimerFired,
)
from kvcore.sim.hosts.disk import SimulatedDisk
from kvcore.sim.network.peer_links import PeerLinks
from kvcore.sim.network.transport import Transport
from kvcore.sim.runtime.clock import SimulatedClock
from kvcore.sim.runtime.coroutine_stack import strip_library_frames
from kvcore.sim.runtime.cpu_time import is_limited_by_caller
from kvcore.sim.runtime.journal import ClientEvent
from kvcore.sim.runtime.loop import VirtualLoop
from kvcore.storage.base import Batch, DiskFullError, Storage, StorageError
from kvcore.storage.custom import CustomLogStorage
from kvcore.structs import FrozenStruct
from kvcore.trace import Sink

_MAX_TRACED_BYTES = 200  # per chunk


class HostedNode(Protocol):
    """The `Node` interface that a simulated process uses."""

    def handle(self, event: Event, now: Nanos) -> None:
        """Handle an input event."""

    def effects(self) -> Effects:
        """Return the effects that the driver must apply for this event-loop iteration."""

    def deadline(self) -> Nanos | None:
        """Return the time of the node's next `TimerFired`, or None if it has no timer."""


MakeNode: TypeAlias = Callable[[NodeConfig, Mapping[str, Storage], Random, Nanos, Sink], HostedNode]


class Factories(FrozenStruct):
    """Factories for a host's node, storage engines and disk. Tests replace them to inject bugs."""

    make_node: MakeNode
    make_engines: Callable[[SimulatedDisk], dict[str, Storage]]
    make_disk: Callable[[Random], SimulatedDisk] = SimulatedDisk


class ProcessHost(Protocol):
    """The host interface that a simulated process uses."""

    name: str
    config: NodeConfig
    disk: SimulatedDisk
    clock: SimulatedClock
    links: PeerLinks
    rules: dict[str, Callable[..., Any]]
    sync_policy: SyncPolicy
    extra_sync_latency: Nanos
    starts: int
    syncs: int
    on_client: Callable[[str, ClientEvent], object]

    @property
    def sink(self) -> Sink:
        """The callback that receives the node's trace records."""

    def note(self, kind: str, **fields: str | int | bool | None) -> None:
        """Add a record to the trace."""

    def finish_iteration(self) -> None:
        """Run the hooks that follow each event-loop iteration."""

    def crash(self) -> None:
        """Kill the process."""


class _ProcessStoppedError(Exception):
    """Abandons the remaining effects of an iteration after an injected crash."""


_NO_LIMIT = nullcontext()


def report_failure(host: ProcessHost, loop: VirtualLoop, error: CustomCodeError) -> None:
    """Report the user code that stopped a server to the loop's exception handler (or stderr)."""
    host.note("custom-code-error", text=str(error))
    error = error.with_traceback(strip_library_frames(error.__traceback__))
    loop.call_exception_handler({"message": f"{host.name} has stopped", "exception": error})


class SimulatedProcess:
    """One run of a simulated server, from startup to exit."""

    def __init__(
        self, host: ProcessHost, loop: VirtualLoop, factories: Factories, seed: str, rng: Random
    ) -> None:
        self.name = host.name
        self.host = host
        self.open: dict[int, Transport] = {}
        self.ended = False
        self._loop = loop
        self._clock = host.clock
        self._rng = rng

        self._engines = factories.make_engines(host.disk)
        config = host.config
        self._runs_custom_code = (
            config.consensus is not None
            or config.store is not None
            or isinstance(self._engines["file"], CustomLogStorage)
        )
        self.node = factories.make_node(
            host.config,
            self._engines,
            Random(f"{seed}/{host.starts}"),
            self._clock.now,
            host.sink,
        )
        self._runner = EffectRunner(self, host.sync_policy)

        self._planned_stop: Callable[[], None] | None = None
        self._effects_until_stop = 0
        self._stop_timer: asyncio.TimerHandle | None = None
        self.is_paused = False
        self._stalled: tuple[int, ...] = ()
        self._backlog: list[Event] = []
        self._is_scheduled = False
        self._deadline: Nanos | None = None  # the node's deadline; the timer may fire earlier
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at: Nanos = 0
        self._timer_fired = False
        self._syncing_ticket: int | None = None
        self._sync_duration: Nanos = 0
        self._next_sync: int | None = None
        self._dirty = False
        self._free_bytes = limits.MAX_DISK_REPORT_BYTES
        self._maintenance_timer: asyncio.TimerHandle | None = None
        self._flush_timer: asyncio.TimerHandle | None = None
        self._last_conn = 0
        self._replayed_clients: dict[int, int] = {}  # connection IDs, by recorded ID

        if self._clock.date_ahead:
            self.node.handle(ClockSet(self._clock.date_ahead), self._clock.now)

    @property
    def busy(self) -> bool:
        """Whether an event-loop iteration is scheduled or an fsync is in progress."""
        return self._is_scheduled or self._syncing_ticket is not None

    # Events in.

    def event(self, event: Event) -> None:
        """Pass an event to the node. Its effects are applied at the end of the iteration."""
        if self.ended:
            return
        if self.is_paused:
            self._backlog.append(event)
            return
        if not self._is_scheduled:
            self._report_free_space()
        try:
            with self._limit_custom_code():
                self.node.handle(event, self._clock.now)
        except CustomCodeError as error:
            self._handle_custom_code_error(error)
        else:
            self.wake()

    def _limit_custom_code(self) -> AbstractContextManager[None]:
        """Return a context that interrupts an infinite loop in a user-supplied class or rule."""
        is_custom = self._runs_custom_code or self.host.rules
        needs_limit = is_custom and not is_limited_by_caller()
        return limit_cpu_time(LIMIT_SECONDS) if needs_limit else _NO_LIMIT

    def _handle_custom_code_error(self, error: CustomCodeError) -> None:
        """Crash this server after an error in user code. The other servers keep running."""
        self.host.crash()
        report_failure(self.host, self._loop, error)

    def _report_free_space(self) -> None:
        free_bytes = self._engines["file"].available_bytes()
        if free_bytes != self._free_bytes:
            self._free_bytes = free_bytes
            self.node.handle(DiskSpaceReport(free_bytes), self._clock.now)
            self.wake()

    def handle_client_event(self, event: ClientEvent) -> None:
        """Record a client event in the journal and pass it to the node."""
        if not self.ended:
            self.host.on_client(self.name, event)
            self.event(event)

    def replay(self, event: ClientEvent) -> None:
        """Pass a replayed client event to the node. Replies to it are discarded."""
        if isinstance(event, ClientConnected):
            self._last_conn += 1  # a live client may have taken the recorded ID
            self._replayed_clients[event.conn] = self._last_conn
        if conn := self._replayed_clients.get(event.conn):
            self.handle_client_event(replace(event, conn=conn))
        if isinstance(event, ClientClosed):
            self._replayed_clients.pop(event.conn, None)

    def end_replay(self) -> None:
        """Close the replayed clients' connections."""
        for conn in self._replayed_clients.values():
            self.handle_client_event(ClientClosed(conn, "rewound"))
        self._replayed_clients.clear()

    def wake(self) -> None:
        """Schedule an event-loop iteration unless one is already scheduled."""
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._run_iteration)

    def accept(self, transport: Transport) -> int:
        """Accept a client connection and return its ID."""
        self._last_conn += 1
        self.open[self._last_conn] = transport
        if self.is_paused:
            transport.pause_reading()
        address, port = transport.get_extra_info("peername")
        self.handle_client_event(ClientConnected(self._last_conn, address, port))
        return self._last_conn

    # Effects out.

    def _run_iteration(self, *, is_shutdown: bool = False) -> None:
        self._is_scheduled = False
        if self.ended or self.is_paused:
            return
        try:
            self._run_effects(is_shutdown=is_shutdown)
        except _ProcessStoppedError:
            self.host.note("effects-interrupted")
        except CustomCodeError as error:
            self._handle_custom_code_error(error)
        except StorageError as error:
            self._handle_disk_error(error)
        if not self.ended:
            self._set_timer()
            self.host.finish_iteration()

    def _run_effects(self, *, is_shutdown: bool) -> None:
        with self._limit_custom_code():
            if self._timer_fired:
                self._timer_fired = False
                self.node.handle(TimerFired(), self._clock.now)
            effects = self.node.effects()
        if is_shutdown:
            needs_sync = self._runner.run_at_shutdown(effects)
            if not needs_sync or self._flush():
                self._confirm_sync(self._runner.last_ticket)
            return
        ticket = self._runner.run(effects)
        if ticket is not None:
            self._loop.call_soon(self._confirm_sync, ticket)

    def stop_after_effects(self, count: int, stop: Callable[[], None]) -> None:
        """Apply `count` more effects, then call `stop` instead of the next one."""
        self._effects_until_stop, self._planned_stop = count, stop

    def _stop_if_due(self) -> None:
        if self._planned_stop is None:
            return
        if self._effects_until_stop == 0:
            # A crash discards bytes in flight to clients. Halt now and let them arrive first: an
            # ack that arrives although its write never happened is the case worth testing.
            self.ended = True
            self._stop_timer = self._loop.at(
                self._loop.now + limits.MAX_LINK_DELAY_NS, self._planned_stop
            )
            raise _ProcessStoppedError
        self._effects_until_stop -= 1

    def send_to_client(self, conn: int, data: bytes) -> None:
        """Send bytes to a client."""
        self._stop_if_due()
        transport = self.open.get(conn)
        if transport is None:
            return
        self.host.note("send", conn=conn, bytes=len(data), text=_decode_for_trace(data))
        transport.write(data)
        if transport.get_write_buffer_size() > limits.MAX_PENDING_OUTPUT_BYTES:
            transport.write(b"-ERR 'Slow Consumer'\r\n")
            transport.close()

    def close_client(self, conn: int) -> None:
        """Close a client's connection after its pending output."""
        self._stop_if_due()
        if conn in self.open:
            self.open[conn].close()

    def send_to_peer(self, peer: str, data: bytes) -> None:
        """Send bytes to a peer, or drop them if there is no link."""
        self._stop_if_due()
        self.host.links.send(self.name, peer, data)

    def close_peer(self, peer: str) -> None:
        """Close the link to a peer."""
        self._stop_if_due()
        # The link reports its end immediately, and the node must not run between two effects.
        self._loop.call_soon(self._unlink, peer)

    def _unlink(self, peer: str) -> None:
        if not self.ended:
            self.host.links.unlink(self.name, peer)

    def stall_clients(self, conns: tuple[int, ...]) -> None:
        """Stop reading from these clients, and resume reading from all others."""
        if conns == self._stalled:
            return
        before, self._stalled = self._stalled, conns
        for conn, transport in self.open.items():
            if conn in conns:
                transport.pause_reading()
            elif conn in before:
                transport.resume_reading()

    def _set_timer(self) -> None:
        """Arm the timer for the node's deadline.

        An earlier timer is left in place, because every heartbeat postpones the deadline.
        """
        at = self.node.deadline()
        self._deadline = deadline = None if at is None else self._clock.to_loop_time(at)
        if deadline is None or (self._timer is not None and self._timer_at <= deadline):
            return
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._timer_at = self._loop.at(deadline, self._on_timer), deadline

    def _on_timer(self) -> None:
        self._timer = None
        deadline = self._deadline
        if deadline is None:
            return
        if deadline > self._loop.now:
            self._timer, self._timer_at = self._loop.at(deadline, self._on_timer), deadline
            return
        self._timer_fired = True
        self.wake()

    # The disk.

    def write_batch(self, engine: str, batch: Batch) -> None:
        """Write a batch without syncing it."""
        self._stop_if_due()
        with self._limit_custom_code():
            self._engines[engine].write(batch)
        if engine == "file":
            self._dirty = True
            self._schedule_maintenance(limits.DISK_CHECK_INTERVAL_NS)

    def start_sync(self, ticket: int) -> None:
        """Start an fsync, or queue it behind the one in progress."""
        self._stop_if_due()
        if self._syncing_ticket is None:
            self._begin_sync(ticket)
        else:
            self._next_sync = ticket

    def schedule_sync(self) -> None:
        """Make sure that an fsync starts within the sync interval."""
        if self._flush_timer is None:
            due = self._loop.now + limits.SYNC_INTERVAL_NS
            self._flush_timer = self._loop.at(due, self._flush)

    def _confirm_sync(self, ticket: int, duration: Nanos = 0) -> None:
        if self._runner.confirm(ticket):
            self.event(Synced(ticket, duration))

    def _begin_sync(self, ticket: int) -> None:
        self._syncing_ticket = ticket
        latency = self._rng.randrange(limits.MIN_DISK_SYNC_NS, limits.MAX_DISK_SYNC_NS)
        self._sync_duration = latency + self.host.extra_sync_latency
        self._loop.at(self._loop.now + self._sync_duration, self._finish_sync)

    def _finish_sync(self) -> None:
        if self.ended or self._syncing_ticket is None:
            return
        if not self._flush():
            self._loop.at(self._loop.now + limits.DISK_CHECK_INTERVAL_NS, self._finish_sync)
            return
        ticket, self._syncing_ticket = self._syncing_ticket, None
        # Ignored if a failed fsync ended the process.
        self._confirm_sync(ticket, self._sync_duration)
        if self._next_sync is not None:
            next_ticket, self._next_sync = self._next_sync, None
            self._begin_sync(next_ticket)

    def _flush(self) -> bool:
        """Run an fsync. Return False if the disk is full and writes are still pending."""
        self._flush_timer = None
        if self._dirty and not self.ended:
            self._dirty = False
            self.host.syncs += 1
            try:
                with self._limit_custom_code():
                    self._engines["file"].sync()
            except DiskFullError:
                self._dirty = True
                return False
            except StorageError as error:
                self._handle_disk_error(error)
            except CustomCodeError as error:
                self._handle_custom_code_error(error)
            else:
                self.host.note("sync")
        return True

    def _schedule_maintenance(self, delay: Nanos) -> None:
        if self._maintenance_timer is None:
            self._maintenance_timer = self._loop.at(self._loop.now + delay, self._run_maintenance)

    def _run_maintenance(self) -> None:
        """Run the storage engine's background maintenance, and sync its changes."""
        self._maintenance_timer = None
        if self.ended:
            return
        if self.is_paused:
            self._schedule_maintenance(limits.DISK_CHECK_INTERVAL_NS)
            return
        try:
            delay = self._engines["file"].run_maintenance()
        except StorageError as error:
            self._handle_disk_error(error)
            return
        self._report_free_space()
        if delay is not None:
            self._dirty = True
            self._flush()
            self._schedule_maintenance(delay)

    def _handle_disk_error(self, error: StorageError) -> None:
        """Crash the server, because acknowledged writes may have been lost."""
        self.host.note("disk-error", text=str(error))
        self.host.crash()

    # Process lifecycle.

    def shut_down(self) -> None:
        """Run the final iterations of a graceful shutdown. The caller then ends the process."""
        self.event(StopRequested(StopMode.SHUT_DOWN))
        self._run_iteration(is_shutdown=True)
        if self._is_scheduled:  # the final sync has released acknowledgments
            self._run_iteration(is_shutdown=True)

    def pause(self) -> None:
        """Suspend the process. Events are queued until `resume`."""
        self.is_paused = True
        for transport in self.open.values():
            transport.pause_reading()

    def resume(self) -> None:
        """Resume the process and handle the queued events."""
        self.is_paused = False
        backlog, self._backlog = self._backlog, []
        for event in backlog:
            self.node.handle(event, self._clock.now)
        for conn, transport in self.open.items():
            if conn not in self._stalled:
                transport.resume_reading()
        self.wake()

    def end(self) -> list[Transport]:
        """End the process and return its open connections, which the caller must close."""
        self.ended = True
        for timer in (self._timer, self._flush_timer, self._maintenance_timer, self._stop_timer):
            if timer is not None:
                timer.cancel()
        transports = list(self.open.values())
        self.open.clear()
        return transports


class SimulatedConnection(asyncio.Protocol):
    """The server's end of a client connection."""

    def __init__(self, process: SimulatedProcess) -> None:
        self._process = process
        self._conn = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register a new client connection with the process."""
        assert isinstance(transport, Transport)
        if self._process.ended:
            transport.abort()
            return
        self._conn = self._process.accept(transport)

    def data_received(self, data: bytes) -> None:
        """Trace data from the client and pass it to the node."""
        self._process.host.note(
            "receive", conn=self._conn, bytes=len(data), text=_decode_for_trace(data)
        )
        self._process.handle_client_event(ClientData(self._conn, data))

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the node that the client connection has closed."""
        if self._process.open.pop(self._conn, None) is not None:
            reason = "closed" if exc is None else "reset"
            self._process.handle_client_event(ClientClosed(self._conn, reason))


def _decode_for_trace(data: bytes) -> str:
    return data[:_MAX_TRACED_BYTES].decode("utf-8", "backslashreplace")
