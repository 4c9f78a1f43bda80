"""A simulated host: its power state, its disk and its server process.

    crash           kills the process; the page cache survives
    pause, resume   suspend and continue the process; nothing is lost
    power_cut       may lose unsynced data; connections go silent without being closed

The sync policy determines when the server may acknowledge a write: after its fsync with "always",
and immediately with "interval" (periodic fsyncs) or "never" (no fsyncs).
"""

from collections.abc import Callable
from enum import Enum
from random import Random
from typing import Any

from msgspec.structs import replace

from kvcore.custom_code import CustomCodeError
from kvcore.limits import Nanos
from kvcore.node.config import NodeConfig
from kvcore.node.effect_runner import SyncPolicy
from kvcore.node.io import ClockSet
from kvcore.node.membership.recovery import StoredCluster
from kvcore.sim.hosts.process import (
    Factories,
    HostedNode,
    SimulatedConnection,
    SimulatedProcess,
    report_failure,
)
from kvcore.sim.network.client_network import SimulatedListener
from kvcore.sim.network.peer_links import PeerLinks
from kvcore.sim.network.transport import Transport
from kvcore.sim.runtime.clock import SimulatedClock
from kvcore.sim.runtime.journal import ClientEvent
from kvcore.sim.runtime.loop import VirtualLoop
from kvcore.storage.base import StorageError
from kvcore.trace import Sink, Trace


class HostState(Enum):
    """The state of a host and its server."""

    UP = "up"
    PAUSED = "paused"
    CRASHED = "crashed"
    POWERED_OFF = "without power"


class SimulatedHost:
    """A simulated machine that runs one server, once `start` is called."""

    def __init__(
        self,
        loop: VirtualLoop,
        config: NodeConfig,
        factories: Factories,
        *,
        seed: str,
        sync: SyncPolicy,
        sink: Sink,
        links: PeerLinks,
    ) -> None:
        self.name = config.server_name
        self.config = config
        self.state = HostState.CRASHED
        self.sync_policy: SyncPolicy = sync
        self.needs_manual_restart = False  # a test stopped it, so the nemesis leaves it down
        self.starts = 0
        self.syncs = 0
        self.extra_sync_latency: Nanos = 0  # added to each fsync
        self.links = links
        self.rules: dict[str, Callable[..., Any]] = {}  # overrides for `raft/rules.py`
        self.apply_rules: Callable[[], object] = _do_nothing  # installs `rules` in all groups
        self.on_iteration: Callable[[], object] = _do_nothing  # called after each iteration
        self.on_client: Callable[[str, ClientEvent], object] = _ignore_event
        self._loop = loop
        self._factories = factories
        self._seed = seed
        self._sink = sink
        self._rng = Random(f"{seed}/disk")
        self.disk = factories.make_disk(Random(f"{seed}/pages"))
        self.own_disk = self.disk  # differs from `disk` while the wrong one is mounted
        self.clock = SimulatedClock(loop)
        self._process: SimulatedProcess | None = None
        self._listeners: list[SimulatedListener] = []
        self._silent_connections: list[Transport] = []

    @property
    def connections(self) -> int:
        """The number of connected clients."""
        return len(self._process.open) if self._process else 0

    @property
    def has_own_disk(self) -> bool:
        """Whether the mounted disk is this host's own."""
        return self.disk is self.own_disk

    @property
    def busy(self) -> bool:
        """Whether the server has an event-loop iteration scheduled or an fsync in progress."""
        return self._process is not None and self._process.busy

    @property
    def node(self) -> HostedNode | None:
        """The server's `Node`, or None while the server is down."""
        return self._process.node if self._process else None

    def start(self) -> None:
        """Power on the host if necessary, and start the server from the data on its disk.

        Raises:
            StorageError: The server rejects the data on the disk.
        """
        assert self._process is None, f"{self.name} is already running"

        # After a power cut, clients may still hold open connections. The rebooted host doesn't know
        # them, so it responds to their data with a reset, as TCP does.
        self._loop.network.powered_off.pop(self.name, None)
        for transport in self._silent_connections:
            transport.power_on()
        self._silent_connections.clear()

        self.needs_manual_restart = False
        self.starts += 1
        self.note("start")
        try:
            self._process = process = SimulatedProcess(
                self, self._loop, self._factories, self._seed, self._rng
            )
        except StorageError as error:
            self.note("refused", text=str(error))
            self.disk.close()
            self.state = HostState.CRASHED
            raise
        except CustomCodeError as error:
            self.disk.close()
            self.state = HostState.CRASHED
            report_failure(self, self._loop, error)
            return

        self.state = HostState.UP
        for hostname in (self.name, "localhost"):
            listener = self._loop.network.listen(
                lambda: SimulatedConnection(process), hostname, self.config.port, self.name
            )
            self._listeners.append(listener)

        if self.rules:
            self.apply_rules()
        if self.config.cluster is not None:
            self.links.start(process, self.config.cluster.routes)
        process.wake()

    def crash(self) -> None:
        """Kill the process. Its files and the page cache survive."""
        self.note("crash")
        for transport in self._end_process(silently=False):
            transport.abort()
        self.disk.close()  # a killed process loses its lock
        self.state = HostState.CRASHED

    def crash_after_effects(self, count: int, *, power_cut: bool) -> None:
        """Crash, or lose power, in place of the effect that follows the next `count`."""
        assert self._process is not None
        self._process.stop_after_effects(count, self.power_cut if power_cut else self.crash)

    def shut_down(self) -> None:
        """Shut down gracefully, as on SIGTERM: send pending replies and transfer leadership."""
        assert self._process is not None
        self.note("shut-down")
        self._process.shut_down()
        for transport in self._end_process(silently=False):
            transport.close()  # delivers pending output first
        self.disk.close()
        self.state = HostState.CRASHED

    def power_cut(self) -> None:
        """Cut the host's power. Unsynced data may be lost, and connections go silent."""
        self.note("power-cut")
        self._loop.network.powered_off[self.name] = None
        for transport in self._end_process(silently=True):
            transport.power_off()
            self._silent_connections.append(transport)
        self.disk.power_cut()
        self.state = HostState.POWERED_OFF

    def pause(self) -> None:
        """Suspend the process. Events are queued until `resume`."""
        assert self._process is not None
        self.note("pause")
        self.state = HostState.PAUSED
        self._process.pause()

    def resume(self) -> None:
        """Resume the process, which then handles its queued events."""
        assert self._process is not None
        self.note("resume")
        self.state = HostState.UP
        self._process.resume()
        self.links.resumed(self.name)

    def replace_disk(self) -> None:
        """Replace the disk with an empty one. The server must be down."""
        assert self._process is None, f"{self.name} is still running"
        self.note("new-disk")
        self.disk = self.own_disk = self._factories.make_disk(
            Random(f"{self._seed}/pages {self.starts}")
        )
        if self.config.cluster is not None:  # join the cluster instead of bootstrapping it again
            self.config = replace(self.config, cluster=replace(self.config.cluster, members=()))

    def recover(self) -> None:
        """Rewrite the disk so that this server is a cluster of one. The server must be down."""
        store = self._factories.make_engines(self.disk)["file"]
        try:
            cluster = StoredCluster({"file": store})
            if self.name not in cluster.members:
                raise StorageError(f"{self.name} was not a voting member of a cluster")
            cluster_id = Random(f"{self._seed}/recovery {self.starts}").randbytes(8).hex()
            store.write(cluster.build_recovery_batches(self.name, cluster_id)["file"])
            store.sync()
        finally:
            store.close()
        self.note("recover")

    def set_clock(self, date_ahead: Nanos) -> None:
        """Set this host's wall clock to an offset, in nanoseconds, from its monotonic clock."""
        self.note("clock-set", by=date_ahead - self.clock.date_ahead, ahead=date_ahead)
        self.clock.date_ahead = date_ahead
        if self._process is not None:
            self._process.event(ClockSet(date_ahead))

    def drift(self, ppm: int) -> None:
        """Set the drift rate of the host's clock; see `SimulatedClock.drift`."""
        self.note("clock-drift", ppm=ppm)
        self.clock.drift(ppm)
        self.wake()  # reschedules the timer

    def finish_iteration(self) -> None:
        """Run the hooks that follow each of the server's event-loop iterations."""
        if self.rules:  # a newly created group starts with the default rules
            self.apply_rules()
        self.on_iteration()

    def wake(self) -> None:
        """Schedule an event-loop iteration after the server's state was modified directly."""
        if self._process is not None:
            self._process.wake()

    def replay(self, event: ClientEvent) -> None:
        """Replay a client event recorded in the original simulation."""
        if self._process is not None:
            self._process.replay(event)

    def end_replay(self) -> None:
        """Close the replayed clients' connections."""
        if self._process is not None:
            self._process.end_replay()

    def note(self, kind: str, **fields: str | int | bool | None) -> None:
        """Add a record to the simulation's trace."""
        self._sink(Trace(self._loop.now, self.name, kind, fields))

    @property
    def sink(self) -> Sink:
        """The callback that receives this host's trace records."""
        return self._sink

    def _end_process(self, *, silently: bool) -> list[Transport]:
        for listener in self._listeners:
            listener.close()
        self._listeners.clear()
        process, self._process = self._process, None
        if process is None:
            return []
        self.links.stop(self.name, silently=silently)
        return process.end()


def _do_nothing() -> None:
    """Do nothing (the default callback)."""


def _ignore_event(_host: str, _event: ClientEvent) -> None:
    """Ignore a client event (the default for `on_client`)."""
