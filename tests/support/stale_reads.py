"""Look for stale reads on real servers."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from nats.errors import Error as NatsError
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster

MAX_PUTS = 3_000
_KEY = "tea"
_T = TypeVar("_T")


async def count_puts_until_stale(
    cluster: BaseCluster, *, is_direct: bool, max_puts: int = MAX_PUTS
) -> int:
    """Alternate puts and gets. Return the number of puts until a stale read, or 0 if none."""
    client = await cluster.connect()
    js, name = client.jetstream(timeout=5), f"direct-{is_direct}"
    kv = await retry(lambda: js.create_key_value(bucket=name, replicas=3, direct=is_direct))
    await retry(lambda: kv.put(_KEY, b"0"))
    for number in range(1, max_puts + 1):
        revision = await kv.put(_KEY, str(number).encode())
        if ((await kv.get(_KEY)).revision or 0) < revision:
            return number
    return 0


async def read_from_deposed_leader(cluster: BaseCluster) -> str:
    """Pause the leader until its successor acks 12, then resume it and return what it reads.

    The get waits in the paused server's socket. The result is "10" for a stale read and "no answer"
    for an error.
    """
    js = (await cluster.connect()).jetstream(timeout=5)
    await retry(lambda: js.create_key_value(bucket="prices", replicas=3))
    while not (leader := await retry(lambda: cluster.leader("prices"))):
        await asyncio.sleep(0.1)
    other = next(server.name for server in cluster.servers if server.name != leader)
    ann, bo = await _connect_to(cluster, leader), await _connect_to(cluster, other)
    await retry(lambda: ann.put(_KEY, b"10"))
    await cluster.pause(leader)
    try:
        await retry(lambda: bo.put(_KEY, b"12"))
        pending_get = asyncio.ensure_future(ann.get(_KEY))
        await asyncio.sleep(0.1)  # the request is sent
    finally:
        await cluster.resume(leader)
    try:
        return ((await pending_get).value or b"").decode()
    except NatsError:
        return "no answer"


async def _connect_to(cluster: BaseCluster, server: str) -> KeyValue:
    client = await cluster.connect(server=server)
    return await retry(lambda: client.jetstream(timeout=3).key_value("prices"))


async def retry(call: Callable[[], Awaitable[_T]]) -> _T:
    """Retry `call` on NATS errors and return its first successful result."""
    while True:
        try:
            return await call()
        except NatsError:
            await asyncio.sleep(0.1)
