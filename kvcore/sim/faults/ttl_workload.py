"""A workload that publishes and reads messages with a TTL during fault injection.

A client publishes leases: messages that expire after `TTL_SECONDS`. It reads each one shortly
before it expires, and again once it must have expired. `verify/service.py` checks the results.
"""

import asyncio
from collections.abc import Awaitable, Callable

import nats.errors
import nats.js.errors
from nats.aio.client import Client
from nats.js.api import StreamConfig

from kvcore.limits import SECOND_NS, Nanos
from kvcore.structs import FrozenStruct

STREAM = "LEASES"
TTL_SECONDS = 3
EARLY_SECONDS = 2.0  # this long after it was sent, a lease must still exist
LATE_SECONDS = 5.0  # this long after it was acknowledged, it must have expired
_PAUSE_SECONDS = 0.25
_ERRORS = (nats.errors.Error, nats.js.errors.Error, TimeoutError, OSError)


class LeaseRead(FrozenStruct):
    """The result of reading a lease, between the times `began` and `ended`."""

    lease: int
    sent: Nanos
    acked: Nanos
    began: Nanos
    ended: Nanos
    exists: bool


class TtlWorkload:
    """The client of the TTL workload. `reads` holds the results of its completed reads."""

    def __init__(
        self, connect: Callable[..., Awaitable[Client]], now: Callable[[], Nanos], replicas: int
    ) -> None:
        self.reads: list[LeaseRead] = []
        self._connect = connect
        self._now = now
        self._replicas = replicas
        self._tasks: list[asyncio.Task[None]] = []
        self._client: Client | None = None
        self._is_stopping = False

    async def start(self) -> None:
        """Create the stream and start publishing leases."""
        self._client = await self._connect(
            name="leases", max_reconnect_attempts=-1, reconnect_time_wait=0.1, connect_timeout=0.5
        )
        config = StreamConfig(
            name=STREAM, subjects=["lease.*"], num_replicas=self._replicas, allow_msg_ttl=True
        )
        await self._client.jetstream(timeout=5).add_stream(config)
        self._tasks.append(asyncio.create_task(self._publish_leases()))

    async def stop(self) -> None:
        """Stop publishing, and wait for the reads of all published leases."""
        self._is_stopping = True
        await self._tasks[0]
        await asyncio.gather(*self._tasks)
        assert self._client is not None
        await self._client.close()

    async def _publish_leases(self) -> None:
        assert self._client is not None
        js = self._client.jetstream(timeout=1)
        number = 0
        while not self._is_stopping:
            number += 1
            sent = self._now()
            headers = {"Nats-TTL": f"{TTL_SECONDS}s"}
            try:
                await js.publish(f"lease.{number}", b"", headers=headers)
            except _ERRORS:
                pass  # unknown outcome
            else:
                probe = self._probe_expiry(number, sent, self._now())
                self._tasks.append(asyncio.create_task(probe))
            await asyncio.sleep(_PAUSE_SECONDS)

    async def _probe_expiry(self, number: int, sent: Nanos, acked: Nanos) -> None:
        for at in (sent + EARLY_SECONDS * SECOND_NS, acked + LATE_SECONDS * SECOND_NS):
            await asyncio.sleep(max(0.0, (at - self._now()) / SECOND_NS))
            await self._read_lease(number, sent, acked)

    async def _read_lease(self, number: int, sent: Nanos, acked: Nanos) -> None:
        assert self._client is not None
        js, began = self._client.jetstream(timeout=1), self._now()
        try:
            await js.get_last_msg(STREAM, f"lease.{number}")
        except nats.js.errors.NotFoundError:
            exists = False
        except _ERRORS:
            return
        else:
            exists = True
        self.reads.append(LeaseRead(number, sent, acked, began, self._now(), exists))
