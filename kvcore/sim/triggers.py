"""The events at which faults are aimed.

A request takes about a millisecond, so a fault at a random time nearly always hits an idle system.
An aimed fault waits for one of these events instead:

    request      a client sends data, other than a keep-alive
    election     a server becomes the leader of a group
    snapshot     a follower discards its log, as it does to receive a snapshot
    membership   a server appends a membership change
"""

import asyncio
from contextlib import suppress
from typing import Literal, TypeAlias

from kvcore.sim.simulation import Simulation
from kvcore.trace import Trace

Trigger: TypeAlias = Literal["request", "election", "snapshot", "membership"]

_RECORDS: dict[Trigger, tuple[str, str, str]] = {  # the kind, a field and its value
    "election": ("role", "role", "leader"),
    "snapshot": ("reset", "cause", "wipe"),
    "membership": ("entry", "text", "members"),
}


async def wait_for_trigger(
    simulation: Simulation, trigger: Trigger, count: int, seconds: float, *, source: str = ""
) -> None:
    """Wait for `count` events, or for `seconds` of virtual time if they take longer.

    `source` limits requests to one application process, and the other events to one group.
    """
    events = asyncio.Semaphore(0)

    def on_request(process: str) -> None:
        if trigger == "request" and source in ("", process):
            events.release()

    def on_record(record: Trace) -> None:
        kind, field, value = _RECORDS.get(trigger, ("", "", ""))
        is_match = record.kind == kind and record.fields.get(field) == value
        if is_match and source in ("", record.fields.get("group")):
            events.release()

    network, records = simulation.loop.network, simulation.records
    network.request_watchers.append(on_request)
    records.watchers.append(on_record)
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                for _ in range(count):
                    await events.acquire()
    finally:
        network.request_watchers.remove(on_request)
        records.watchers.remove(on_record)
