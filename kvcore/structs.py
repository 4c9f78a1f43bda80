"""The base classes of immutable values."""

from typing import Annotated, TypeAlias, dataclass_transform

from msgspec import Meta, Struct, field

# Checked when a value is decoded. MessagePack and `nats/json_text.py` set the upper bound.
Uint64: TypeAlias = Annotated[int, Meta(ge=0)]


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
