"""Untrusted JSON is parsed strictly and with a nesting limit."""

import pytest

from kvcore.nats.json_text import loads


def test_nesting_limit_is_exact() -> None:
    assert loads(b"[" * 32 + b"]" * 32) is not None
    with pytest.raises(ValueError, match="nested"):
        loads(b"[" * 33 + b"]" * 33)
    with pytest.raises(ValueError, match="nested"):
        loads(b"[" * 100_000)


def test_quoted_and_sibling_brackets_do_not_count_as_nesting() -> None:
    assert loads(b'["' + b"[" * 100 + b'\\"[["]') == ["[" * 100 + '"[[']
    assert loads(b"[" + b"[]," * 100 + b"[]]") == [[]] * 101


@pytest.mark.parametrize(
    "text", [b"", b"{", b"NaN", b"[Infinity]", b"{} x", b"01", b'"\t"', b"\xef\xbb\xbf{}"]
)
def test_rejects_invalid_json(text: bytes) -> None:
    with pytest.raises(ValueError):
        loads(text)


def test_integer_beyond_64_bits_becomes_a_float() -> None:
    numbers = loads(b"[%d,%d,%d,%d,%b]" % (-(2**63), 2**64 - 1, -(2**63) - 1, 2**64, b"9" * 5000))
    assert [type(number) for number in numbers] == [int, int, float, float, float]


def test_replaces_invalid_utf8() -> None:
    assert loads(b'"\xff"') == "\ufffd"
