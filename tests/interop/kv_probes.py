"""The KV calls that `test_calls_during_faults.py` samples, and how their outcomes are named."""

import asyncio
from collections import defaultdict
from contextlib import suppress
from functools import partial
from itertools import product

from nats.errors import Error as NatsError

from tests.support.polling import poll

SLOW_S = 4
HUNG_S = 22  # nats-py notices a silent watch within 20 s
READERS = 6  # per key, so that some are likely to depend on the lost replica
QUIET_TICKS = 14  # between writes to the quiet key; longer than nats-py's heartbeat check


class NoSampleError(Exception):
    """The call wasn't made, for example because a write that prepares it failed."""


def create_bucket(js):
    return js.create_key_value(bucket="b", replicas=3, history=25, direct=True, limit_marker_ttl=1)


class Probes:
    """One `call_` method per call. Each takes a tick, and returns an anomaly's name or None."""

    def __init__(self, js, kv):
        self.js, self.kv = js, kv
        self.acked = 0  # a revision of `k` that every read should have reached
        self.keys = {"k", "busy", "quiet"}  # that every listing should include
        self.received = defaultdict(list)  # key → the revisions that each reader has received
        self.readers = []
        self.worker = None
        self.fetching = asyncio.Lock()
        self.finished_jobs = set()

    async def start(self):
        """Write the first keys, and start the watches and durable consumers that stay open."""
        for key in sorted(self.keys):
            # nats-server can report a new leader before the client's server has a route to it.
            await poll(partial(self.kv.put, key, b"v"))
        for key, number in product(("busy", "quiet", "jobs"), range(READERS)):
            self.received[key].append(revisions := [])
            if key == "jobs":
                subscription = await self.js.pull_subscribe("$KV.b.jobs", f"d{number}", "KV_b")
                reader = partial(_pull, subscription)
            else:
                reader = partial(_follow, await self.kv.watch(key))
            self.readers.append(asyncio.create_task(reader(revisions)))
        self.worker = await self.js.pull_subscribe("$KV.b.job", "worker", "KV_b")

    async def stop(self):
        for reader in self.readers:
            reader.cancel()
        for reader in self.readers:
            with suppress(asyncio.CancelledError):
                await reader

    async def sample(self, call, tick):
        """Make a call and return the name of its outcome, or None if it wasn't made."""
        try:
            async with asyncio.timeout(HUNG_S) as deadline:
                return await getattr(self, f"call_{call}")(tick) or "ok"
        except NoSampleError:
            return None
        except TimeoutError:
            return "hung" if deadline.expired() else "timeout"
        except (NatsError, asyncio.InvalidStateError) as error:
            return f"{type(error).__name__} {getattr(error, 'err_code', None) or ''}".strip()

    async def _prepare(self, write):
        try:
            return await write
        except NatsError as error:
            raise NoSampleError from error

    async def _check_delivery(self, key):
        revision = await self._prepare(self.kv.put(key, b"v"))
        readers, waited = self.received[key], 0
        while any(max(revisions, default=0) < revision for revisions in readers):
            await asyncio.sleep(1)
            waited += 1
        counts = {revisions.count(revision) for revisions in readers}
        if counts != {1}:
            return "skipped" if 0 in counts else "repeated"
        return "stalled" if waited > SLOW_S else None

    async def call_put(self, _):
        revision = await self.kv.put("k", b"v")
        await asyncio.sleep(0.5)  # ordinary replication lag doesn't count as stale
        self.acked = max(revision, self.acked)

    async def call_create(self, tick):
        await self.kv.create(f"create.{tick}", b"v")
        await asyncio.sleep(0.5)
        self.keys.add(f"create.{tick}")

    async def call_update(self, tick):
        revision = await self._prepare(self.kv.put(f"update.{tick}", b"v"))
        await asyncio.sleep(3)  # so that some updates follow a fault that their put preceded
        await self.kv.update(f"update.{tick}", b"w", last=revision)

    async def call_delete(self, _):
        await self.kv.delete("deleted")

    async def call_purge(self, _):
        await self.kv.purge("purged")

    async def call_get(self, _, *, direct=False):
        acked, message = self.acked, await self.js.get_last_msg("KV_b", "$KV.b.k", direct=direct)
        return "stale" if message.seq < acked else None

    async def call_direct_get(self, tick):
        return await self.call_get(tick, direct=True)

    async def call_history(self, _):
        acked, entries = self.acked, await self.kv.history("k")
        return "stale" if entries[-1].revision < acked else None

    async def call_keys(self, _):
        expected, keys = set(self.keys), await self.kv.keys()
        return "incomplete" if expected - set(keys) else None

    async def call_status(self, _):
        acked, status = self.acked, await self.kv.status()
        return "stale" if status.stream_info.state.last_seq < acked else None

    async def call_open_bucket(self, _):
        await self.js.key_value("b")

    async def call_create_existing_bucket(self, _):
        await create_bucket(self.js)

    async def call_new_watch(self, _):
        acked, watcher = self.acked, await self.kv.watch("k")
        entry = await anext(watcher)
        await watcher.stop()
        if entry is None:
            return "incomplete"
        return "stale" if entry.revision < acked else None

    async def call_busy_watch(self, _):
        return await self._check_delivery("busy")

    async def call_quiet_watch(self, tick):
        if tick % QUIET_TICKS:
            raise NoSampleError
        return await self._check_delivery("quiet")

    async def call_durable_delivery(self, _):
        return await self._check_delivery("jobs")

    async def call_fetch_and_ack(self, _):
        if self.fetching.locked():
            raise NoSampleError
        async with self.fetching:
            with suppress(NatsError):
                await self.kv.put("job", b"v")
            [message] = await self.worker.fetch(timeout=2)
            if (revision := message.metadata.sequence.stream) in self.finished_jobs:
                return "redelivered after its ack"
            await message.ack_sync(timeout=2)
            self.finished_jobs.add(revision)
        return None

    async def call_expiry(self, tick):
        await self._prepare(self.kv.create(f"lease.{tick}", b"v", msg_ttl=2))
        await asyncio.sleep(2 + SLOW_S)
        with suppress(NatsError):  # normally KeyNotFoundError; `direct_get` samples the others
            await self.kv.get(f"lease.{tick}")
            return "overdue"
        return None


CALLS = [name.removeprefix("call_") for name in vars(Probes) if name.startswith("call_")]


async def _follow(watcher, revisions):
    async for entry in watcher:
        if entry:
            revisions.append(entry.revision)


async def _pull(subscription, revisions):
    while True:
        with suppress(NatsError, TimeoutError):
            for message in await subscription.fetch(timeout=1):
                revisions.append(message.metadata.sequence.stream)
                await message.ack()
        await asyncio.sleep(0.05)
