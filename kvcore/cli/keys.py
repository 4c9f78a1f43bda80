"""The `kv` commands for keys. Each command's docstring is its help text.

Notebooks run `put` and `get` with either CLI, so both must read and print values in the same way.

Reads use nats-py's stream API. Its KV API omits the time in `get`, mistakes an expired key's marker
for a value, can miss existing keys on nats-server, and hangs if the connection closes.
"""

import base64
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Annotated

import nats.errors
import typer
from nats.aio.msg import Msg
from nats.js.api import DeliverPolicy, RawStreamMsg
from nats.js.errors import KeyWrongLastSequenceError, NotFoundError

from kvcore.cli.arguments import Bucket, Force, Key, Pattern, allow_interrupt, confirm
from kvcore.cli.session import CliSession, CommandError
from kvcore.limits import MAX_SEQUENCE
from kvcore.nats.display import escape_controls

_TIME_FORMAT = "%Y-%m-%d %H:%M:%S"


def _read_value(session: CliSession, argument: str | None) -> bytes:
    if argument is None and sys.stdin.isatty():
        raise CommandError("no value: pass it as an argument, or through a pipe")
    if argument or sys.stdin.isatty():
        return os.fsencode(argument or "")
    with allow_interrupt():
        # The extra byte makes the publish fail, so that a longer value is never truncated.
        return sys.stdin.buffer.read(session.client.max_payload + 1)


Value = Annotated[
    str | None,
    typer.Argument(help="If missing or empty, standard input. Write -- before a leading dash."),
]


async def put(session: CliSession, bucket: Bucket, key: Key, value: Value = None) -> None:
    """Set a key's value."""
    kv = await session.js.key_value(bucket)
    await kv.put(key, _read_value(session, value))
    typer.echo(os.fsencode(value or ""))


async def create(session: CliSession, bucket: Bucket, key: Key, value: Value = None) -> None:
    """Set a key's value, unless it already has one."""
    kv = await session.js.key_value(bucket)
    data = _read_value(session, value)
    last = await _fetch(session, bucket, key)
    try:
        await kv.update(key, data, last.seq if last and _get_operation(last) != "PUT" else 0)
    except KeyWrongLastSequenceError as error:
        raise CommandError(f"the key {key} already exists") from error
    typer.echo(os.fsencode(value or ""))


async def update(
    session: CliSession,
    bucket: Bucket,
    key: Key,
    value: Annotated[str, typer.Argument(help="The new value.")],
    revision: Annotated[int, typer.Argument(min=0, max=MAX_SEQUENCE, help="As `get` shows it.")],
) -> None:
    """Set a key's value if it is still at REVISION (compare-and-set)."""
    kv = await session.js.key_value(bucket)
    try:
        await kv.update(key, os.fsencode(value), revision)
    except KeyWrongLastSequenceError as error:
        raise CommandError(f"the key {key} is not at revision {revision}") from error
    typer.echo(os.fsencode(value))


async def purge(session: CliSession, bucket: Bucket, key: Key, *, force: Force = False) -> None:
    """Replace all revisions of a key with a tombstone."""
    kv = await session.js.key_value(bucket)
    confirm(f"delete the key {key} and its history", force=force)
    await kv.purge(key)


async def get(
    session: CliSession,
    bucket: Bucket,
    key: Key,
    *,
    revision: Annotated[
        int | None, typer.Option(min=1, max=MAX_SEQUENCE, help="Read an earlier revision.")
    ] = None,
    raw: Annotated[bool, typer.Option("--raw", help="Print the exact bytes, no more.")] = False,
) -> None:
    """Print a key's value, in base64 unless it is printable ASCII."""
    stream = await session.js.stream_info(f"KV_{bucket}")
    message = await _fetch(session, bucket, key, revision, direct=stream.config.allow_direct)
    if message is None or _get_operation(message) != "PUT":
        suffix = f" at revision {revision}" if revision else ""
        raise CommandError(f"the key {key} has no value{suffix}")
    if raw:
        typer.echo(message.data or b"", nl=False)
        return
    time = getattr(message, "time", None)  # older versions of nats-py don't provide it
    created = f" created @ {time.astimezone():{_TIME_FORMAT}}" if time else ""
    typer.echo(f"{bucket} > {key} revision: {message.seq}{created}\n")
    typer.echo(f"{_format_value(message.data or b'')}\n")


async def _fetch(
    session: CliSession, bucket: str, key: str, revision: int | None = None, *, direct: bool = False
) -> RawStreamMsg | None:
    subject = f"$KV.{bucket}.{key}"
    try:
        message = await session.js.get_msg(
            f"KV_{bucket}", seq=revision, subject=None if revision else subject, direct=direct
        )
    except NotFoundError:
        return None
    return message if message.subject == subject else None


async def history(session: CliSession, bucket: Bucket, key: Pattern) -> None:
    """Print a key's retained revisions, oldest first."""
    if not await _consume(session, bucket, key, _print_revision, DeliverPolicy.ALL):
        raise CommandError(f"the key {key} has no revisions")


async def watch(session: CliSession, bucket: Bucket, pattern: Pattern = ">") -> None:
    """Print the current values and then each change, until Ctrl-C."""
    await _consume(session, bucket, pattern, _print_revision, follow=True)


async def list_keys(session: CliSession, bucket: str, pattern: str) -> None:
    """Print the matching keys that have a value, in sorted order."""
    operations: dict[str, str] = {}

    def record(key: str, message: Msg) -> None:
        operations[key] = _get_operation(message)

    await _consume(session, bucket, pattern, record, headers_only=True)
    for key in sorted(operations):
        if operations[key] == "PUT":
            typer.echo(escape_controls(key))


async def _consume(
    session: CliSession,
    bucket: str,
    pattern: str,
    handle: Callable[[str, Msg], None],
    policy: DeliverPolicy = DeliverPolicy.LAST_PER_SUBJECT,
    *,
    follow: bool = False,
    headers_only: bool = False,
) -> bool:
    """Pass each matching key and message to `handle`, and return whether there were any."""
    prefix = f"$KV.{bucket}."
    subscription = await session.js.subscribe(
        prefix + pattern,
        stream=f"KV_{bucket}",
        ordered_consumer=True,
        deliver_policy=policy,
        headers_only=headers_only,
        inactive_threshold=5.0,
    )

    # The consumer has already started, and `num_pending` excludes the messages that it has sent.
    consumer = await subscription.consumer_info()
    total = pending = consumer.num_pending + consumer.delivered.consumer_seq

    try:
        while follow or pending:
            try:
                message = await subscription.next_msg(timeout=session.timeout)
            except TimeoutError:
                if follow:  # after a reset with unsent data, only a timeout reveals the disconnect
                    continue
                raise
            handle(message.subject.removeprefix(prefix), message)
            pending = message.metadata.num_pending
    finally:
        with suppress(nats.errors.Error):  # the consumer also expires by itself
            await session.js.delete_consumer(consumer.stream_name, consumer.name)
    return bool(total)


def _print_revision(key: str, message: Msg) -> None:
    time, revision = message.metadata.timestamp.astimezone(), message.metadata.sequence.stream
    operation = _get_operation(message)
    value = f" = {_format_value(message.data)}" if operation == "PUT" else ""
    change = escape_controls(f"{operation} {key}{value}")
    typer.echo(f"{time:{_TIME_FORMAT}}  revision {revision}  {change}")


def _get_operation(message: Msg | RawStreamMsg) -> str:
    headers = message.headers or {}
    return str(headers.get("KV-Operation", "PURGE" if "Nats-Marker-Reason" in headers else "PUT"))


def _format_value(value: bytes) -> str:
    is_printable = value.isascii() and value.decode().isprintable()
    return (value if is_printable else base64.b64encode(value)).decode()
