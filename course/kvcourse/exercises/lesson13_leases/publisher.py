"""A service with one leader, which lesson 13 runs as several simulated processes."""

import asyncio

import nats
from nats.js.errors import KeyNotFoundError, KeyWrongLastSequenceError


async def publish_prices(job, write, ttl):
    """Wait for the lease, then write prices for as long as it can be renewed."""
    nc = await nats.connect()
    kv = await nc.jetstream().create_key_value(bucket="leases", ttl=ttl)
    token = revision = await wait_for_lease(kv)
    job.start(token)
    try:
        while True:
            revision = await kv.update("leader", b"held", last=revision)
            await asyncio.sleep(ttl / 3)  # compute the prices
            write(token)
    finally:
        job.stop()  # any error ends the process, and its supervisor restarts it


async def wait_for_lease(kv):
    """Try to create the key twice a second, and return its revision."""
    while True:
        try:
            return await kv.create("leader", b"held")
        except (KeyWrongLastSequenceError, KeyNotFoundError):
            await asyncio.sleep(0.5)
