"""Inspect and configure a bucket's stream through the JetStream API, on any backend."""

from collections.abc import AsyncIterator
from datetime import datetime
from typing import Literal

from nats.js.api import RawStreamMsg, StreamInfo
from nats.js.client import JetStreamContext
from nats.js.errors import NotFoundError

from kvcore.cluster.replicas import NoLeaderError
from kvcore.dataframes import decode_text
from kvcore.node.streams.follower_reads import ANY, READS
from kvcore.structs import FrozenStruct


class EntryRow(FrozenStruct):
    """One row of `Cluster.entries`, which documents the fields."""

    revision: int
    time: float
    subject: str
    key: str
    op: str
    value: str
    size: int


async def read_entries(js: JetStreamContext, bucket: str, started: datetime) -> list[EntryRow]:
    """Return the messages in a bucket's stream, with times in seconds since `started`."""
    return [
        EntryRow(
            revision=message.seq,
            time=(message.time - started).total_seconds(),
            subject=message.subject,
            key=message.subject.split(".", 2)[-1],
            op=classify_message(message.headers or {}),
            value=decode_text(message.data or b""),
            size=len(message.data or b""),
        )
        async for message in _scan(js, await fetch_stream_info(js, bucket))
    ]


async def _scan(js: JetStreamContext, stream: StreamInfo) -> AsyncIterator[RawStreamMsg]:
    revision = 0
    while revision < stream.state.last_seq:
        try:
            message = await js.get_msg(stream.config.name, revision + 1, ">", next=True)
        except NotFoundError:
            return
        revision = message.seq
        yield message


def classify_message(headers: dict[str, str]) -> Literal["put", "delete", "purge"]:
    """Return the operation that a message with these headers records."""
    # A server writes its own marker when a key expires (NATS ADR-43).
    marker = headers.get("KV-Operation") or headers.get("Nats-Marker-Reason")
    if marker is None:
        return "put"
    return "delete" if marker in ("DEL", "Remove") else "purge"


async def set_read_mode(js: JetStreamContext, bucket: str, mode: str) -> None:
    """Choose which replicas answer direct gets; see `Cluster.set_read_mode`."""
    if mode not in (ANY, "leader"):
        raise ValueError(f'The read mode must be "leader" or "any", not {mode!r}.')
    config = (await fetch_stream_info(js, bucket)).config
    metadata = {name: value for name, value in (config.metadata or {}).items() if name != READS}
    if mode == ANY:
        if not config.allow_direct:
            raise ValueError(
                f"Followers answer only direct gets: create {bucket!r} with direct=True."
            )
        metadata[READS] = ANY
    await js.update_stream(config.evolve(metadata=metadata))


async def fetch_stream_info(js: JetStreamContext, bucket: str) -> StreamInfo:
    """Return the state of a bucket's stream, as its leader reports it.

    Raises:
        ValueError: There is no such bucket.
        NoLeaderError: A replica without a leader answered, whose state may be stale.
    """
    try:
        info = await js.stream_info(f"KV_{bucket}")
    except NotFoundError:
        raise ValueError(f"There is no bucket {bucket!r}.") from None
    if info.cluster is not None and not info.cluster.leader:
        raise NoLeaderError(bucket)
    return info
