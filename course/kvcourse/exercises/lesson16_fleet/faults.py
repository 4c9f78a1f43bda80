"""Faults of the capstone: lost requests, lost acks, delayed messages and invalid values.

A request that times out in nats-py may still have been applied.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from random import Random

from nats.aio.client import Client
from nats.js.kv import KeyValue

from kvcore.sim.network.request_gate import RequestGate, get_transport
from kvcore.sim.simulation import disconnect
from kvcourse.exercises.lesson06_partitions.scenarios import wait_for_write
from kvcourse.exercises.lesson16_fleet.fleet import BUCKET, V2, make_release

ACK_DELAY_SECONDS = 1.5  # longer than every client's timeout


def generate_invalid_values(rng: Random) -> dict[str, bytes]:
    """Return one value for each mistake that an operator can make by hand, by its description."""
    valid = json.dumps(make_release(V2, by="x")).encode()
    field = rng.choice(sorted(make_release(V2, by="x")))
    decodable = {
        "too many retries": make_release(V2 | {"retries": rng.randint(6, 9)}, by="x"),
        f"a release without {field!r}": {k: v for k, v in json.loads(valid).items() if k != field},
        "JSON that is not an object": rng.choice(("v2", None, 2, [V2])),
    }
    return {
        "truncated JSON": valid[: rng.randrange(1, len(valid))],
        "bytes that are not UTF-8": valid.replace(b'"x"', '"Zoë"'.encode("latin-1")),
        "an empty value": b"",
    } | {name: json.dumps(value).encode() for name, value in decodable.items()}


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
        await wait_for_write(gate, BUCKET)
        disconnect(client)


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
            await wait_for_write(gate, BUCKET)
            connection.pause_reading()
            gate.deliver_next()
        await asyncio.sleep(0.1)
        await meanwhile()
        await asyncio.sleep(ACK_DELAY_SECONDS)
    finally:
        connection.resume_reading()
