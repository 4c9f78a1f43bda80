"""Poll from a coroutine until a simulated or real cluster has recovered."""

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


async def wait_until(condition, seconds=10):
    """Return the first true result of `condition`. Fail after `seconds` of virtual time."""
    for _ in range(int(seconds * 100)):
        if found := condition():
            return found
        await asyncio.sleep(0.01)
    raise AssertionError(f"not within {seconds} s: {condition}")
