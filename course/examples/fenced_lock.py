"""A lock with fencing tokens, and workers that use it to increment a shared counter.

The lock is a key in a bucket with a TTL, so it is a lease: it expires if its holder crashes. It also
expires if its holder is only paused, and then two workers believe that they hold it. No lock can
prevent that. Instead, the protected resource rejects the former holder, which it recognizes by an
outdated fencing token: the revision at which that worker created the key.

This lock doesn't renew its lease, and doesn't stop a holder whose lease has expired. If the work
outlasts the TTL, the counter stays correct, but competing workers keep fencing each other out, and
may never write. Choose a TTL well above the time that the work takes.

For a bucket in another JetStream domain or account, use nats-py 2.17 or later. Earlier versions
write to the local bucket of that name.

In the kvcore repository, `tests/examples/test_fenced_lock.py` runs this file under simulated faults.
"""

import asyncio
import logging
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import nats
from nats.errors import Error, NoRespondersError, OutboundBufferLimitError
from nats.js.api import KeyValueConfig, StorageType
from nats.js.errors import (
    APIError,
    KeyNotFoundError,
    KeyWrongLastSequenceError,
    NoStreamResponseError,
)
from nats.js.kv import KeyValue

# Revisions must never repeat, so the bucket has to survive server restarts.
BUCKET = KeyValueConfig("locks", ttl=5, replicas=3, storage=StorageType.FILE)

NO_ANSWER = (TimeoutError, NoRespondersError, NoStreamResponseError, OutboundBufferLimitError)
WRONG_REVISION = (10071, 10164)  # JetStream's error codes

logger = logging.getLogger(__name__)


class StaleTokenError(Exception):
    """The resource has already seen a later holder of the lock."""


class FencedCounter:
    """The protected resource. In production, this could be a database row with a token column."""

    def __init__(self) -> None:
        self.value = 0
        self.write_count = 0
        self.highest_token = 0

    def read(self, token: int) -> int:
        # Reads fence too, or a former holder could write between this read and the next write.
        self.check_token(token)
        return self.value

    def write(self, token: int, value: int) -> None:
        self.check_token(token)
        self.value = value
        self.write_count += 1

    def check_token(self, token: int) -> None:
        if token < self.highest_token:
            raise StaleTokenError(f"token {token} is older than {self.highest_token}")
        self.highest_token = token


async def acquire(kv: KeyValue, key: str) -> int:
    """Wait for the lock, and return its fencing token."""
    while True:
        try:
            return await kv.create(key, b"")
        except (KeyWrongLastSequenceError, KeyNotFoundError):
            pass  # the lock is held, or has only just expired
        except (APIError, *NO_ANSWER) as error:
            # After a timeout the key may be ours, but its revision is unknown, so let it expire.
            logger.warning("acquiring the lock failed: %s", error)
        await asyncio.sleep(random.uniform(0.5, 1.5))  # poll: expiry does not notify watchers


@asynccontextmanager
async def hold_lock(kv: KeyValue, key: str) -> AsyncIterator[int]:
    """Hold the lock for at most the bucket's TTL, and yield its fencing token."""
    token = await acquire(kv, key)
    try:
        yield token
    finally:
        try:
            await kv.delete(key, last=token)  # never deletes a later holder's key
        except Error as error:  # the key expires anyway
            if getattr(error, "err_code", None) not in WRONG_REVISION:
                logger.warning("releasing the lock failed: %s", error)


async def run_worker(counter: FencedCounter) -> None:
    """Increment the counter forever. `BUCKET` must exist."""
    nc = await nats.connect(max_reconnect_attempts=-1, ping_interval=5)
    kv = await nc.jetstream().key_value(BUCKET.bucket)
    while True:
        try:
            async with hold_lock(kv, "counter") as token:
                value = counter.read(token)
                await asyncio.sleep(2)  # the work that the lock protects
                counter.write(token, value + 1)
                logger.info("wrote %d with token %d", value + 1, token)
        except StaleTokenError as error:
            logger.warning("lost the lock: %s", error)
        await asyncio.sleep(1)
