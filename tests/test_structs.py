"""The MessagePack codec encodes any string and survives any bytes."""

import tracemalloc

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from kvcore.structs import MsgpackCodec


class InvalidNamesError(ValueError):
    pass


CODEC = MsgpackCodec(tuple[str, ...], InvalidNamesError)
both_paths = pytest.mark.parametrize("prefix", [b"", b"\xc1"], ids=["plain", "escaped"])


@given(st.lists(st.binary()))
def test_surrogateescape_strings_round_trip(raw_names):
    names = tuple(raw.decode("utf-8", "surrogateescape") for raw in raw_names)
    assert CODEC.decode(CODEC.encode(names)) == names


def test_surrogates_that_represent_no_byte_are_replaced():
    for code in range(0xD800, 0xE000):
        expected = chr(code) if 0xDC80 <= code <= 0xDCFF else "\ufffd"
        assert CODEC.decode(CODEC.encode((chr(code),))) == (expected,)


@both_paths
@given(data=st.binary())
@example(data=b"\x91\xa1a")
def test_arbitrary_bytes_decode_or_raise_the_codec_error(prefix, data):
    try:
        names = CODEC.decode(prefix + data)
    except InvalidNamesError:
        return
    assert CODEC.decode(CODEC.encode(names)) == names


@both_paths
@pytest.mark.parametrize(
    "data",
    [
        pytest.param(b"\x91" * 1_000_000 + b"\x00", id="deep nesting"),
        pytest.param(b"\x91\xa1\xff", id="invalid UTF-8"),
        pytest.param(b"\x91\xd4\x05a", id="unknown extension"),
        pytest.param(b"\x81\x80\x00", id="unhashable key"),
        pytest.param(b"\xc7\x0c\xff" + bytes(4) + b"\x7f" * 8, id="huge timestamp"),
        pytest.param(b"\xc7\x0c\xff" + (253402300800).to_bytes(12), id="year 10000"),
    ],
)
def test_hostile_input_is_rejected(prefix, data):
    with pytest.raises(InvalidNamesError):
        CODEC.decode(prefix + data)


@both_paths
def test_forged_array_length_allocates_nothing(prefix):
    tracemalloc.start()
    try:
        with pytest.raises(InvalidNamesError):
            CODEC.decode(prefix + b"\xdd" + (10_000_000).to_bytes(4))
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 10_000_000
