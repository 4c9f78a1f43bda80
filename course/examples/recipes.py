"""Client recipes for a NATS Key-Value bucket. Copy this file: it needs only nats-py 2.15 or later.

    js = (await connect(["nats://a:4222", "nats://b:4222", "nats://c:4222"])).jetstream()
    await retry(js.create_key_value, bucket="shop", replicas=3, history=10)

    entry = await read_entry(js, "shop", "visits")
    visits = b"%d" % (int(entry.value or 0) + 1)
    try:
        if await compare_and_set(js, "shop", "visits", visits, entry.revision) is None:
            ...  # another writer was first: back off, read the key again, and start over
    except OutcomeUnknownError:
        ...  # don't start over, unless counting this visit twice is acceptable

    async for price in follow(js, "shop", "price"):
        print(price)

The recipes work with any history and any TTL, with or without direct gets, because they read from
the bucket's leader, and use a watch only to learn of changes sooner. A read can still be stale: on
nats-server, a *deposed* leader, which a partition has cut off, answers for up to 20 seconds.

Reads wait out an outage, and log a warning for each failed attempt; `asyncio.timeout` limits the
wait. A missing permission looks like an outage. The recipes need nats-server 2.10 or later. For the
bucket `shop`, the user must be allowed to subscribe to `_INBOX.>`, and to publish to:

    $KV.shop.>, $JS.FC.>, $JS.API.CONSUMER.CREATE.KV_shop, $JS.API.CONSUMER.INFO.KV_shop.*,
    $JS.API.STREAM.INFO.KV_shop, $JS.API.STREAM.MSG.GET.KV_shop,
    $JS.API.STREAM.CREATE.KV_shop (to create it), $JS.API.STREAM.PURGE.KV_shop (to compact it)

Through a leaf node, don't read a value above 750 kB or list over 10,000 keys: a reply that exceeds
`max_payload` (1 MiB by default) disconnects the leaf node from its hub, for all its clients.
"""

import asyncio
import logging
import re
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, suppress
from datetime import datetime
from typing import Any, NamedTuple

import nats
from nats.errors import ConnectionClosedError, Error, OutboundBufferLimitError
from nats.js import JetStreamContext
from nats.js.api import DEFAULT_PREFIX, RawStreamMsg, StreamInfo
from nats.js.errors import (
    InvalidBucketNameError,
    InvalidKeyError,
    NoStreamResponseError,
    NotFoundError,
    ServiceUnavailableError,
)
from nats.js.kv import VALID_KEY_RE, KeyValue

RETRY_SECONDS = 0.5
POLL_SECONDS = 2
STALE_SECONDS = 30  # longer than a deposed leader answers
CONCURRENT_READS = 16
MAX_LISTED_KEYS = 100_000  # the server's limit for one reply

# The server stores these headers with the entry.
EXPECTED_REVISION = "Nats-Expected-Last-Subject-Sequence"
WRITE_ID = "Write-Id"  # not `Nats-Msg-Id`, whose retries nats-server 2.10 and 2.11 mishandle

# JetStream's error codes.
NO_MESSAGE = 10037
WRONG_REVISION = 10071
NO_LEADER = (10008, 10118)
UNCOMMITTED_WRITE = (10158, 10164)  # it may be ours, and may still commit or be truncated

NO_ANSWER = (TimeoutError, NoStreamResponseError, ServiceUnavailableError, OutboundBufferLimitError)

logger = logging.getLogger(__name__)


class Entry(NamedTuple):
    """A key's latest entry. The revision is 0 if the key has no entry, not even a tombstone."""

    revision: int
    value: bytes | None  # None if the key was deleted, has expired or was never written


class OutcomeUnknownError(Exception):
    """The write may or may not be stored. Applying the change again could apply it twice."""


async def connect(servers: str | list[str], **options: Any) -> nats.NATS:
    """Connect, reconnect after an outage of any length, and leave a frozen server (lesson 10).

    Without TLS, it leaves a frozen server within about 20 seconds, by pinging every 5 seconds.
    The first connect also waits forever, even for a wrong address or password. nats-py logs a
    traceback for each failed attempt, unless `options` has an `error_cb`.

    A server that is isolated from its cluster still answers pings, so its clients stay there.
    A client also stays on a frozen server if its unsent writes fill the socket's buffers, and its
    calls can then overrun their timeouts.
    """
    options = {"max_reconnect_attempts": -1, "ping_interval": 5} | options
    return await nats.connect(servers, **options)


async def retry(request: Callable[..., Awaitable[Any]], *args: Any, **options: Any) -> Any:
    """Call `request` until it succeeds, or fails for a reason other than an outage (lesson 06).

    An attempt that timed out may have taken effect, so the request must be safe to repeat.
    """
    function = getattr(request, "func", request)  # a `partial` has no name of its own
    while True:
        try:
            return await request(*args, **options)
        except Error as error:
            if not _is_temporary(error):
                raise
            logger.warning("%s failed: %s", getattr(function, "__name__", "a request"), error)
        await asyncio.sleep(RETRY_SECONDS)


def _is_temporary(error: Error) -> bool:
    code = getattr(error, "err_code", None)
    if code is not None:
        return code in NO_LEADER + UNCOMMITTED_WRITE
    return isinstance(error, NO_ANSWER)


async def read_entry(js: JetStreamContext, bucket: str, key: str) -> Entry:
    """Return the key's latest entry. Unlike `kv.get`, this always asks the leader (lesson 07)."""
    message = await _read_message(js, bucket, key)
    return Entry(message.seq, _to_value(message)) if message else Entry(0, None)


async def _read_message(js: JetStreamContext, bucket: str, key: str) -> RawStreamMsg | None:
    try:
        return await retry(js.get_last_msg, f"KV_{bucket}", _to_subject(bucket, key))
    except NotFoundError as error:
        if error.err_code != NO_MESSAGE:
            raise  # there is no such bucket
        return None


async def compare_and_set(
    js: JetStreamContext, bucket: str, key: str, value: bytes, revision: int, *, timeout: float = 60
) -> int | None:
    """Store the value if the key is still at `revision`, and retry safely (lesson 06).

    Returns the new revision, or None if the value is not stored and never will be. It is stored
    at most once. This costs one request, or two more after a lost reply.

    Raises OutcomeUnknownError after `timeout` seconds, or if a reply was lost and the key's next
    entry doesn't show who won. A long history makes that rare, if all writers use compare-and-set.
    Revision 0 creates a key that has no entry. Such a write is not resent after a lost reply, so
    its outcome is usually unknown if it was not stored. Canceling also leaves the outcome unknown.
    """
    if not VALID_KEY_RE.fullmatch(key):  # `kv.get` could not read it
        raise InvalidKeyError(key)
    if revision < 0:
        raise ValueError(f"revision {revision} is negative")
    subject, write_id = _to_subject(bucket, key), uuid.uuid4().hex
    headers = {EXPECTED_REVISION: f"{revision:d}", WRITE_ID: write_id}
    # A bare subject would reach the local bucket, even if `js` is for another domain or account.
    address = subject if js._prefix == DEFAULT_PREFIX else f"{js._prefix}.{subject}"
    may_be_stored = False
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout):
            while True:
                try:
                    return (await js.publish(address, value, headers=headers)).seq
                except Error as error:
                    code = getattr(error, "err_code", None)
                    if code == WRONG_REVISION:
                        break
                    may_be_stored = may_be_stored or isinstance(error, TimeoutError)
                    if not may_be_stored and not _is_temporary(error):
                        raise  # for example, the bucket is full
                    if code not in UNCOMMITTED_WRITE:  # don't log ordinary contention
                        logger.warning("publish to bucket %s failed: %s", bucket, error)
                if may_be_stored and revision == 0:
                    break  # if the key expires, a retry would store the value again
                await asyncio.sleep(RETRY_SECONDS)
            if not may_be_stored:
                return None
            return await _find_outcome(js, bucket, subject, revision, write_id)
    raise OutcomeUnknownError(
        f"no outcome within {timeout} s; bucket {bucket!r} is down or missing"
    )


async def _find_outcome(
    js: JetStreamContext, bucket: str, subject: str, revision: int, write_id: str
) -> int | None:
    """Find out who won. Decide from one read, because a second could reach a deposed leader."""
    with suppress(Error):
        found = await retry(js.get_msg, f"KV_{bucket}", revision + 1, subject, next=True)
        headers = found.headers or {}
        if headers.get(WRITE_ID) == write_id:
            return found.seq
        # Our entry may have been stored and then dropped from the history. So we have lost only
        # if this entry directly follows our revision, or was stored on that condition.
        if found.seq == revision + 1:
            return None
        if revision != 0 and headers.get(EXPECTED_REVISION) == str(revision):
            return None
    raise OutcomeUnknownError(f"a reply was lost, and no entry of {subject} shows who won")


async def follow(js: JetStreamContext, bucket: str, key: str) -> AsyncIterator[bytes | None]:
    """Yield the key's value, and then its changes. None means that it has no value (lesson 09).

    Once writes stop and the leader is reachable, the last value is right, also after an expiry,
    a purge or a recreated bucket. Values can be skipped, and the first one can be stale. Nothing
    is yielded during an outage, or while the bucket is deleted.

    A deposed leader's older value is ignored. If the bucket has really gone back, as a memory
    bucket does when all its servers restart, its value is yielded after 30 seconds.

    This costs a watch, and two requests for each change and for each 2 seconds without one.
    """
    clock = asyncio.get_running_loop().time
    latest = older_since = None
    async with aclosing(_poll_states(js, bucket, key)) as states:
        async for state in states:
            if state is None:  # a failed read; a deposed leader's answers end like this
                older_since = None
                continue
            if latest is not None and state.is_older_than(latest):
                older_since = older_since or clock()
                if clock() - older_since < STALE_SECONDS:
                    continue
            if latest is None or state.value != latest.value:
                yield state.value
            latest, older_since = state, None


class _State(NamedTuple):
    """A key's value as of a revision of its bucket."""

    bucket_created: datetime
    revision: int
    value: bytes | None

    def is_older_than(self, other: "_State") -> bool:
        if self.bucket_created != other.bucket_created:  # revisions restart in a new bucket
            return self.bucket_created < other.bucket_created
        if self.revision != other.revision:
            return self.revision < other.revision
        # An expiry or a stream purge removes the value without adding a revision.
        return self.value is not None and other.value is None


async def _poll_states(js: JetStreamContext, bucket: str, key: str) -> AsyncIterator[_State | None]:
    """Read the key whenever it may have changed. Yield None for a read that fails."""
    subject = _to_subject(bucket, key)
    cancellations = asyncio.current_task().cancelling()
    kv = await retry(js.key_value, bucket)
    watcher = None
    try:
        while True:
            state = await _read_state(js, bucket, subject)
            if asyncio.current_task().cancelling() > cancellations:
                raise asyncio.CancelledError  # on Python 3.11, a request can swallow the original
            yield state
            cancellations = asyncio.current_task().cancelling()  # the caller may have handled one
            if state is not None and watcher is None:
                try:
                    watcher = await kv.watch(key, meta_only=True)
                except (Error, TimeoutError, asyncio.InvalidStateError) as error:
                    logger.warning("watch of bucket %s failed: %s", bucket, error)
            if state is None or watcher is None:
                await asyncio.sleep(POLL_SECONDS)
            else:
                await _wait_for_change(watcher, state.revision)
    finally:
        if watcher is not None:
            with suppress(Error):
                await watcher.stop()


async def _wait_for_change(watcher: KeyValue.KeyWatcher, revision: int) -> None:
    """Wait for a later revision, but not for long: a watch can stall, and misses expiry."""
    with suppress(TimeoutError):
        async with asyncio.timeout(POLL_SECONDS):
            async for update in watcher:
                if update is not None and update.revision > revision:
                    return


async def _read_state(js: JetStreamContext, bucket: str, subject: str) -> _State | None:
    try:
        # "Not found" from a get has no revision, so it can't be told from a stale read.
        # This reply says that the key is missing, and as of which revision.
        info = await _request_info(js, bucket, subject)
        if not info.state.subjects:
            return _State(info.created, info.state.last_seq, None)
        message = await js.get_last_msg(f"KV_{bucket}", subject)
        return _State(info.created, message.seq, _to_value(message))
    except ConnectionClosedError:
        raise
    except Error as error:
        if getattr(error, "err_code", None) != NO_MESSAGE:  # unless the key was just removed
            logger.warning("get from bucket %s failed: %s", bucket, error)
        return None


async def list_keys(js: JetStreamContext, bucket: str) -> list[str]:
    """Return the sorted keys that have a value. Unlike `kv.keys()`, this uses no watch (lesson 09).

    The list is not a snapshot: a key that is written or deleted during the call may or may not be
    in it. It is right about all other keys, also after a failover, unless a deposed leader answers.

    This reads every value, so it is several times slower than `kv.keys()`, even for small ones.
    Raises ValueError if the bucket has 100,000 keys or more.
    """
    messages = await _read_messages(js, bucket)
    return [key for key, message in messages.items() if _to_value(message) is not None]


async def compact_tombstones(js: JetStreamContext, bucket: str, older_than: float = 1800) -> None:
    """Remove deleted keys with their history, and never a live value (lesson 08).

    Writers may continue, but the bucket must not be recreated during the call. Tombstones younger
    than `older_than` seconds stay. A mirror or a plain watch that lags by more misses the delete.

    Don't compact a bucket with one replica: after a crash, nats-server 2.15.2 can bring back old
    values of keys that no longer have a tombstone (its issue 8505).

    This has the cost and the limit of `list_keys`, and takes one more request per tombstone.
    """
    messages = await _read_messages(js, bucket)
    # The client's clock may be wrong. `js.stream_info` drops the server's time from this reply.
    reply = await retry(js._api_request, f"{js._prefix}.STREAM.INFO.KV_{bucket}")
    now = datetime.fromisoformat(reply["ts"])
    for last in messages.values():
        if _to_value(last) is None and (now - last.time).total_seconds() >= older_than:
            # Purge only up to the tombstone, so that a newer value survives.
            await retry(js.purge_stream, f"KV_{bucket}", seq=last.seq + 1, subject=last.subject)


async def _read_messages(js: JetStreamContext, bucket: str) -> dict[str, RawStreamMsg]:
    info = await retry(_request_info, js, bucket, ">")
    keys = sorted(subject.removeprefix(f"$KV.{bucket}.") for subject in info.state.subjects or ())
    if len(keys) >= MAX_LISTED_KEYS:
        raise ValueError(f"bucket {bucket!r} has too many keys to list in one request")
    messages = []
    for start in range(0, len(keys), CONCURRENT_READS):
        batch = keys[start : start + CONCURRENT_READS]
        messages += await asyncio.gather(*(_read_message(js, bucket, key) for key in batch))
    return {key: message for key, message in zip(keys, messages, strict=True) if message}


async def _request_info(js: JetStreamContext, bucket: str, subjects: str) -> StreamInfo:
    """Ask the leader for the bucket's state, including which of these subjects have entries."""
    info = await js.stream_info(f"KV_{bucket}", subjects_filter=subjects)
    if info.cluster and not info.cluster.leader:
        # A replica without a leader answers too, from a state of any age.
        raise ServiceUnavailableError(description="the bucket has no leader")
    return info


def _to_subject(bucket: str, key: str) -> str:
    if not re.fullmatch(r"[\w-]+", bucket):
        raise InvalidBucketNameError(bucket)
    if not re.fullmatch(r"[^\s.*>]+(\.[^\s.*>]+)*", key):  # a wildcard would match other keys
        raise InvalidKeyError(key)
    return f"$KV.{bucket}.{key}"


def _to_value(message: RawStreamMsg) -> bytes | None:
    headers = message.headers or {}
    is_marker = "Nats-Marker-Reason" in headers and not message.data
    if is_marker or headers.get("KV-Operation") in ("DEL", "PURGE"):
        return None
    return message.data or b""
