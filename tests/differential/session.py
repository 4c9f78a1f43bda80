"""Run a script on one server through nats-py, and record the result of each call.

The helpers only add waits that make results deterministic. After each operation, an open watch is
read until it has caught up.
"""

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

import nats
import nats.errors
import nats.js.errors
from nats.aio.msg import Msg
from nats.js import api

from tests.differential.script import CODE, Latest, Op, Script, Seq, Subject
from tests.support.call_records import walk

CALL_S = 60.0  # an answer takes milliseconds
STEP_S = 3 * CALL_S  # a step may be several calls
EXPIRY_S = 60.0  # timeout for a value with a two-second TTL to disappear
PAUSE_S = 0.002
SILENCE_S = 6.0  # wait for a reply that may never come
IDLE_S = 300.0  # no consumer is abandoned while its script runs

Facts = dict[str, object]

logging.getLogger("nats.js.kv").setLevel(logging.ERROR)  # it warns of each keys() with filters


@dataclass(frozen=True, slots=True)
class Step:
    """A completed operation, with its resolved arguments and flattened result."""

    op: Op
    args: Mapping[str, object]
    facts: Facts

    @property
    def call(self) -> str:
        return self.op.call(self.args)

    @property
    def outcome(self) -> str:
        """`ok`, or the kind of exception with its number."""
        raised = self.facts.get("raises")
        if raised is None:
            return "ok"
        number = self.facts.get("err_code")
        return str(raised).rpartition(".")[2] + (f" {number}" if number else "")

    @property
    def is_late(self) -> bool:
        """Whether the step timed out waiting for a reply, a message or a watch."""
        return self.outcome in {"NotYetError", "TimeoutError"}


async def pause() -> None:
    try:
        await asyncio.wait_for(asyncio.Event().wait(), PAUSE_S)
    except TimeoutError:
        return


class NotYetError(AssertionError):
    """A condition did not become true before its deadline."""


@dataclass
class OpenWatch:
    """An open watch or ordered consumer, with callbacks to drain and close it."""

    sub: Any
    pattern: str
    take: Callable[[], list[Any]]
    close: Callable[[], Awaitable[None]]
    is_begun: Callable[[], bool] = lambda: True  # whether the initial values arrived
    start: int = 0
    gone: bool = False


@dataclass
class Session:
    """The state of one script running against one bucket."""

    nc: nats.NATS
    bucket: str
    kv: Any = None
    last_seq: int = 0
    writes: dict[str, list[int]] = field(default_factory=dict)
    pulled: list[Msg] = field(default_factory=list)
    received: list[Msg] = field(default_factory=list)  # what the bucket republishes
    open: OpenWatch | None = None

    def __post_init__(self) -> None:
        self.js = self.nc.jetstream(timeout=CALL_S)
        self.stream = f"KV_{self.bucket}"
        self.prefix = f"$KV.{self.bucket}."
        self.names = {
            "js": self.js,
            "nc": self.nc,
            "bucket": self.bucket,
            "stream": self.stream,
            "prefix": self.prefix,
        }
        self.kv = nats.js.kv.KeyValue(self.bucket, self.stream, self.prefix, self.js, direct=False)

    async def step(self, op: Op) -> Step:
        args = {name: self.resolve(value) for name, value in op.args.items()}
        if op.kind == "publish" and args["headers"]:
            args["headers"] = {name: str(value) for name, value in args["headers"].items()}
        names = {**self.names, "s": self, "kv": self.kv, **args}
        try:
            value = await asyncio.wait_for(eval(CODE[op.kind], names), STEP_S)
        except Exception as error:  # noqa: BLE001 (an exception is a result here)
            value = error
        else:
            self.record_revision(op.kind, args, value)
        try:
            await self.settle()
        except NotYetError as error:
            value = error
        return Step(op, args, dict(walk(value)))

    def resolve(self, value: object) -> object:
        match value:
            case Latest(key, back):
                known = self.writes.get(key, [])
                return known[-1 - back] if len(known) > back else 0
            case Seq(offset):
                return max(0, self.last_seq + offset)
            case Subject(key):
                return self.prefix + key
            case dict():
                return {name: self.resolve(inner) for name, inner in value.items()}
            case _:
                return value

    def record_revision(self, kind: str, args: Mapping[str, Any], value: Any) -> None:
        """Record the revision assigned to a write."""
        seq: int
        match kind:
            case "put" | "create" | "update":
                seq = value
            case "delete" | "purge":
                seq = self.last_seq + 1
            case "publish" if not value.duplicate:
                seq = value.seq
            case "burst":
                for seq in (each for each in value["revisions"] if isinstance(each, int)):
                    self.last_seq = seq
                    self.writes.setdefault(args["key"], []).append(seq)
                return
            case "expired":
                self.last_seq = max(self.last_seq, value["last_seq"])
                return
            case "delete_bucket":
                self.last_seq, self.writes = 0, {}
                return
            case _:
                return
        self.last_seq = seq
        self.writes.setdefault(args["key"], []).append(seq)

    async def until(
        self, condition: Callable[[], Awaitable[bool]], what: str, within: float = CALL_S
    ) -> None:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + within
        while not await condition():
            if loop.time() > deadline:
                raise NotYetError(f"{self.bucket}: never {what}")
            await pause()

    # -- buckets

    async def make(self, config: Mapping[str, Any]) -> Any:
        fields = {name: value for name, value in config.items() if name != "republish"}
        if "republish" in config:
            republish = api.RePublish(src=self.prefix + ">", dest=f"copy.{self.bucket}.>")
            republish.headers_only = config["republish"] == "headers"
            fields["republish"] = republish
        raw = fields.pop("stream", None)
        if raw is None:
            self.kv = await self.js.create_key_value(bucket=self.bucket, **fields)
        else:  # a KV-compatible stream with stream-level settings
            config = api.StreamConfig(
                name=self.stream,
                subjects=[self.prefix + ">"],
                max_msgs_per_subject=fields.pop("history"),
                max_age=fields.pop("ttl", None),
                allow_direct=fields.pop("direct", False),
                max_msg_size=fields.pop("max_value_size", None),
                subject_delete_marker_ttl=fields.pop("limit_marker_ttl", None),
            )
            await self.js.add_stream(config.evolve(**fields, **raw))
            self.kv = await self.js.key_value(self.bucket)
        return self.kv

    async def edit(self, changes: Mapping[str, Any]) -> Any:
        """Apply these changes to the stream's current configuration."""
        config = (await self.js.stream_info(self.stream)).config
        fields = dict(changes)
        if "republish" in fields:
            fields["republish"] = fields["republish"] and api.RePublish(
                src=self.prefix + ">", dest=f"copy.{self.bucket}.>"
            )
        if "subjects" in fields:
            fields["subjects"] = [self.prefix + key for key in fields["subjects"]]
        answer = await self.js.update_stream(config.evolve(**fields))
        self.last_seq = answer.state.last_seq
        return answer

    async def burst(self, key: str, count: int) -> dict[str, list[Any]]:
        """Send concurrent puts to one key.

        Any open watch is closed first, because it may miss values that are overwritten at once.
        """
        before = await self.stop()
        puts = (self.kv.put(key, b"%d" % at) for at in range(count))
        return {
            "received": before,
            "revisions": await asyncio.gather(*puts, return_exceptions=True),
        }

    async def expired(self, key: str) -> dict[str, int]:
        """Wait until the key's last message is gone."""
        seq = self.writes[key][-1]

        async def condition() -> bool:
            try:
                await self.js.get_msg(self.stream, seq=seq)
            except nats.js.errors.NotFoundError:
                return True
            return False

        await self.until(condition, f"expired {key}", EXPIRY_S)
        return {"last_seq": (await self.js.stream_info(self.stream)).state.last_seq}

    # -- watches

    async def watch(self, pattern: str, options: Mapping[str, Any]) -> list[Any]:
        """Open a watch. Close the previous one and return the updates it received."""
        before = await self.stop()
        watcher = await self.kv.watch(pattern, **options)

        def take() -> list[Any]:
            return [watcher._updates.get_nowait() for _ in range(watcher._updates.qsize())]

        def is_begun() -> bool:
            return bool(watcher._init_done)

        self.open = OpenWatch(watcher._sub, self.prefix + pattern, take, watcher.stop, is_begun)
        return before

    async def listen(self, pattern: str, policy: str, start: int, headers_only: bool) -> list[Any]:
        """Open an ordered consumer, which supports more deliver policies than `watch`."""
        before = await self.stop()
        messages: list[Msg] = []

        async def on_message(message: Msg) -> None:
            messages.append(message)

        async def close() -> None:
            await sub.unsubscribe()

        def take() -> list[Any]:
            return [describe_message(message) for message in messages]

        if start > 1:
            info = await self.js.stream_info(self.stream)
            # On a memory stream, kvcore takes a later start to mean that the stream was reset
            # (docs/differences.md).
            if info.config.storage == api.StorageType.MEMORY:
                start = min(start, info.state.last_seq + 1)
        config = api.ConsumerConfig(
            deliver_policy=api.DeliverPolicy(policy),
            opt_start_seq=start or None,
            headers_only=headers_only,
            inactive_threshold=IDLE_S,
        )
        first = max(start, self.last_seq + 1 if policy == "new" else 0)
        sub = await self.js.subscribe(
            self.prefix + pattern,
            stream=self.stream,
            cb=on_message,
            ordered_consumer=True,
            config=config,
        )
        self.open = OpenWatch(sub, self.prefix + pattern, take, close, start=first)
        return before

    async def settle(self) -> None:
        """Wait until the open watch has its initial values and the last matching message."""
        watch = self.open
        if watch is None or watch.gone:
            return
        inner, awaited = watch.sub._sub, 0

        async def is_caught_up() -> bool:
            nonlocal awaited
            try:
                awaited = (await self.js.get_last_msg(self.stream, watch.pattern)).seq
            except nats.js.errors.NotFoundError as error:
                watch.gone = error.err_code == 10059
                return watch.gone or watch.is_begun()
            behind = awaited >= watch.start and inner._jsi._sseq < awaited
            return not behind and inner._pending_queue.empty() and watch.is_begun()

        try:
            await self.until(is_caught_up, f"received the last of {watch.pattern}")
        except NotYetError as error:
            received, begun = inner._jsi._sseq, watch.is_begun()
            raise NotYetError(f"{error}: {received} of {awaited}, begun: {begun}") from None
        await asyncio.sleep(0)

    async def stop(self) -> list[Any]:
        if self.open is None:
            return []
        await self.settle()
        watch, self.open = self.open, None
        seen = watch.take()
        await watch.close()
        return seen

    # -- consumers

    async def consumer(self, name: str, config: Mapping[str, Any]) -> Any:
        fields = dict(config)
        if "filter_subject" in fields:
            fields["filter_subject"] = self.prefix + fields["filter_subject"]
        if "filter_subjects" in fields:
            fields["filter_subjects"] = [self.prefix + key for key in fields["filter_subjects"]]
        return await self.js.add_consumer(self.stream, name=name, durable_name=name, **fields)

    async def pull(self, name: str, batch: int) -> list[Any]:
        """Send a no-wait pull request, and return the messages and any final status."""
        inbox = self.nc.new_inbox()
        sub = await self.nc.subscribe(inbox)
        body = json.dumps({"batch": batch, "no_wait": True}).encode()
        subject = f"$JS.API.CONSUMER.MSG.NEXT.{self.stream}.{name}"
        await self.nc.publish(subject, body, reply=inbox)
        found: list[Msg] = []
        while len(found) < batch:
            found.append(await sub.next_msg(CALL_S))
            if "Status" in (found[-1].headers or {}):  # the server has ended the pull
                break
        await sub.unsubscribe()
        self.pulled += [message for message in found if message.reply.startswith("$JS.ACK")]
        return [describe_message(message) for message in found]

    async def ack(self, at: int, how: str) -> bytes | None:
        """Acknowledge a pulled message and return the server's reply.

        Return None on timeout: a recreated consumer doesn't reply for a message it never sent.
        """
        if not self.pulled:
            raise LookupError("nothing was pulled")
        message = self.pulled[at % len(self.pulled)]
        try:
            return (await self.nc.request(message.reply, how.encode(), timeout=SILENCE_S)).data
        except nats.errors.TimeoutError:
            return None

    # -- republished copies

    async def follow_copies(self) -> None:
        async def on_message(message: Msg) -> None:
            self.received.append(message)

        await self.nc.subscribe(f"copy.{self.bucket}.>", cb=on_message)
        await self.nc.flush()

    async def copies(self) -> list[Any]:
        """Publish a sentinel, and return all messages republished since the previous call."""
        config = (await self.js.stream_info(self.stream)).config
        if not config.republish:
            await self.nc.flush()
            return [describe_message(message) for message in self.received]
        ack = await self.js.publish(self.prefix + "copies", b"")
        self.last_seq = ack.seq

        async def last_is_here() -> bool:
            return bool(self.received) and self.received[-1].headers["Nats-Sequence"] == str(
                ack.seq
            )

        await self.until(last_is_here, "received the last copy")
        received, self.received = self.received, []
        return [describe_message(message) for message in received]


def describe_message(message: Msg) -> dict[str, object]:
    """Return a message as plain values, omitting the timestamp from its ack subject."""
    words = message.reply.split(".")
    numbers = words[4:7] + words[8:] if message.reply.startswith("$JS.ACK") else []
    return {
        "subject": message.subject if numbers or "copy" in message.subject else "",
        "data": message.data,
        "headers": message.headers or {},
        "delivered, sequence, consumer sequence, pending": " ".join(numbers),
    }


async def _ignore_error(_: Exception) -> None:
    """Ignore errors about a deleted bucket, which the results already show."""


@asynccontextmanager
async def opened(url: str, bucket: str) -> Any:
    """Open a session on a new connection, and delete its bucket on exit."""
    nc = await nats.connect(url, allow_reconnect=False, error_cb=_ignore_error)
    session = Session(nc, bucket)
    try:
        yield session
    finally:
        with suppress(nats.js.errors.APIError):  # it may be gone already
            await session.js.delete_key_value(bucket)
        await nc.close()


async def say(result: Awaitable[Any]) -> None:
    """Print a call's result or exception. Used by reproducer programs."""
    try:
        print(await result)
    except Exception as error:  # noqa: BLE001 (an exception is a result here)
        print(repr(error))


async def run(url: str, bucket: str, script: Script) -> list[Step]:
    """Run a script on a new bucket and return its steps."""
    async with opened(url, bucket) as session:
        if "republish" in script.config:
            await session.follow_copies()
        return [await session.step(op) for op in with_setup_and_teardown(script)]


def with_setup_and_teardown(script: Script) -> Sequence[Op]:
    """Return a script's operations, with bucket creation and teardown added."""
    ends = [Op("copies")] if "republish" in script.config else []
    if any(op.kind in {"watch", "listen"} for op in script.ops):
        ends.append(Op("stop"))
    return [Op("make", {"config": script.config}), *script.ops, *ends]
