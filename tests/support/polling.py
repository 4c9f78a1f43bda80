"""Repeat a nats-py request until a simulated or real cluster has recovered."""

import asyncio
from contextlib import suppress

from nats.errors import Error as NatsError

from tests.support.wait import HANG_S

POLL_SECONDS = 0.1


async def poll(request, until=bool):
    """Repeat a request until it succeeds with a result that `until` accepts."""
    async with asyncio.timeout(HANG_S):
        while True:
            with suppress(NatsError, RuntimeError):
                if until(result := await request()):
                    return result
            await asyncio.sleep(POLL_SECONDS)
