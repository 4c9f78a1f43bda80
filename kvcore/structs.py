"""The base classes of immutable values, and their typed MessagePack encoding.

MessagePack strings must be valid UTF-8, but NATS subjects may contain any bytes, which kvcore holds
as `surrogateescape` strings. A value that contains such a string takes a slower path: it starts
with a marker byte, and its non-ASCII strings are extension values that hold the original bytes.
"""

import re
from typing import Annotated, Generic, TypeAlias, TypeVar, dataclass_transform

from msgspec import DecodeError, Meta, Raw, Struct, convert, field, msgpack, to_builtins

# Checked when a value is decoded. MessagePack and `nats/json_text.py` set the upper bound.
Uint64: TypeAlias = Annotated[int, Meta(ge=0)]
T = TypeVar("T")

_ESCAPED = b"\xc1"  # no MessagePack value starts with this byte
_TEXT_EXTENSION = 0
# A JSON escape can produce these surrogates, which represent no byte.
_UNENCODABLE = re.compile(r"[\ud800-\udc7f\udd00-\udfff]")


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
class FrozenStruct(Struct, frozen=True):
    """An immutable, hashable struct that is compared by value."""


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
class PackedStruct(FrozenStruct, array_like=True, forbid_unknown_fields=True):
    """A struct encoded as an array, so its tag and field order are part of the format."""


def repr_without(value: Struct, *hidden: str) -> str:
    """Return a struct's repr without the `hidden` fields, such as passwords."""
    visible_names = (name for name in value.__struct_fields__ if name not in hidden)
    fields = ", ".join(f"{name}={getattr(value, name)!r}" for name in visible_names)
    return f"{type(value).__name__}({fields})"


class MsgpackCodec(Generic[T]):
    """Encodes and decodes the values of one type, usually a union of tagged structs.

    Args:
        schema: The type that decoded values must have.
        error: The exception that `decode` raises.
    """

    def __init__(self, schema: object, error: type[ValueError]) -> None:
        self._schema = schema
        self._error = error
        self._encoder = msgpack.Encoder()
        self._decoder: msgpack.Decoder[T] = msgpack.Decoder(schema)
        self._scanner = msgpack.Decoder(Raw)

    def encode(self, value: T) -> bytes:
        """Encode a value. Any string is accepted; integers must fit in 64 bits."""
        try:
            return self._encoder.encode(value)
        except UnicodeEncodeError:
            fields = to_builtins(value, builtin_types=(bytes,))
            return _ESCAPED + self._encoder.encode(_escape_strings(fields))

    def decode(self, data: bytes) -> T:
        """Decode untrusted bytes, raising the codec's `error` unless they match the schema."""
        body = data.removeprefix(_ESCAPED)
        try:
            # msgspec allocates an array at its declared length, so five bytes could claim 32 GiB.
            # The scan allocates nothing and proves that the elements exist.
            self._scanner.decode(body)
            if len(body) == len(data):
                return self._decoder.decode(body)
            fields = msgpack.decode(body, ext_hook=_unescape_string)
            value: T = convert(fields, self._schema, builtin_types=(bytes,))
        # ValueError: invalid UTF-8 or timestamp. TypeError: unhashable map key.
        except (DecodeError, ValueError, RecursionError, TypeError) as error:
            raise self._error(f"invalid MessagePack value: {error}"[:200]) from error
        return value


def _escape_strings(value: object) -> object:
    match value:
        case str() if not value.isascii():
            data = _UNENCODABLE.sub("\ufffd", value).encode("utf-8", "surrogateescape")
            return msgpack.Ext(_TEXT_EXTENSION, data)
        case list() | tuple():
            return [_escape_strings(element) for element in value]
        case dict():
            return {name: _escape_strings(element) for name, element in value.items()}
        case _:
            return value


def _unescape_string(code: int, data: memoryview) -> str:
    if code != _TEXT_EXTENSION:
        raise DecodeError(f"unknown extension type {code}")
    return str(data, "utf-8", "surrogateescape")
