"""Convert plain records to DataFrames. pandas is imported on first use."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, get_type_hints

from msgspec import Struct
from msgspec.structs import astuple

if TYPE_CHECKING:
    import pandas as pd

_DTYPES: dict[object, str] = {
    bool: "bool",
    int: "int64",
    int | None: "Int64",
    float: "float64",
    float | None: "float64",
    str: "str",
    str | None: "str",
}


def build_frame(record_type: type[Struct], records: Iterable[Struct]) -> "pd.DataFrame":
    """Return a row per record and a column per field, with the same dtypes even when empty."""
    import pandas as pd

    annotations = get_type_hints(record_type)
    dtypes = {name: _DTYPES[annotations[name]] for name in record_type.__struct_fields__}
    return pd.DataFrame(map(astuple, records), columns=list(dtypes)).astype(dtypes)


def decode_text(value: bytes) -> str:
    """Decode a value as UTF-8, escaping invalid bytes."""
    return value.decode("utf-8", "backslashreplace")
