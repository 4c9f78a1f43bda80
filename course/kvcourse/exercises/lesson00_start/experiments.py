"""Expected outcomes of the predictions in lesson 00, and helpers for its exercise checks."""

import asyncio

from nats.js.errors import KeyNotFoundError
from nats.js.kv import KeyValue

from kvcore.cluster.simulated import SimulatedCluster
from kvcore.jetstream.go_format import rfc3339
from kvcore.lab.predictions import ExpectedOutcome
from kvcore.limits import Nanos

_NAMES = ("amber", "birch", "cedar", "delta", "ember", "fjord", "grove", "haven")


def make_server_name(seed: int) -> str:
    """Return a server name that is unique to `seed`."""
    return f"{_NAMES[seed % len(_NAMES)]}-{seed}"


class ScenarioLog:
    """A log of the events in a check's simulation, with virtual timestamps."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self.lines: list[str] = []

    def record(self, text: str) -> None:
        """Append an event at the current virtual time."""
        self.lines.append(f"{self._cluster.now():%H:%M:%S}  {text}")


async def restart_server(cluster: SimulatedCluster, log: ScenarioLog, downtime: float) -> Nanos:
    """Crash the server, restart it after `downtime` seconds, and return its start time in ns."""
    name = cluster.servers[0].name
    await cluster.crash(name)
    log.record(f"{name} crashes")
    await asyncio.sleep(downtime)
    started_ns = cluster.simulation.now
    await cluster.restart(name)
    log.record(f"{name} restarts at {rfc3339(started_ns)}")
    return started_ns


def _describe_get_after_failover(entry_or_error: object) -> str:
    if isinstance(entry_or_error, KeyValue.Entry):
        return (
            f"{entry_or_error.value.decode()}, as before"
            if entry_or_error.value
            else "an empty value"
        )
    missing = isinstance(entry_or_error, KeyNotFoundError)
    return "no greeting: the leader had it" if missing else "an error: no server replies"


def _describe_bucket_creation(bucket_or_error: object) -> str:
    if isinstance(bucket_or_error, KeyValue):
        return "buckets work, but lose their data on restart"
    return "messaging works, but buckets don't"


def _describe_entry(value: bytes, revision: int) -> str:
    return f"{value.decode()}, at revision {revision}"


OUTCOMES = {
    "00.leader": ExpectedOutcome("hello, as before", _describe_get_after_failover),
    "00.jetstream": ExpectedOutcome(
        "messaging works, but buckets don't", _describe_bucket_creation
    ),
    "00.crash": ExpectedOutcome("late, at revision 2", _describe_entry),
}
