"""The events at which faults are aimed.

A request takes about a millisecond, so a fault at a random time nearly always hits an idle system.
An aimed fault waits for one of these events instead:

    on request       a client has sent data, other than a keep-alive
    before request   a client is about to send such data, which is lost; only for a kill
    on election      a server becomes the leader of a group
    on snapshot      a follower discards its log, as it does to receive a snapshot
    on membership    a server appends a membership change
"""

import asyncio
import itertools
from contextlib import suppress
from typing import Literal, TypeAlias

from kvcore.sim.network.transport import Transport
from kvcore.sim.simulation import Simulation
from kvcore.trace import Trace

Trigger: TypeAlias = Literal[
    "on request", "before request", "on election", "on snapshot", "on membership"
]
REQUEST_TRIGGERS: tuple[Trigger, ...] = ("on request", "before request")

_RECORDS: dict[Trigger, tuple[str, str, str]] = {  # the kind, a field and its value
    "on election": ("role", "role", "leader"),
    "on snapshot": ("reset", "cause", "wipe"),
    "on membership": ("entry", "text", "members"),
}


async def wait_for_trigger(
    simulation: Simulation, trigger: Trigger, count: int, seconds: float, *, source: str = ""
) -> None:
    """Wait for `count` events, or for `seconds` of virtual time if they take longer.

    `source` limits requests to one application process, and the other events to one group.
    """
    events = asyncio.Semaphore(0)
    request_numbers = itertools.count(1)

    def on_request(transport: Transport) -> None:
        if trigger in REQUEST_TRIGGERS and source in ("", transport.process):
            events.release()
            if trigger == "before request" and next(request_numbers) >= count:
                transport.drops_writes = True  # the kill follows at the same virtual time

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
