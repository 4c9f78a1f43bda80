"""Draw a bucket's stream. It is read through the JetStream API, so this works on every backend."""

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace
from nats.js.client import JetStreamContext
from nats.js.errors import NotFoundError

from kvcore.cluster import BaseCluster
from kvcore.cluster.buckets import fetch_stream_info
from kvcore.cluster.replicas import connect_briefly
from kvcore.lab.diagrams.servers import require_cluster
from kvcore.viz.figure import Picture
from kvcore.viz.logstrip import StripEntry, StripOperation, log_strip

_OPERATIONS: Mapping[str, StripOperation] = {"DEL": "delete", "PURGE": "purge"}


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
    consumer: str = "",
    previous: Iterable[StripEntry] = (),
    reason: str = "",
) -> StreamPicture:
    """Draw the messages in a bucket's stream, one box per revision.

    Args:
        cluster: A cluster on any backend.
        bucket: The bucket's name.
        title: The heading; by default, the stream's name.
        sizes: Show the size of each value instead of its text.
        consumer: Mark this durable consumer's ack floor and the last revision that it delivered.
        previous: An earlier result, which supplies the keys and values of removed messages.
        reason: The caption of removed messages, since a stream does not record why they are gone.

    Raises:
        ValueError: There is no such bucket or consumer.

    Example:
        >>> await stream(cluster, "flags")
    """
    require_cluster(cluster, "stream")
    async with connect_briefly(cluster) as client:
        entries = await read_stream(client.jetstream(), bucket, sizes=sizes)
        marks = await _fetch_position(client.jetstream(), bucket, consumer) if consumer else {}
    known = {entry.revision: entry for entry in previous}
    for position, entry in enumerate(entries):
        if entry.state == "removed":
            gone = known.get(entry.revision, entry)
            entries[position] = replace(gone, state="removed", reason=gone.reason or reason)
    strip = log_strip(entries, marks=marks, title=title or f"Stream KV_{bucket}")
    return StreamPicture(strip.svg, strip.alt, strip.table, tuple(entries))


async def _fetch_position(js: JetStreamContext, bucket: str, consumer: str) -> dict[str, int]:
    try:
        info = await js.consumer_info(f"KV_{bucket}", consumer)
    except NotFoundError:
        raise ValueError(f"The bucket {bucket!r} has no consumer {consumer!r}.") from None
    return {"ack floor": info.ack_floor.stream_seq, "delivered": info.delivered.stream_seq}


async def read_stream(
    js: JetStreamContext, bucket: str, *, sizes: bool = False
) -> list[StripEntry]:
    """Return an entry per revision, oldest first. Those that are gone have the state "removed"."""
    last = (await fetch_stream_info(js, bucket)).state.last_seq
    return [await _fetch_entry(js, bucket, seq, sizes=sizes) for seq in range(1, last + 1)]


async def _fetch_entry(
    js: JetStreamContext, bucket: str, revision: int, *, sizes: bool
) -> StripEntry:
    try:
        message = await js.get_msg(f"KV_{bucket}", revision)
    except NotFoundError:
        return StripEntry(revision, "", state="removed")
    operation = _OPERATIONS.get((message.headers or {}).get("KV-Operation", ""), "put")
    data = message.data or b""
    value = f"{len(data)} B" if sizes else data.decode("utf-8", "replace")
    key = (message.subject or "").removeprefix(f"$KV.{bucket}.")
    return StripEntry(revision, key, value, operation)
