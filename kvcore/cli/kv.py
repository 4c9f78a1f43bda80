"""`kvcore kv`: the everyday commands of `nats kv`, for machines without the official CLI.

`buckets.py` and `keys.py` define the commands. This module connects them to a server, and turns
each failure into one line.
"""

import asyncio
import inspect
import re
import sys
from collections.abc import Awaitable, Callable, Sequence
from typing import Annotated, Any

import nats.errors
import nats.js.errors as js_errors
import typer

from kvcore.cli import buckets, keys
from kvcore.cli.arguments import UsageError, read_duration, redact_error
from kvcore.cli.session import (
    NO_STREAM,
    UNAVAILABLE,
    ApiCallError,
    CliSession,
    CommandError,
    connect,
    describe_error,
    run_interruptibly,
)
from kvcore.limits import SECOND_NS
from kvcore.nats.display import escape_controls

_USE_OFFICIAL_CLI = "For other commands and options, use the official NATS CLI."
_COMMANDS: dict[str, Callable[..., Awaitable[None]]] = {
    "add": buckets.add,
    "put": keys.put,
    "get": keys.get,
    "create": keys.create,
    "update": keys.update,
    "del": buckets.delete,
    "purge": keys.purge,
    "history": keys.history,
    "ls": buckets.ls,
    "watch": keys.watch,
    "info": buckets.info,
    "edit": buckets.edit,
}


def run_kv(args: Sequence[str]) -> int:
    """Run a command line that follows `nats`, such as `kv ls`, and return the exit code."""
    cli = typer.Typer(
        help="Manage buckets and keys on kvcore or nats-server.",
        epilog=f"{_USE_OFFICIAL_CLI} See https://github.com/nats-io/natscli.",
        add_completion=False,
        rich_markup_mode=None,
        pretty_exceptions_enable=False,
        context_settings={"help_option_names": ["-h", "--help"]},
    )
    for name, command in _COMMANDS.items():
        cli.command(name, help=command.__doc__)(_with_session(command))
    try:
        return cli(_strip_kv(args), prog_name="kvcore kv", standalone_mode=False) or 0
    except UsageError as error:
        message, code = error.format_message(), 2
        if re.match(r"No such option\W+-\d", message):
            message = "write -- before a value that starts with a dash"
        elif message.startswith("No such"):
            message = f"{message.rstrip('.')} (see --help). {_USE_OFFICIAL_CLI}"
        elif "extra argument" in message:  # it may be part of a password
            message = "too many arguments: put quotes around a value that has spaces"
    except CommandError as error:
        message, code = str(error), 1
    sys.stderr.write(f"kvcore kv: {escape_controls(redact_error(message))}\n")
    return code


def _strip_kv(args: Sequence[str]) -> list[str]:
    words = _move_command_first(args)
    if words and words[0] not in ("kv", "-h", "--help"):
        raise CommandError(f"only `nats kv` is available. {_USE_OFFICIAL_CLI}")
    return _move_command_first(words[1:]) or ["--help"]


def _move_command_first(args: Sequence[str]) -> list[str]:
    """Turn `-s URL ls` into `ls -s URL`. Every connection option takes a value."""
    index = 0
    while index < len(args) and args[index].startswith("-") and args[index] not in ("-h", "--help"):
        index += 1 if re.match(r"--.*=|-s.", args[index]) else 2
    return [*args[index : index + 1], *args[:index], *args[index + 1 :]]


async def _open_session(
    *,
    server: Annotated[
        str, typer.Option("--server", "-s", envvar="NATS_URL", help="URLs, separated by commas.")
    ] = "nats://127.0.0.1:4222",
    user: Annotated[str | None, typer.Option(help="Log in as this user, or set NATS_USER.")] = None,
    password: Annotated[
        str | None, typer.Option(help="Log in with this password, or set NATS_PASSWORD.")
    ] = None,
    token: Annotated[
        str | None, typer.Option(help="Log in with this token, or set NATS_TOKEN.")
    ] = None,
    duration: Annotated[
        str,
        typer.Option(
            "--timeout", envvar="NATS_TIMEOUT", help="Give up on a request after this long."
        ),
    ] = "5s",
) -> CliSession:
    seconds = read_duration(duration) / SECOND_NS
    if not seconds:
        raise CommandError("--timeout must be greater than 0")
    return await connect(server, seconds, user=user, password=password, token=token)


def _with_session(command: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Wrap a command for typer, replacing its first parameter with the connection options."""
    options = inspect.signature(_open_session).parameters
    _, *parameters = *inspect.signature(command).parameters.values(), *options.values()

    async def connect_and_run(values: dict[str, Any]) -> None:
        session = await _open_session(**{name: values.pop(name) for name in options})
        try:
            await command(session, **values)
        except (nats.errors.Error, ApiCallError, TimeoutError) as error:
            raise CommandError(_explain(error, session, values["bucket"])) from error
        finally:
            await session.client.close()

    def run(**values: object) -> None:
        asyncio.run(run_interruptibly(connect_and_run(values)))

    vars(run)["__signature__"] = inspect.Signature(parameters)
    return run


def _explain(error: Exception, session: CliSession, bucket: str) -> str:
    is_missing = getattr(error, "err_code", None) == NO_STREAM
    if is_missing or isinstance(error, js_errors.BucketNotFoundError):
        return f"there is no bucket {bucket}"
    match error:
        case TimeoutError():
            text = session.explain_timeout()
        case nats.errors.MaxPayloadError():
            text = f"the value exceeds the server's limit of {session.client.max_payload} bytes"
        case js_errors.BadBucketError():
            text = f"the stream KV_{bucket} is not a bucket: it has no history limit"
        case js_errors.NoStreamResponseError():
            text = f"can't write to {bucket}: it has no leader (is a quorum up?), or is a mirror"
        case js_errors.APIError(description=str(description)):
            text = f"the server returned an error: {description}"
        case nats.errors.NoRespondersError() | js_errors.ServiceUnavailableError():
            text = UNAVAILABLE
        case _:
            text = describe_error(error)
    return text
