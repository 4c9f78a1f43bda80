"""Concurrent clients that share one bucket and record a history of their operations.

Each client is a nats-py client with its own connection. It runs operations sequentially on a few
shared keys: put, create, update (with the last revision it saw), delete, purge and get. It
continues after errors. Other clients watch the bucket.

A later write repairs a watch that has missed one, so a *quiet* watcher follows a single key whose
last write coincides with a fault.

An operation is `refused` if the server rejected it or there were no responders. Any other error
makes its outcome `unknown`: nats-py may even send the buffered request later.

Deletes and purges are published as raw messages with a value, so that each tombstone is unique.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Any

import nats.errors
import nats.js.errors
from nats.aio.client import Client
from nats.js.kv import KeyValue

from kvcore.limits import SECOND_NS, Nanos
from kvcore.sim.faults.nemesis import Fault
from kvcore.sim.faults.operations import BucketEntry, History, OperationKind, Watch
from kvcore.structs import FrozenStruct

_WEIGHTS: dict[OperationKind, int] = {
    "put": 8,
    "update": 5,
    "create": 2,
    "delete": 2,
    "purge": 1,
    "get": 6,
}
_RETRY_SECONDS = 0.05
_PUT_SECONDS = 0.003  # about the time from a put to its delivery
_FAILOVER_SECONDS = 0.5
_REJECTION_ERRORS = (nats.js.errors.APIError, nats.js.errors.NoStreamResponseError)
_HEADERS = {
    "delete": {"KV-Operation": "DEL"},
    "purge": {"KV-Operation": "PURGE", "Nats-Rollup": "sub"},
}


class WorkloadConfig(FrozenStruct):
    """The size and timing of a workload. `timeout` and `pause` are in seconds."""

    bucket: str = "b"
    clients: int = 4
    watchers: int = 1
    keys: int = 10
    timeout: float = 1.0
    pause: float = 0.02  # maximum delay between a client's operations
    history_limit: int = 64  # revisions per key
    direct: bool = True  # whether a get is a direct get
    has_ids: bool = False  # puts carry a message ID and are retried until acknowledged
    has_quiet_watchers: bool = False  # two for each fault
    limits_consumers: bool = False  # `max_consumers` is the number of watchers


class Workload:
    """The clients and watchers of one run. `connect` and `now` come from the simulation."""

    def __init__(
        self,
        connect: Callable[..., Awaitable[Client]],
        now: Callable[[], Nanos],
        rng: Random,
        settings: WorkloadConfig,
    ) -> None:
        self.history = History()
        self.settings = settings
        self.is_stopping = False
        self._connect = connect
        self.now = now
        self._rng = rng
        self._tasks: list[asyncio.Task[None]] = []
        self._watch_tasks: list[asyncio.Task[None]] = []
        self._watchers: list[tuple[Client, KeyValue.KeyWatcher, Watch]] = []
        self._quiet_writes: dict[Fault, list[tuple[_Worker, str]]] = {}  # each writer and its key

    async def create(self, **config: Any) -> None:
        """Create the bucket, passing `config` to nats-py's `create_key_value`."""
        client = await self._connect(name="maker")
        jetstream = client.jetstream(timeout=5)
        await jetstream.create_key_value(
            bucket=self.settings.bucket,
            history=self.settings.history_limit,
            direct=self.settings.direct,
            **config,
        )
        await client.close()

    async def start(self) -> None:
        """Start the clients and watchers."""
        settings = self.settings
        for number in range(settings.watchers):
            await self._start_watcher(f"w{number + 1}", has_history=self._rng.random() < 0.5)
        for number in range(settings.clients):
            worker = await self._create_worker(f"c{number + 1}")
            self._tasks.append(asyncio.create_task(worker.run()))

    async def start_quiet_watchers(self, faults: Sequence[Fault]) -> None:
        """Watch two new keys for each fault, which `write_around` writes."""
        for number, fault in enumerate(dict.fromkeys(faults)):
            self._quiet_writes[fault] = []
            for key in (f"before{number}", f"during{number}"):
                writer = await self._create_worker(f"c-{key}")
                if self._rng.random() < 0.5:
                    await writer.run_operation("put", key, f"initial {key}".encode())
                await self._start_watcher(f"w-{key}", key, has_history=False)
                self._quiet_writes[fault].append((writer, key))

    async def write_around(self, fault: Fault) -> None:
        """Write one quiet key now and one during a fault, and return when that should start."""
        rng = Random(f"{fault.seed}/quiet")
        delays = (0, rng.uniform(0, fault.duration + _FAILOVER_SECONDS))
        for (writer, key), delay in zip(self._quiet_writes.pop(fault, ()), delays, strict=False):
            self._tasks.append(asyncio.create_task(writer.put_once(key, delay)))
        await asyncio.sleep(rng.uniform(0, _PUT_SECONDS))

    async def limit_consumers(self) -> None:
        """Limit the bucket's consumers to those of the current watchers."""
        client = await self._connect(name="maker")
        jetstream = client.jetstream(timeout=5)
        config = (await jetstream.stream_info(f"KV_{self.settings.bucket}")).config
        await jetstream.update_stream(config, max_consumers=len(self._watchers))
        await client.close()

    def request_stop(self) -> None:
        """Let the clients stop after their current operation. Watchers keep running."""
        self.is_stopping = True

    async def stop(self) -> None:
        """Stop the clients, and wait for their current operations."""
        self.request_stop()
        await asyncio.gather(*self._tasks)

    async def wait_for_watchers(self, log: Sequence[BucketEntry], max_seconds: float) -> None:
        """Wait up to `max_seconds` for every watcher to receive its last entry of the log."""
        deadline = self.now() + round(max_seconds * SECOND_NS)
        for watch in self.history.watches:
            last = watch.select(log)[-1:]
            while last and watch.seen[-1:] != last and self.now() < deadline:  # noqa: ASYNC110
                await asyncio.sleep(0.1)  # polls in virtual time

    async def log(self) -> list[BucketEntry]:
        """Read the bucket's full history with a new client."""
        client = await self._connect(name="reader")
        bucket = await client.jetstream(timeout=5).key_value(self.settings.bucket)
        watcher = await bucket.watchall(include_history=True)
        entries = []
        while (entry := await watcher.updates(timeout=5)) is not None:
            entries.append(_convert_entry(entry))
        await client.close()
        return entries

    # Watchers.

    async def _start_watcher(self, name: str, key: str = ">", *, has_history: bool) -> None:
        client = await self._connect_client(name)
        bucket = await client.jetstream(timeout=5).key_value(self.settings.bucket)
        watcher = await bucket.watch(key, include_history=has_history)
        watch = Watch(name, 0, [], key=key)
        self.history.watches.append(watch)
        self._watchers.append((client, watcher, watch))
        while (entry := await watcher.updates(timeout=5)) is not None:
            watch.seen.append(_convert_entry(entry))
        if not has_history and watch.seen:
            watch.after = watch.seen[-1].revision
        self._watch_tasks.append(asyncio.create_task(_record_watch(watcher, watch)))

    async def _create_worker(self, name: str) -> "_Worker":
        client = await self._connect_client(name)
        return _Worker(self, name, client, self._bucket(client), Random(self._rng.getrandbits(64)))

    def _bucket(self, client: Client) -> KeyValue:
        """Return a bucket handle like nats-py's `key_value`, but without a server request."""
        name, jetstream = self.settings.bucket, client.jetstream(timeout=self.settings.timeout)
        return KeyValue(name, f"KV_{name}", f"$KV.{name}.", jetstream, self.settings.direct)

    async def _connect_client(self, name: str) -> Client:
        return await self._connect(
            name=name, max_reconnect_attempts=-1, reconnect_time_wait=0.1, connect_timeout=0.5
        )


class _Worker:
    """A workload client that runs random operations."""

    def __init__(
        self, workload: Workload, name: str, client: Client, bucket: KeyValue, rng: Random
    ) -> None:
        self._workload = workload
        self._name = name
        self._client = client
        self._bucket = bucket
        self._rng = rng
        self._last_revisions: dict[str, int] = {}  # by key

    async def run(self) -> None:
        """Run operations sequentially until the workload stops."""
        settings, rng = self._workload.settings, self._rng
        kinds, weights = list(_WEIGHTS), list(_WEIGHTS.values())
        count = 0
        while not self._workload.is_stopping:
            await asyncio.sleep(rng.uniform(0, settings.pause))
            count += 1
            kind = rng.choices(kinds, weights)[0]
            key = f"k{rng.randrange(settings.keys)}"
            if kind == "update" and key not in self._last_revisions:
                kind = "get"
            value = None if kind == "get" else f"{self._name}.{count}".encode()
            await self.run_operation(kind, key, value)
        await self._close()

    async def put_once(self, key: str, delay: float) -> None:
        """Put a value after `delay` seconds, and disconnect."""
        await asyncio.sleep(delay)
        await self.run_operation("put", key, self._name.encode())
        await self._close()

    async def _close(self) -> None:
        with suppress(nats.errors.Error, OSError):  # the connection may be breaking
            await self._client.close()

    async def run_operation(self, kind: OperationKind, key: str, value: bytes | None) -> None:
        """Run one operation and record it in the history."""
        history, now = self._workload.history, self._workload.now
        expected = self._last_revisions.get(key, 0) if kind == "update" else 0
        number = history.begin(self._name, kind, key, value, expected, now())
        read_value = None
        try:
            if value is None:
                revision, read_value = await _get(self._bucket, key)
            else:
                revision = await self._write(kind, key, value, expected)
        except _REJECTION_ERRORS as error:
            history.refused(number, now(), type(error).__name__)
            self._last_revisions.pop(key, None)
        except (TimeoutError, nats.errors.Error, OSError) as error:
            history.unknown(number, type(error).__name__)
        else:
            history.ok(number, now(), revision, read_value)
            self._last_revisions[key] = revision

    async def _write(self, kind: OperationKind, key: str, value: bytes, expected: int) -> int:
        revision: int
        if kind == "put" and self._workload.settings.has_ids:
            revision = await self._put_idempotently(key, value)
        elif kind == "put":
            revision = await self._bucket.put(key, value)
        elif kind == "create":
            revision = await self._bucket.create(key, value)
        elif kind == "update":
            revision = await self._bucket.update(key, value, last=expected)
        else:
            revision = await self._publish(key, value, _HEADERS[kind])
        return revision

    async def _put_idempotently(self, key: str, value: bytes) -> int:
        """Retry a put until it is acknowledged. The message ID makes the retries idempotent."""
        failure: Exception | None = None
        while True:
            try:
                return await self._publish(key, value, {"Nats-Msg-Id": value.decode()})
            except (TimeoutError, nats.errors.Error) as error:
                # A rejected retry doesn't show that an earlier attempt had no effect.
                if failure is None or isinstance(failure, _REJECTION_ERRORS):
                    failure = error
            if self._workload.is_stopping:
                raise failure
            await asyncio.sleep(_RETRY_SECONDS)

    async def _publish(self, key: str, value: bytes, headers: Mapping[str, str]) -> int:
        settings = self._workload.settings
        jetstream = self._client.jetstream(timeout=settings.timeout)
        ack = await jetstream.publish(f"$KV.{settings.bucket}.{key}", value, headers=dict(headers))
        revision: int = ack.seq
        return revision


async def _record_watch(watcher: KeyValue.KeyWatcher, watch: Watch) -> None:
    async for entry in watcher:
        if entry is None:
            watch.end_marker_count += 1
        else:
            watch.seen.append(_convert_entry(entry))


async def _get(bucket: KeyValue, key: str) -> tuple[int, bytes | None]:
    """Return the revision and value of a key or its tombstone, or (0, None) if never written."""
    try:
        entry = await bucket.get(key)
    except nats.js.errors.KeyNotFoundError as error:
        entry = error.entry
    return (entry.revision or 0, entry.value) if entry is not None else (0, None)


def _convert_entry(entry: KeyValue.Entry) -> BucketEntry:
    return BucketEntry(entry.revision or 0, entry.key, entry.value or b"", entry.operation or "")
