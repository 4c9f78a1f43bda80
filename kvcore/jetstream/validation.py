"""Validate the JSON of API requests against msgspec structs.

The rules follow nats-server's decoder: a null field keeps its default, integers must fit their Go
types, and every violation is error 10025.
"""

import re
from collections.abc import Collection, Mapping
from typing import Annotated, TypeAlias, TypeVar

import msgspec
from msgspec import Meta, Struct

from kvcore.jetstream.errors import ConfigError, invalid_json
from kvcore.jetstream.go_format import parse_rfc3339, quote_json
from kvcore.jetstream.request_limits import read_request
from kvcore.limits import Nanos
from kvcore.structs import FrozenStruct

Int32: TypeAlias = Annotated[int, Meta(ge=-(2**31), le=2**31 - 1)]
Int64: TypeAlias = Annotated[int, Meta(ge=-(2**63), le=2**63 - 1)]
NonNegativeInt64: TypeAlias = Annotated[int, Meta(ge=0, le=2**63 - 1)]

_StructT = TypeVar("_StructT", bound=Struct)
_UNKNOWN_FIELD = re.compile(r"Object contains unknown field `(.*?)`(?: - at `[^`]*`)?", re.DOTALL)


class StrictStruct(FrozenStruct, forbid_unknown_fields=True):
    """A JSON object that rejects unknown fields, so that a misspelled limit is not ignored."""


def parse_request(payload: bytes, schema: type[_StructT]) -> _StructT:
    """Parse a request within its limits and `validate` it. An empty payload is an empty object."""
    return validate(read_request(payload), schema)


def validate(
    document: Mapping[str, object], schema: type[_StructT], *, times: Collection[str] = ()
) -> _StructT:
    """Convert a JSON object to a struct.

    Args:
        document: The parsed object.
        schema: The struct type. Its nested types must declare where they accept null.
        times: The fields that are RFC 3339 strings in JSON and nanoseconds in the struct.

    Raises:
        ConfigError: The object does not match the schema (10025).
    """
    fields = {
        name: parse_time(name, value) if name in times else value
        for name, value in document.items()
        if value is not None or name not in schema.__struct_fields__
    }
    try:
        return msgspec.convert(fields, schema)
    except msgspec.ValidationError as error:
        text = str(error)
    # Keep nats-server's wording: it is how a client learns that a server lacks a feature.
    if unknown := _UNKNOWN_FIELD.fullmatch(text):
        text = f"json: unknown field {quote_json(unknown[1], html=False)}"
    raise ConfigError(invalid_json(text))


def parse_time(name: str, value: object) -> Nanos:
    """Convert an RFC 3339 field to nanoseconds since the epoch, or raise `ConfigError` (10025)."""
    time = parse_rfc3339(value) if isinstance(value, str) else None
    if time is None:
        raise invalid_field(name, "an RFC 3339 time")
    return time


def invalid_field(name: str, expected: str) -> ConfigError:
    """Build error 10025 for a check that a schema cannot express."""
    return ConfigError(invalid_json(f"Expected {expected} for `{name}`"))
