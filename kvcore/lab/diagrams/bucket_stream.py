"""Draw a bucket's stream. It is read through the JetStream API, so this works on every backend."""

import math
from base64 import b64decode
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial

from msgspec.structs import replace
from nats.aio.client import Client
from nats.js.api import ConsumerInfo, StreamInfo
from nats.js.client import JetStreamContext
from nats.js.errors import NotFoundError

from kvcore.cluster import BaseCluster
from kvcore.cluster.buckets import classify_message, fetch_stream_info
from kvcore.cluster.recording_client import OperationRow
from kvcore.cluster.replicas import ask_leader
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.jetstream.stream.consumer_state import ConsumerState
from kvcore.jetstream.stream.records import compute_message_size
from kvcore.lab.diagrams.servers import require_cluster
from kvcore.nats.subject import matches
from kvcore.node.node import Node
from kvcore.sim.hosts.views import find_leader
from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture
from kvcore.viz.logstrip import StripEntry, log_strip


class StreamPicture(Picture):
    """A picture of a stream. Iterate over it for the entries, oldest first."""

    entries: tuple[StripEntry, ...]

    def __iter__(self) -> Iterator[StripEntry]:
        return iter(self.entries)


async def stream(
    cluster: BaseCluster,
    bucket: str,
    *,
    title: str = "",
    sizes: bool = False,
    usage: bool = False,
    consumer: str = "",
    previous: Iterable[StripEntry] = (),
    reason: str = "",
    marks: Mapping[str, int] | None = None,
) -> StreamPicture:
    """Draw the messages in a bucket's stream, one box per revision.

    Args:
        cluster: A cluster on any backend.
        bucket: The bucket's name.
        title: The heading; by default, the stream's name.
        sizes: Show the size of each value instead of its text.
        usage: Show the bytes that each message counts toward the byte limit, and their total.
        consumer: Mark each message as acked, unacked or pending for this durable consumer.
            A real server reports only totals, which can leave some messages "unknown".
        previous: An earlier result, which supplies the keys and values of removed messages.
        reason: The expected cause of removals, such as "purged". It is shown only if no other fits.
        marks: Revisions after which to draw a line, by label.

    Raises:
        ValueError: There is no such bucket or consumer.
        NoLeaderError: The bucket has no leader, and elects none within two seconds.

    Example:
        >>> await stream(cluster, "flags")
    """
    require_cluster(cluster, "stream")
    known = {entry.revision: entry for entry in previous}
    query = partial(_fetch_all, bucket, consumer, sizes=sizes, usage=usage)
    entries, stream_info, info = await ask_leader(cluster, bucket, query)
    stored = [entry for entry in entries if entry.state != "removed"]
    past, now = _index_writes(_find_writes(cluster, bucket, stream_info), stored), cluster.time()
    deliveries = _classify_deliveries(cluster, bucket, info, stored) if info else {}
    for position, entry in enumerate(entries):
        if entry.state == "removed":
            gone = known.get(entry.revision, entry)
            cause = gone.reason or _infer_reason(gone, past, stream_info, reason, now=now)
            entries[position] = replace(gone, state="removed", reason=cause, delivery="")
        else:
            entries[position] = replace(entry, delivery=deliveries.get(entry.revision, ""))
    lines = {**(marks or {}), **(_get_position(info) if info else {})}
    strip = log_strip(entries, marks=lines, title=_format_title(title, stream_info, usage=usage))
    return StreamPicture(strip.svg, strip.alt, strip.table, tuple(entries))


async def _fetch_all(
    bucket: str, consumer: str, client: Client, *, sizes: bool, usage: bool
) -> tuple[list[StripEntry], StreamInfo, ConsumerInfo | None]:
    js = client.jetstream()
    info = await fetch_stream_info(js, bucket)
    revisions = range(1, info.state.last_seq + 1)
    entries = [await _fetch_entry(js, info, seq, sizes=sizes, usage=usage) for seq in revisions]
    return entries, info, await _fetch_consumer(js, bucket, consumer) if consumer else None


def _format_title(title: str, info: StreamInfo, *, usage: bool) -> str:
    title = title or f"Stream {info.config.name}"
    limit = f" of {info.config.max_bytes}" if (info.config.max_bytes or 0) > 0 else ""
    return f"{title}, {info.state.bytes}{limit} bytes used" if usage else title


def _get_position(info: ConsumerInfo) -> dict[str, int]:
    return {"ack floor": info.ack_floor.stream_seq, "delivered": info.delivered.stream_seq}


def _find_writes(cluster: BaseCluster, bucket: str, info: StreamInfo) -> dict[int, OperationRow]:
    """Return the recorded writes, without those to a deleted bucket of the same name."""
    age = (cluster.now() - info.created).total_seconds() if info.created else math.inf
    writes, created = cluster.acked_writes(bucket), cluster.time() - age
    return {revision: row for revision, row in writes.items() if row.start >= created}


class _PastWrites(FrozenStruct):
    """A stream's known writes. One can have removed a message, and then been removed itself."""

    recorded: Mapping[int, OperationRow]  # by revision
    revisions: Mapping[str, list[int]]  # by key, ascending
    last_purges: Mapping[str, int]  # by key
    oldest_stored: float


def _index_writes(writes: Mapping[int, OperationRow], stored: Sequence[StripEntry]) -> _PastWrites:
    operations = {(row.key, revision): row.op for revision, row in writes.items()}
    operations |= {(entry.key, entry.revision): entry.operation for entry in stored}
    revisions: dict[str, list[int]] = {}
    last_purges = {}
    for (key, revision), operation in sorted(operations.items()):
        revisions.setdefault(key, []).append(revision)
        if operation == "purge":
            last_purges[key] = revision
    return _PastWrites(writes, revisions, last_purges, stored[0].revision if stored else math.inf)


def _infer_reason(
    gone: StripEntry, past: _PastWrites, info: StreamInfo, expected: str, *, now: float
) -> str:
    """Name the cause of a message's removal, or return "" unless exactly one is possible."""
    config, write = info.config, past.recorded.get(gone.revision)
    key = gone.key or (write.key if write and expected else "")
    if not key:
        return ""
    revisions = past.revisions.get(key, [])
    successors = len(revisions) - bisect_right(revisions, gone.revision)
    was_purged = gone.revision < past.last_purges.get(key, 0)
    was_oldest = gone.revision < past.oldest_stored
    is_limited = max(config.max_bytes or 0, config.max_msgs or 0) > 0
    age = now - write.start if write else math.inf
    # Such a write can have its own TTL, of at least one second.
    may_have_own_ttl = write is not None and write.op in ("create", "update", "purge") and age >= 1
    causes = {
        "purged": was_purged or expected == "purged",  # as by purge_stream
        "history limit": 0 < config.max_msgs_per_subject <= successors,
        "evicted": was_oldest and is_limited and config.discard == "old",
        "expired": was_oldest and 0 < (config.max_age or 0) <= age,
        "by retention": config.retention != "limits",
    }
    possible = [cause for cause, fits in causes.items() if fits]
    if len(possible) != 1 or (may_have_own_ttl and possible != ["expired"]):
        return ""
    return possible[0]


async def _fetch_consumer(js: JetStreamContext, bucket: str, consumer: str) -> ConsumerInfo:
    try:
        return await js.consumer_info(f"KV_{bucket}", consumer)
    except NotFoundError:
        raise ValueError(f"The bucket {bucket!r} has no consumer {consumer!r}.") from None


def _classify_deliveries(
    cluster: BaseCluster, bucket: str, info: ConsumerInfo, stored: Sequence[StripEntry]
) -> dict[int, str]:
    """Return each revision's delivery state for a consumer."""
    config = info.config
    filters = config.filter_subjects or [config.filter_subject or ">"]
    wanted = [
        e.revision for e in stored if any(matches(f, f"$KV.{bucket}.{e.key}") for f in filters)
    ]
    sent = [revision for revision in wanted if revision <= info.delivered.stream_seq]
    # Other policies also move past messages that no client has acked.
    needs_acks = config.deliver_policy == "all" and config.ack_policy != "none"
    states = {entry.revision: "filtered out" for entry in stored}
    states |= dict.fromkeys(wanted, "pending")
    states |= dict.fromkeys(sent, "acked" if needs_acks else "done")
    if state := _find_consumer_state(cluster, info):
        states |= dict.fromkeys(state.redeliveries, "given up")
        return states | dict.fromkeys(state.pending, "unacked")
    if info.num_redelivered and (config.max_deliver or 0) > 0:
        return states | dict.fromkeys(sent, "unknown")
    above = [revision for revision in sent if revision > info.ack_floor.stream_seq]
    if info.num_ack_pending in (0, 1, len(above)):  # the first one above the floor is unacked
        return states | dict.fromkeys(above[: info.num_ack_pending], "unacked")
    return states | dict.fromkeys(above, "unknown") | dict.fromkeys(above[:1], "unacked")


def _find_consumer_state(cluster: BaseCluster, info: ConsumerInfo) -> ConsumerState | None:
    if not isinstance(cluster, SimulatedCluster):
        return None
    leader = find_leader(cluster.simulation.hosts.values(), info.stream_name)
    if leader is None or not isinstance(leader.node, Node):
        return None
    return leader.node.streams[info.stream_name].consumer_states.get(info.name)


async def read_stream(js: JetStreamContext, bucket: str) -> list[StripEntry]:
    """Return an entry per revision, oldest first. Those that are gone have the state "removed"."""
    info = await fetch_stream_info(js, bucket)
    return [await _fetch_entry(js, info, seq) for seq in range(1, info.state.last_seq + 1)]


async def _fetch_entry(
    js: JetStreamContext,
    info: StreamInfo,
    revision: int,
    *,
    sizes: bool = False,
    usage: bool = False,
) -> StripEntry:
    try:
        message = await js.get_msg(info.config.name, revision)
    except NotFoundError:
        return StripEntry(revision, "", state="removed")
    operation = classify_message(message.headers or {})
    data = message.data or b""
    value = f"{len(data)} B" if sizes else data.decode("utf-8", "replace")
    subject, header = message.subject or "", b64decode(message.hdrs or "")
    key = subject.removeprefix(f"$KV.{info.config.name.removeprefix('KV_')}.")
    size = compute_message_size(subject, header, data, in_file=info.config.storage == "file")
    return StripEntry(revision, key, value, operation, size=size if usage else 0)
