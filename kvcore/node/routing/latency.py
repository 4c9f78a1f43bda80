"""Track fsync latency and link round-trip times for Raft's timeouts, and warn when they are high.

A probe travels only with other frames, so measuring causes no extra packet or wake-up. It carries
the sender's time, an echo of the receiver's last probe, and the sender's fsync latency. Each server
compares an echo with its own clock, so clocks need not agree.
"""

from collections import deque

from kvcore import limits
from kvcore.jetstream.clocks import Clock
from kvcore.limits import Nanos
from kvcore.node.routing.protocol import LatencyProbe
from kvcore.raft.delays import Delays
from kvcore.trace import Field, Sink, Trace

_SAMPLES_COUNT = 16
_OUTLIERS_COUNT = 2  # a paused process causes one high sample, and that is not a slow link


class _LinkSamples:
    def __init__(self, now: Nanos) -> None:
        self.probed_at = now
        self.received_at = now
        self.time_to_echo: Nanos | None = None
        self.round_trips: deque[Nanos] = deque([0] * _SAMPLES_COUNT, _SAMPLES_COUNT)


class LatencyMonitor:
    """Measures link and fsync latency, so that Raft timeouts can allow for slow peers."""

    def __init__(self, server: str, clock: Clock, trace: Sink) -> None:
        self.delays = Delays()
        self._server = server
        self._clock = clock
        self._trace = trace
        self._links: dict[str, _LinkSamples] = {}
        self._last_sync: Nanos = 0
        self._synced_at = clock.now
        self._warn_after: dict[str, Nanos] = {}

    def add_link(self, peer: str) -> None:
        """Start measuring the latency of a new peer link."""
        self._links[peer] = _LinkSamples(self._clock.now)

    def remove_link(self, peer: str) -> None:
        """Forget a disconnected peer, so that no election allows extra time for it."""
        del self._links[peer]
        self._warn_after.pop(peer, None)
        self.delays.syncs.pop(peer, None)
        self.delays.round_trips.pop(peer, None)

    def record_sync(self, duration: Nanos) -> None:
        """Record the duration of a local fsync, in nanoseconds."""
        # One fast sample proves nothing: a sync returns immediately if there is no new data.
        _set_delay(self.delays.syncs, self._server, max(duration, self._last_sync))
        self._warn_if_slow("disk-latency", self._server, min(duration, self._last_sync))
        self._last_sync, self._synced_at = duration, self._clock.now

    def make_probe(self, peer: str) -> LatencyProbe | None:
        """Return a probe to add to the output for this peer, or None if none is due."""
        link, now = self._links[peer], self._clock.now
        if now - link.probed_at < limits.LATENCY_PROBE_NS:
            return None
        if now - self._synced_at > limits.LATENCY_EXPIRY_NS:
            self.delays.syncs.pop(self._server, None)
        held, echo = now - link.received_at, 0
        # Over a longer time, clock drift would distort the sample.
        if link.time_to_echo is not None and held <= 2 * limits.LATENCY_PROBE_NS:
            echo = min(link.time_to_echo + held, limits.MAX_TIME_NS)
        link.probed_at, link.time_to_echo = now, None
        return LatencyProbe(now, echo, self.delays.syncs.get(self._server, 0))

    def receive_probe(self, peer: str, probe: LatencyProbe) -> None:
        """Update the delays of this peer's disk and link."""
        link, now = self._links[peer], self._clock.now
        link.time_to_echo, link.received_at = probe.sent_at, now
        _set_delay(self.delays.syncs, peer, probe.sync_duration)
        if probe.echo:
            link.round_trips.append(now - probe.echo)
            round_trip = sorted(link.round_trips, reverse=True)[_OUTLIERS_COUNT]
            _set_delay(self.delays.round_trips, peer, round_trip)
            self._warn_if_slow("link-latency", peer, round_trip)

    def _warn_if_slow(self, kind: str, server: str, latency: Nanos) -> None:
        now = self._clock.now
        if latency >= limits.LATENCY_WARNING_NS and now >= self._warn_after.get(server, 0):
            self._warn_after[server] = now + limits.LATENCY_WARNING_INTERVAL_NS
            fields: dict[str, Field] = {"server": server, "ms": latency // limits.MILLISECOND_NS}
            self._trace(Trace(now, self._server, kind, fields))


def _set_delay(delays: dict[str, Nanos], server: str, latency: Nanos) -> None:
    if latency > limits.LATENCY_HEALTHY_NS:
        delays[server] = min(latency, limits.MAX_LATENCY_NS)
    else:
        delays.pop(server, None)
