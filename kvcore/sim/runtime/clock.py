"""A simulated host's clock, which can be stepped and can drift."""

from kvcore.limits import SECOND_NS, SIMULATION_START_NS, Nanos
from kvcore.sim.runtime.loop import VirtualLoop

_MILLION = 1_000_000


class SimulatedClock:
    """A host's monotonic clock (`now`) and the wall clock's offset from it (`date_ahead`)."""

    def __init__(self, loop: VirtualLoop) -> None:
        self.date_ahead: Nanos = 0
        self._loop = loop
        self.ppm = 0
        self._loop_origin = self._clock_origin = loop.now  # as of the last rate change

    @property
    def now(self) -> Nanos:
        """This host's monotonic time, including drift, in nanoseconds since the Unix epoch."""
        elapsed = self._loop.now - self._loop_origin
        return self._clock_origin + elapsed + elapsed * self.ppm // _MILLION

    def drift(self, ppm: int) -> None:
        """Make the clock gain `ppm` microseconds per second, or lose them if negative."""
        self._loop_origin, self._clock_origin, self.ppm = self._loop.now, self.now, ppm

    def to_loop_time(self, time: Nanos) -> Nanos:
        """Return the simulation time at which this clock will read `time`."""
        if not self.ppm:
            return time - self._clock_origin + self._loop_origin
        return self._loop_origin + -(
            -(time - self._clock_origin) * _MILLION // (_MILLION + self.ppm)
        )


def to_seconds(timestamp: Nanos) -> float:
    """Convert a simulation's Unix timestamp to seconds since the simulation started."""
    return (timestamp - SIMULATION_START_NS) / SECOND_NS


def to_timestamp(seconds: float) -> Nanos:
    """Convert seconds since a simulation started to its Unix timestamp."""
    return SIMULATION_START_NS + round(seconds * SECOND_NS)
