"""Short descriptions of log entries, for diagrams."""

from kvcore.jetstream.commands import CommandDecodeError, Copy, Publish, decode
from kvcore.raft.entry import Entry, EntryKind

_MAX_TEXT_LENGTH = 40


def describe_entry(entry: Entry) -> str:
    """Describe a log entry: "a=1" for a put, "a ✕" for a delete, otherwise its command name."""
    if entry.kind is not EntryKind.COMMAND:
        return "no-op" if entry.kind is EntryKind.NOOP else "members"
    try:
        command = decode(entry.data)
    except CommandDecodeError:
        return "?"

    if not isinstance(command, Publish):
        return split_camel_case(type(command).__name__)
    key, value = describe_key(command.subject), describe_value(command)
    return f"{key[: _MAX_TEXT_LENGTH - 2]} ✕" if value is None else _shorten(f"{key}={value}")


def describe_key(subject: str) -> str:
    """Return the key of a bucket's subject, or any other subject unchanged."""
    return subject.split(".", 2)[-1] if subject.startswith("$KV.") else subject


def describe_value(command: Publish | Copy) -> str | None:
    """Return the start of the value, or None for a tombstone, even if it has a payload."""
    if command.header and b"KV-Operation" in command.header:
        return None
    prefix = command.payload[: 4 * _MAX_TEXT_LENGTH + 1]  # up to four bytes per character
    return _shorten(prefix.decode("utf-8", "replace").replace("\n", "⏎"))


def _shorten(text: str) -> str:
    return text if len(text) <= _MAX_TEXT_LENGTH else f"{text[: _MAX_TEXT_LENGTH - 1]}…"


def split_camel_case(name: str) -> str:
    """Convert a name such as CreateConsumer to "create consumer"."""
    return "".join(f" {char.lower()}" if char.isupper() else char for char in name).strip()
