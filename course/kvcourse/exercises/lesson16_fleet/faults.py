"""Client connection faults: lost requests, lost acks and delayed messages.

A request that times out in nats-py may still have been applied.
"""

import asyncio
from collections.abc import Awaitable, Callable

from nats.aio.client import Client
from nats.js.kv import KeyValue

from kvcore.sim.network.request_gate import RequestGate, get_transport
from kvcore.sim.simulation import disconnect
from kvcourse.exercises.lesson16_fleet.fleet import BUCKET

ACK_DELAY_SECONDS = 1.5  # longer than every client's timeout


async def _do_nothing() -> None:
    """Do nothing; the default for `meanwhile`."""


async def delay_messages(client: Client, seconds: float) -> None:
    """Hold back all messages to the client for `seconds`, then deliver them."""
    connection = get_transport(client)
    connection.pause_reading()
    await asyncio.sleep(seconds)
    connection.resume_reading()


async def lose_next_write(kv: KeyValue) -> None:
    """Drop the client's next write by breaking its connection."""
    client = kv._js._nc
    with RequestGate(client) as gate:
        await _wait_for_write(gate)
        disconnect(client)


async def _wait_for_write(gate: RequestGate) -> None:
    """Forward requests until a write reaches the gate."""
    while True:
        await gate.wait_for_request()
        if f"PUB $KV.{BUCKET}.".encode() in gate.head:
            return
        gate.deliver_next()


async def lose_next_ack(
    kv: KeyValue, *, meanwhile: Callable[[], Awaitable[None]] = _do_nothing
) -> None:
    """Let the client's next write succeed, but delay the ack past its timeout.

    `meanwhile` runs while the client waits.
    """
    client = kv._js._nc
    connection = get_transport(client)
    try:
        with RequestGate(client) as gate:
            await _wait_for_write(gate)
            connection.pause_reading()
            gate.deliver_next()
        await asyncio.sleep(0.1)
        await meanwhile()
        await asyncio.sleep(ACK_DELAY_SECONDS)
    finally:
        connection.resume_reading()
