"""Make a client's text, and messages that quote a URL, safe to display."""

import re

# C0 and C1 controls, line separators, bidirectional controls and lone surrogates.
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
# The login in scheme://login@host, user:password@host or token@host:port, but no Windows path.
_LOGIN = re.compile(r"(\w+://)\S*@|[\w.@-]+:(?!\\)\S*@|(?<![^\s'(\[])[^\s'(\[]+@(?=\S+:\d)")


def escape_controls(text: str, *, keep: str = "") -> str:
    r"""Write control characters, except those in `keep`, as escapes such as `\x1b`.

    A terminal would execute them. Invalid bytes that `surrogateescape` preserved are escaped too.
    """
    return _CONTROL.sub(lambda match: match[0] if match[0] in keep else _escape(match[0]), text)


def _escape(char: str) -> str:
    is_invalid_byte = "\udc80" <= char <= "\udcff"
    return f"\\x{ord(char) - 0xDC00:02x}" if is_invalid_byte else ascii(char)[1:-1]


def redact_credentials(text: str) -> str:
    """Replace the login of each URL in a message with an ellipsis."""
    return _LOGIN.sub(r"\1…@", text)
