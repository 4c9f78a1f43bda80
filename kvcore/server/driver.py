"""Drive a sans-I/O `Node` with real sockets, timers and storage.

All events of one event-loop iteration are passed to the node, and its effects are then applied
together: one write per client and peer, closes after writes, one batch per storage engine, and one
fsync request. A large client read is split into chunks, with effects applied after each. For
throughput, the driver uses plain callbacks, with no task, future or queue per message.

`node/effect_runner.py` orders the effects and applies the fsync policy. Nothing is sent after a
store has failed.

    data_received ──▶ node.handle ──▶ (end of iteration) node.effects ──▶ send, write, sync
                           ▲                                                            │
                           └─────────────── Synced, in a later iteration ◀──────────────┘

Time comes from a monotonic clock (`SystemClock`), and the node is notified of wall-clock steps.
Sockets are read before a due timer fires, so that a process that was paused does not mistake its
own pause for a silent leader. Once `limits.MAX_UNSYNCED_INPUT_BYTES` of client input await an
fsync, the driver stops reading from clients until the disk catches up (backpressure).

A full disk is not fatal. Stores buffer the writes that do not fit and reject fsyncs, so those
writes are not acknowledged. The node is notified of the free space and rejects requests that need
more. It is also notified when memory is low.
"""

import asyncio
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import Protocol

from kvcore import limits
from kvcore.custom_code import LIMIT_SECONDS, CustomCodeError, limit_cpu_time
from kvcore.limits import SECOND_NS, Nanos
from kvcore.node.effect_runner import EffectRunner, SyncPolicy
from kvcore.node.io import (
    ClockSet,
    DiskSpaceReport,
    Effects,
    Event,
    MemoryReport,
    PeerBehind,
    PeerClosed,
    PeerConnected,
    PeerData,
    RouteResolved,
    StopMode,
    StopRequested,
    Synced,
    TimerFired,
    UsageMeasured,
)
from kvcore.node.monitor.request import Report
from kvcore.portable import read_monotonic_ns
from kvcore.server.clients import Clients
from kvcore.server.sync_thread import SyncThread
from kvcore.storage.base import Batch, DiskFullError, Storage, StorageError
from kvcore.storage.memory import MemoryStorage
from kvcore.structs import FrozenStruct

_MAX_CHUNKS_PER_READ = 8


class Core(Protocol):
    """The `Node` interface that the driver uses."""

    def handle(self, event: Event, now: Nanos) -> None:
        """Handle an input event."""

    def effects(self) -> Effects:
        """Return and clear the pending effects; called once per event-loop iteration."""

    def deadline(self) -> Nanos | None:
        """Return the time of the node's next `TimerFired`, or None if it has no timer."""


class Links(Protocol):
    """The driver's interface to the connections with other servers."""

    def send(self, peer: str, data: bytes) -> None:
        """Send data to a peer, or drop it if there is no link."""

    def unlink(self, peer: str) -> None:
        """Close the link to a peer after a protocol violation."""

    def set_paused(self, peer: str, *, paused: bool) -> None:
        """Pause or resume reading from a peer."""


class SystemClock:
    """A monotonic clock that starts at the current Unix time and includes system sleep."""

    def __init__(self) -> None:
        self._epoch_offset = time.time_ns() - read_monotonic_ns()

    def __call__(self) -> Nanos:
        """Return the monotonic time in nanoseconds since the Unix epoch."""
        return self._epoch_offset + read_monotonic_ns()

    def date_ahead(self) -> Nanos:
        """Return the wall clock's offset from this clock in nanoseconds; 0 until it is stepped."""
        return time.time_ns() - self()


class DriverOptions(FrozenStruct):
    """The fsync policy, the sources of process metrics, and whether user code needs a timeout."""

    sync: SyncPolicy = "always"
    sync_interval: Nanos = limits.SYNC_INTERVAL_NS
    measure: Callable[[], UsageMeasured] | None = None
    has_custom_code: bool = False
    describe_error: Callable[[Exception], str] = str  # the text that `on_failure` receives
    is_memory_low: Callable[[Nanos, int], bool] = lambda _now, _unsynced_bytes: False


class Driver:
    """The I/O driver that runs `core` on `loop`. It calls `on_failure` once on a fatal error."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        core: Core,
        stores: Mapping[str, Storage],
        clock: SystemClock,
        on_failure: Callable[[str], None],
        *,
        options: DriverOptions | None = None,
    ) -> None:
        options = options or DriverOptions()
        self._loop = loop
        self._core = core
        self._stores = stores
        self._clock = clock
        self._date_ahead: Nanos = 0
        self._report_failure = on_failure
        self._sync_interval = options.sync_interval
        self._measure = options.measure
        self._is_memory_low = options.is_memory_low
        self._was_memory_low = False
        self._describe_error = options.describe_error
        self._measure_at: Nanos = 0
        self._has_custom_code = options.has_custom_code

        self._disk = SyncThread(loop, self._sync_stores, self._on_synced, self.fail)
        self._free_bytes = limits.MAX_DISK_REPORT_BYTES
        self._maintenance_timer: asyncio.TimerHandle | None = None

        self.clients = Clients(loop, self._handle_event)
        self.links: Links | None = None  # None for a standalone server

        self._scheduled = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at: Nanos | None = None
        self._is_polling = False  # reading the sockets before the timer fires
        self._timer_due = False

        has_disk = any(type(store) is not MemoryStorage for store in stores.values())
        self._runner = EffectRunner(self, options.sync, has_disk=has_disk)
        self._sync_timer: asyncio.TimerHandle | None = None

        self._client_bytes: dict[int, int] = {}  # by connection, in this iteration
        self._peer_bytes: dict[str, int] = {}
        self._unsynced_bytes = 0

        self._is_stopped = False
        self._sync_waiter: asyncio.Future[None] | None = None
        self._schedule()

    # Socket events.

    def on_client_connected(self, transport: asyncio.Transport) -> int:
        """Register a new client and return its connection ID."""
        return self.clients.on_client_connected(transport)

    def on_client_upgraded(self, conn: int, transport: asyncio.Transport) -> bool:
        """Switch a client to its TLS transport, or return False if it has already been closed."""
        return self.clients.on_client_upgraded(conn, transport)

    def on_client_data(self, conn: int, data: bytes) -> None:
        """Pass data from a client to the node.

        A standalone server splits a large read into chunks, so that the client receives replies
        while the next chunk is processed. In a cluster, each chunk would cost a replication round.
        """
        min_size = limits.MAX_INPUT_CHUNK_BYTES if self.links is None else len(data)
        size = max(min_size, len(data) // _MAX_CHUNKS_PER_READ, 1)
        for start in range(0, len(data), size):
            if start and not self._apply_effects():
                return
            self._receive_chunk(conn, data[start : start + size])

    def _receive_chunk(self, conn: int, data: bytes) -> None:
        if self.clients.on_client_data(conn, data):
            self._unsynced_bytes += len(data)
            self._client_bytes[conn] = self._client_bytes.get(conn, 0) + len(data)
            if self._client_bytes[conn] >= limits.MAX_INPUT_PER_ITERATION_BYTES:
                self.clients.pause(conn)  # keep one busy client from starving the others
            if self._unsynced_bytes > limits.MAX_UNSYNCED_INPUT_BYTES and not self._is_stopped:
                self._report_memory(self._clock())  # many clients can fill it in one iteration

    def on_client_closed(self, conn: int, reason: str) -> None:
        """Handle the closing of a client's socket by either side."""
        self.clients.on_client_closed(conn, reason)

    def on_peer_connected(self, peer: str) -> None:
        """Notify the node that a link to a peer is established."""
        self._handle_event(PeerConnected(peer))

    def on_route_resolved(self, address: str, server: str) -> None:
        """Notify the node that the configured route `address` leads to `server`."""
        self._handle_event(RouteResolved(address, server))

    def on_peer_data(self, peer: str, data: bytes) -> None:
        """Pass data from a peer to the node."""
        self._handle_event(PeerData(peer, data))
        self._peer_bytes[peer] = self._peer_bytes.get(peer, 0) + len(data)
        is_over_budget = self._peer_bytes[peer] >= limits.MAX_INPUT_PER_ITERATION_BYTES
        if is_over_budget and self.links is not None:
            self.links.set_paused(peer, paused=True)

    def on_peer_behind(self, peer: str, *, is_behind: bool) -> None:
        """Notify the node that a peer has fallen behind in reading, or has caught up."""
        self._handle_event(PeerBehind(peer, is_behind))

    def on_peer_closed(self, peer: str, reason: str) -> None:
        """Notify the node that a peer link has closed, losing any data in flight."""
        self._handle_event(PeerClosed(peer, reason))

    def handle_command(self, command: StopMode) -> None:
        """Pass an operator command, such as lame duck mode or shutdown, to the node."""
        self._handle_event(StopRequested(command))

    def report(self, query: Callable[[Nanos], Report]) -> Report:
        """Run a read-only monitoring query at the current time, or report 503 after shutdown."""
        if self._is_stopped:
            return Report(503, {"status": "unavailable", "error": "the server is shutting down"})
        now = self._clock()
        self._report_usage(now)
        return query(now)

    @property
    def connections(self) -> int:
        """The number of open client sockets, including those that are closing."""
        return self.clients.sockets

    @property
    def slow_consumers(self) -> int:
        """The number of clients that were disconnected as slow consumers."""
        return self.clients.slow_consumers

    # The event-loop iteration.

    def _handle_event(self, event: Event) -> None:
        if self._is_stopped:
            return

        now = self._clock()
        if not self._scheduled:  # once per iteration
            self._report_clock_step(now)
            self._report_free_space(now)
            self._report_memory(now)
        self._report_usage(now)
        self._deliver_event(event, now)

    def _deliver_event(self, event: Event, now: Nanos) -> None:
        try:
            with self._limit_custom_code():
                self._core.handle(event, now)
        except CustomCodeError as error:
            self.fail(self._describe_error(error))
        else:
            self._schedule()

    def _limit_custom_code(self) -> AbstractContextManager[None]:
        """Return a context that interrupts an infinite loop in a user-supplied class."""
        return limit_cpu_time(LIMIT_SECONDS) if self._has_custom_code else nullcontext()

    def _report_clock_step(self, now: Nanos) -> None:
        """Notify the node if the system's wall clock has been stepped."""
        ahead = self._clock.date_ahead()
        if abs(ahead - self._date_ahead) >= limits.CLOCK_STEP_NS:
            self._date_ahead = ahead
            self._deliver_event(ClockSet(ahead), now)

    def _report_usage(self, now: Nanos) -> None:
        """Send the node fresh CPU and memory usage, at most once per measurement interval."""
        if self._measure is not None and now >= self._measure_at:
            self._measure_at = now + limits.MEASURE_INTERVAL_NS
            self._deliver_event(self._measure(), now)

    def _report_free_space(self, now: Nanos) -> None:
        """Notify the node if the free disk space has changed."""
        free_bytes = min([store.available_bytes() for store in self._stores.values()])
        if free_bytes != self._free_bytes:
            self._free_bytes = free_bytes
            self._deliver_event(DiskSpaceReport(free_bytes), now)

    def _report_memory(self, now: Nanos) -> None:
        """Notify the node if memory has become low, or is no longer low."""
        if (is_low := self._is_memory_low(now, self._unsynced_bytes)) != self._was_memory_low:
            self._was_memory_low = is_low
            self._deliver_event(MemoryReport(is_low), now)

    def _schedule(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._run_iteration)

    def _run_iteration(self) -> None:
        if self._timer_due:
            self._timer_due = False
            self._handle_event(TimerFired())

        # `_scheduled` stays set while the effects are applied, so that an immediate `Synced` event
        # doesn't schedule a needless iteration.
        if not self._apply_effects():
            return
        self._scheduled = False

        self._update_backpressure()
        self._set_timer()
        waiter = self._sync_waiter
        if waiter is not None and not waiter.done() and self._runner.is_settled:
            waiter.set_result(None)

    def _apply_effects(self) -> bool:
        """Apply the node's pending effects. Return False if the server has stopped."""
        if self._is_stopped:
            return False

        # Confirming a write without an fsync can produce more effects, such as acks, so loop.
        has_confirmed = False
        try:
            while (ticket := self._runner.run(self._take_effects())) is not None:
                if has_confirmed:  # a backlog, such as a consumer's: yield to other clients
                    self._loop.call_soon(self._on_synced, ticket)
                    break
                has_confirmed = True
                self._confirm_sync(ticket)
        except (StorageError, OSError, CustomCodeError) as error:
            self.fail(self._describe_error(error))
            return False
        return not self._is_stopped

    def _take_effects(self) -> Effects:
        if self._is_stopped:
            return Effects()  # the node has just failed while handling an event
        with self._limit_custom_code():
            return self._core.effects()

    def _set_timer(self) -> None:
        deadline = self._core.deadline()
        if self._is_polling:
            return
        if deadline == self._timer_at and deadline is not None and self._timer is not None:
            return

        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._timer_at = deadline
        if deadline is not None:
            # Event-loop timers pause while the computer sleeps, so a long wait is split up.
            delay = min(max(0, deadline - self._clock()), limits.MAX_TIMER_NS) / SECOND_NS
            self._timer = self._loop.call_later(delay, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        if self._timer_at is not None and self._clock() < self._timer_at:
            self._set_timer()  # it is not due yet
            return

        # uvloop runs timers before polling, and asyncio after it. Waiting two iterations guarantees
        # a poll on both.
        self._is_polling = True
        self._loop.call_soon(self._loop.call_soon, self._on_sockets_polled)

    def _on_sockets_polled(self) -> None:
        self._is_polling = False
        self._timer_due = True
        self._schedule()

    # The `EffectTarget` interface.

    def send_to_client(self, conn: int, data: bytes) -> None:
        """Send bytes to a client."""
        self.clients.write(conn, data)

    def close_client(self, conn: int) -> None:
        """Close a client's connection after its pending output."""
        self.clients.close(conn)

    def stall_clients(self, conns: tuple[int, ...]) -> None:
        """Stop reading from these clients, and resume reading from all others."""
        self.clients.stall(conns)

    def send_to_peer(self, peer: str, data: bytes) -> None:
        """Send bytes to a peer, or drop them if there is no link."""
        if self.links is not None:
            self.links.send(peer, data)

    def close_peer(self, peer: str) -> None:
        """Close the link to a peer."""
        if self.links is not None:
            self.links.unlink(peer)

    def write_batch(self, engine: str, batch: Batch) -> None:
        """Write a batch without syncing it."""
        self._stores[engine].write(batch)
        self._schedule_maintenance(limits.DISK_CHECK_INTERVAL_NS)

    def start_sync(self, ticket: int) -> None:
        """Start an fsync on the disk thread."""
        self._disk.request(ticket)

    def schedule_sync(self) -> None:
        """Make sure that an fsync starts within the sync interval."""
        if self._sync_timer is None:
            delay = self._sync_interval / SECOND_NS
            self._sync_timer = self._loop.call_later(delay, self._start_scheduled_sync)

    # The disk.

    def _sync_stores(self) -> None:
        """Run an fsync on each disk-backed store; it is a no-op for a store without new writes."""
        for engine, store in self._stores.items():
            if engine != "memory":
                store.sync()

    def _on_synced(self, ticket: int, duration: Nanos = 0) -> None:
        self._unsynced_bytes = 0
        self._confirm_sync(ticket, duration)
        self._schedule()  # paused clients must resume, even if the node had nothing to confirm

    def _schedule_maintenance(self, delay: Nanos) -> None:
        if self._maintenance_timer is None:
            self._maintenance_timer = self._loop.call_later(
                delay / SECOND_NS, self._run_maintenance
            )

    def _run_maintenance(self) -> None:
        """Run the stores' background maintenance, and sync its changes."""
        self._maintenance_timer = None
        try:
            delays = [store.run_maintenance() for store in self._stores.values()]
        except (StorageError, OSError) as error:
            self.fail(self._describe_error(error))
            return

        self._report_free_space(self._clock())
        pending_delays = [delay for delay in delays if delay is not None]
        if pending_delays:
            # Compacted files are removed after an fsync. Ticket -1 confirms nothing to the node.
            self._disk.request(-1)
            self._schedule_maintenance(min(pending_delays))

    def _confirm_sync(self, ticket: int, duration: Nanos = 0) -> None:
        if self._runner.confirm(ticket):
            self._handle_event(Synced(ticket, duration))

    def _start_scheduled_sync(self) -> None:
        self._sync_timer = None
        self._disk.request(-1)

    def _update_backpressure(self) -> None:
        """Resume throttled connections, but pause all clients while the disk is lagging."""
        for peer, size in self._peer_bytes.items():
            if size >= limits.MAX_INPUT_PER_ITERATION_BYTES and self.links is not None:
                self.links.set_paused(peer, paused=False)
        self._peer_bytes.clear()

        # A get counts as input too, but starts no fsync that would reset the count.
        if not self._disk.busy:
            self._unsynced_bytes = 0
        self.clients.set_paused(paused=self._unsynced_bytes > limits.MAX_UNSYNCED_INPUT_BYTES)

        for conn, size in self._client_bytes.items():
            if size >= limits.MAX_INPUT_PER_ITERATION_BYTES:
                self.clients.resume(conn)
        self._client_bytes.clear()

    # Shutdown.

    def fail(self, reason: str) -> None:
        """Stop immediately and send nothing more, because durability is no longer guaranteed."""
        if self._is_stopped:
            return
        self._mark_stopped()
        self.abort()
        if self._sync_waiter is not None:
            self._sync_waiter.cancel()
        self._report_failure(reason)

    async def wait_until_synced(self, store_dir: str, warn: Callable[[str], None]) -> None:
        """Return when no write is waiting for an fsync, and call `warn` if that takes long.

        The server awaits this at startup before accepting clients. It is canceled if the server
        fails or stops first.
        """
        self._sync_waiter = self._loop.create_future()
        self._schedule()

        warning = (
            f"Startup waits for a write to {store_dir}. If that disk is full, free space on it, "
            "or stop the server and move the directory to a larger disk. Don't delete files in "
            "the directory"
        )
        timer = self._loop.call_later(limits.SLOW_START_NS / SECOND_NS, warn, warning)
        try:
            await self._sync_waiter
        finally:
            timer.cancel()

    def stop_waiting(self) -> None:
        """Cancel `wait_until_synced`, for a server that is stopped while its disk is still full."""
        if self._sync_waiter is not None:
            self._sync_waiter.cancel()

    def finish(self) -> None:
        """Shut down gracefully: run a final fsync, send pending acks and close all clients."""
        if self._is_stopped:
            return

        self._disk.stop()
        self._scheduled = True  # schedule no more iterations; the loop may be closed
        self.handle_command(StopMode.SHUT_DOWN)

        # The node creates the last acks after `Synced`, so sending them takes a second run.
        try:
            if self._runner.run_at_shutdown(self._take_effects()):
                self._sync_stores()
            if not self._runner.is_settled:
                self._confirm_sync(self._runner.last_ticket)
                self._runner.run_at_shutdown(self._take_effects())
        except DiskFullError:
            pass  # the pending writes were never acknowledged
        except (StorageError, OSError) as error:
            self.fail(self._describe_error(error))
            return

        self._mark_stopped()
        self.clients.close_all()

    def abort(self) -> None:
        """Abort the remaining client connections, discarding unsent output."""
        self.clients.abort()

    def stop_disk(self) -> None:
        """Stop the fsync thread, which outlives a closed event loop."""
        self._disk.stop()

    def _mark_stopped(self) -> None:
        self._is_stopped = True
        for timer in (self._timer, self._maintenance_timer, self._sync_timer):
            if timer is not None:
                timer.cancel()
