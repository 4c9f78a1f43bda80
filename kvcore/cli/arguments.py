"""The arguments, confirmation prompt and error format that the commands share."""

import re
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Any, TypeVar

import typer

from kvcore.cli import limits
from kvcore.cli.session import CommandError
from kvcore.jetstream.go_format import DURATION_UNITS, parse_duration
from kvcore.limits import HOUR_NS, Nanos
from kvcore.nats.display import redact_credentials

# typer doesn't export this class, and only its older versions take it from click.
UsageError: Any = typer.BadParameter.__base__
_PathArgument = TypeVar("_PathArgument", bound=Path | str | None)
_PART = r"[-/_=a-zA-Z0-9]+"


def _require(pattern: str, rule: str) -> Callable[[str | None], str | None]:
    def check(text: str | None) -> str | None:
        if text is not None and not re.fullmatch(pattern, text):
            raise CommandError(rule)
        return text

    return check


check_bucket = _require(r"[-_a-zA-Z0-9]+", "invalid bucket name: use letters, digits, - and _")
check_key = _require(
    rf"({_PART}\.)*{_PART}",
    "invalid key: use letters, digits and -/_=, with single dots between the parts",
)
_check_pattern = _require(
    rf"(({_PART}|\*)\.)*({_PART}|\*|>)",
    "invalid key or pattern: use a form such as db.host, *.host or db.>",
)

Bucket = Annotated[str, typer.Argument(callback=check_bucket, help="The bucket's name.")]
Key = Annotated[str, typer.Argument(callback=check_key, help="A key, such as db.host.")]
Pattern = Annotated[
    str, typer.Argument(callback=_check_pattern, help="A key, or a pattern such as 'db.>'.")
]
Force = Annotated[bool, typer.Option("--force", "-f", help="Don't ask before removing data.")]


def read_duration(text: str) -> Nanos:
    """Parse a duration such as `90s`, `1h30m` or `7d` to nanoseconds."""
    duration = parse_duration(text, DURATION_UNITS | {"d": 24 * HOUR_NS})
    if duration is None or duration < 0:
        rule = "use a form such as 30s, 1h30m or 7d, up to 292 years"
        raise CommandError(f"invalid duration {text!r}: {rule}")
    return duration


def check_path(path: _PathArgument) -> _PathArgument:
    """Reject a loop of symbolic links or an unknown ~user, for which pathlib raises no OSError."""
    try:
        if path is not None:
            Path(path).expanduser().resolve()
    except RuntimeError as error:
        raise typer.BadParameter(f"{path}: {error}") from error
    return path


def redact_error(message: str) -> str:
    """Shorten a message that may quote any argument, and remove the credentials from it."""
    # Redaction is slow on long words. They are dropped whole: half a URL could reveal a password.
    message = re.sub(rf"\S{{{limits.MAX_ERROR_WORD_CHARACTERS},}}", "…", message)
    if len(message) > limits.MAX_ERROR_CHARACTERS:
        message = message[: limits.MAX_ERROR_CHARACTERS].rpartition(" ")[0] + " …"
    return redact_credentials(message)


def confirm(effect: str, *, force: bool) -> None:
    """Raise `CommandError` unless the user accepts the `effect`, or has passed --force."""
    if force:
        return
    if not sys.stdin.isatty():
        raise CommandError(f"this would {effect}: add --force to confirm")
    with allow_interrupt():
        typer.echo(f"This will {effect}. Continue? [y/N] ", nl=False, err=True)
        is_confirmed = read_confirmation()
    if not is_confirmed:
        raise CommandError("not confirmed: nothing was changed")


def read_confirmation() -> bool:
    """Read a line from standard input, and return whether it says yes."""
    return sys.stdin.buffer.readline(limits.MAX_ANSWER_BYTES).strip().lower() in (b"y", b"yes")


@contextmanager
def allow_interrupt() -> Iterator[None]:
    """Let Ctrl-C end a blocking read. asyncio's handler would wait for it, and use its result."""
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, handler)
