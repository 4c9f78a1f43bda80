"""Encoding, parsing, searching and editing of header blocks, which are not validated."""

from kvcore.nats.headers import Headers, encode, find, parse, with_header, without

BLOCK = b"NATS/1.0\r\nNats-Msg-Id: x\r\nA:1\r\na:  2 \r\nA: 3\r\n\r\n"


def test_encode_writes_version_line_headers_and_blank_line() -> None:
    assert encode([]) == b"NATS/1.0\r\n\r\n"
    assert encode([("A", "1"), ("A", "é")]) == "NATS/1.0\r\nA: 1\r\nA: é\r\n\r\n".encode()
    assert encode([("S", "x")], "503") == b"NATS/1.0 503\r\nS: x\r\n\r\n"
    assert encode([], "404", "No Messages") == b"NATS/1.0 404 No Messages\r\n\r\n"


def test_parse_preserves_order_case_and_trailing_space() -> None:
    headers = parse(BLOCK)
    assert headers == Headers("", "", (("Nats-Msg-Id", "x"), ("A", "1"), ("a", "2 "), ("A", "3")))
    assert headers.get("A") == "1"
    assert headers.get("a") == "2 "
    assert headers.get("nats-msg-id") is None


def test_parse_reads_status_code_and_description() -> None:
    assert parse(b"NATS/1.0 503\r\n\r\n") == Headers("503")
    assert parse(b"NATS/1.0 100 Idle Heartbeat\r\n\r\n") == Headers("100", "Idle Heartbeat")


def test_malformed_block_has_no_headers() -> None:
    assert parse(b"hello").pairs == ()
    assert parse(b"").pairs == ()
    assert find(b"hello", b"A") is None


def test_find_returns_first_value_of_exact_key() -> None:
    assert find(BLOCK, b"Nats-Msg-Id") == "x"
    assert find(BLOCK, b"A") == "1"
    assert find(BLOCK, b"a") == "2 "
    assert find(BLOCK, b"Msg-Id") is None
    assert find(b"NATS/1.0\r\nK:\r\n\r\n", b"K") == ""
    assert find(b"NATS/1.0\r\nK: cut", b"K") == "cut"


def test_with_header_appends() -> None:
    assert with_header(None, "A", "1") == b"NATS/1.0\r\nA: 1\r\n\r\n"
    assert with_header(b"NATS/1.0\r\nA: 1\r\n\r\n", "B", "2") == b"NATS/1.0\r\nA: 1\r\nB: 2\r\n\r\n"


def test_without_removes_headers_and_returns_none_if_empty() -> None:
    assert without(BLOCK, ["A", "a"]) == b"NATS/1.0\r\nNats-Msg-Id: x\r\n\r\n"
    assert without(b"NATS/1.0\r\nA: 1\r\n\r\n", ["A"]) is None
    assert without(b"NATS/1.0 404\r\nA: 1\r\n\r\n", ["A"]) == b"NATS/1.0 404\r\n\r\n"
    assert without(BLOCK, []) == BLOCK
