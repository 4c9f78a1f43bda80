"""Parsing of CONNECT options.

Every field is optional. The defaults suit a person at a terminal: `verbose` sends `+OK` after each
command, and `pedantic` validates subjects strictly. Client libraries disable both. As in
nats-server, a second CONNECT updates only the fields it contains and ends existing subscriptions.

Field names are case-insensitive, and null values are ignored. A field of the wrong type invalidates
the whole object, even if kvcore doesn't use it. Otherwise a client that sent `"headers":1` would
assume that headers were enabled.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from kvcore.nats.integers import INT64
from kvcore.nats.json_text import Json, loads
from kvcore.structs import FrozenStruct, repr_without

# The type of each CONNECT field. Those in `_STORED_FIELDS` are copied to `ConnectOptions`.
_TYPES: Mapping[str, type] = {
    **dict.fromkeys(("verbose", "pedantic", "echo", "headers", "no_responders"), bool),
    **dict.fromkeys(("tls_required", "new_account"), bool),
    **dict.fromkeys(("user", "pass", "auth_token", "name", "lang", "version"), str),
    **dict.fromkeys(("jwt", "nkey", "sig", "proxy_sig", "account", "remote_account"), str),
    **dict.fromkeys(("import", "export"), dict),
    "protocol": int,
}
_STORED_FIELDS: tuple[str, ...] = (
    "verbose",
    "pedantic",
    "echo",
    "headers",
    "no_responders",
    "protocol",
    "user",
    "pass",
)
_STORED_FIELDS += ("auth_token", "nkey", "sig", "name", "lang", "version")


class BadConnectError(ValueError):
    """The CONNECT options are invalid."""


class ConnectOptions(FrozenStruct):
    """The fields of CONNECT that a server acts upon or reports."""

    verbose: bool = True
    pedantic: bool = True
    echo: bool = True
    headers: bool = False
    no_responders: bool = False
    protocol: int = 0  # 1 if the client accepts asynchronous INFO messages
    user: str = ""
    password: str = ""
    auth_token: str = ""
    nkey: str = ""  # the client's public key
    sig: str = ""  # its signature of the nonce in INFO
    name: str = ""
    lang: str = ""
    version: str = ""

    def __repr__(self) -> str:
        return repr_without(self, "password", "auth_token", "sig")


def update_options(options: ConnectOptions, raw: bytes) -> ConnectOptions:
    """Return `options` updated from a CONNECT's JSON, or raise `ValueError` if it is invalid."""
    fields = loads(raw)
    if fields is None:
        return options
    if not isinstance(fields, dict):
        raise BadConnectError("CONNECT options must be a JSON object")
    changes: dict[str, Json] = {}
    for key, value in fields.items():
        name = key.casefold()
        if name in _TYPES and value is not None:
            _validate_field(name, value)
            if name in _STORED_FIELDS:
                changes["password" if name == "pass" else name] = value
    return replace(options, **changes)


def _validate_field(name: str, value: Json) -> None:
    expected_type = _TYPES[name]
    if not isinstance(value, expected_type) or (expected_type is int and isinstance(value, bool)):
        raise BadConnectError(f"{name} is not a {expected_type.__name__}")
    if isinstance(value, int) and value not in INT64:
        raise BadConnectError(f"{name} is out of range")
