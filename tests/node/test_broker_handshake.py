"""The client handshake: INFO, CONNECT, authentication and the first PING."""

import pytest

from kvcore import limits
from kvcore.node.config import User
from tests.support.broker_harness import FULL, QUIET, BrokerHarness, info

SECOND = 1_000_000_000
BOB = {"users": (User("bob", "s3"),)}
GOOD = b'CONNECT {"verbose":false,"user":"bob","pass":"s3"}\r\n'


def test_initial_info_fields() -> None:
    harness = BrokerHarness(port=4111, max_payload=77)
    harness.broker.accept_client(9, "10.0.0.7", 50009, 0)
    line = harness.take_output(9)
    assert line.endswith(b"\r\n")
    assert info(line) == {
        "server_id": "ID",
        "server_name": "n1",
        "version": "2.11.0",
        "proto": 1,
        "go": "python",
        "host": "127.0.0.1",
        "port": 4111,
        "headers": True,
        "max_payload": 77,
        "jetstream": True,
        "api_lvl": 1,
        "client_id": 9,
        "client_ip": "10.0.0.7",
    }


def test_info_requires_auth_without_leaking_credentials() -> None:
    harness = BrokerHarness(**BOB, token="t0")
    harness.broker.accept_client(1, "h", 1, 0)
    line = harness.take_output(1)
    assert info(line)["auth_required"] is True
    assert b"s3" not in line
    assert b"t0" not in line


@pytest.mark.parametrize(
    "hello",
    [b"CONNECT {}\r\n", b"CONNECT null\r\n", b"connect\t{}\n", b'CONNECT {"verbose":null}\r\n'],
)
def test_verbose_defaults_to_true(hello: bytes) -> None:
    assert BrokerHarness().connect(1, hello + b"PING\r\n") == b"+OK\r\nPONG\r\n"


def test_server_without_auth_accepts_commands_before_connect() -> None:
    harness = BrokerHarness()
    reply = harness.connect(1, b"PING\r\nSUB a 1\r\nPUB a 1\r\nx\r\nUNSUB 1\r\n")
    assert reply == b"PONG\r\n+OK\r\n+OK\r\nMSG a 1 1\r\nx\r\n+OK\r\n"


@pytest.mark.parametrize("hello", [b"", b"CONNECT {}\r\n"])
def test_pedantic_defaults_to_true(hello: bytes) -> None:
    reply = BrokerHarness().connect(1, hello + b"PUB a.* 1\r\nx\r\nPUB a..b 0\r\n\r\n")
    expected = b"-ERR 'Invalid Publish Subject'\r\n+OK\r\n"
    assert reply == (b"+OK\r\n" if hello else b"") + expected * 2


NO_OBJECT = [b"", b"{", b"[]", b"5", b'"x"', b"{} x", b'{"x":NaN}']
WRONG_TYPE = [b'{"verbose":1}', b'{"name":5}', b'{"sig":1}', b'{"import":[]}']
WRONG_NUMBER = [b'{"protocol":1.0}', b'{"protocol":true}', b'{"protocol":99999999999999999999}']
TOO_DEEP = [b'{"a":' + b"[" * 600 + b"]" * 600 + b"}"]


@pytest.mark.parametrize("options", NO_OBJECT + WRONG_TYPE + WRONG_NUMBER + TOO_DEEP)
def test_malformed_connect_closes_silently(options: bytes) -> None:
    harness = BrokerHarness()
    assert harness.connect(1, b"CONNECT " + options + b"\r\nPING\r\n") == b""
    assert harness.closed == [1]


@pytest.mark.parametrize(
    ("options", "text"),
    [
        (b'{"protocol":2}', b"invalid client protocol"),
        (b'{"protocol":-1}', b"invalid client protocol"),
        (b'{"no_responders":true}', b"no responders requires headers support"),
        (b'{"no_responders":true,"headers":false}', b"no responders requires headers support"),
    ],
)
def test_invalid_connect_options_close_with_error(options: bytes, text: bytes) -> None:
    harness = BrokerHarness()
    assert harness.connect(1, b"CONNECT " + options + b"\r\n") == b"-ERR '" + text + b"'\r\n"
    assert harness.closed == [1]


def test_connect_ignores_field_case_and_unknown_fields() -> None:
    hello = b'CONNECT {"VERBOSE":false,"Pedantic":false,"later":{"x":[1]}}\r\nPING\r\n'
    assert BrokerHarness().connect(1, hello) == b"PONG\r\n"


def test_repeated_connect_amends_the_first() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL)
    assert harness.send_raw(1, b'CONNECT {"echo":false}\r\nSUB a 1\r\nPUB a 1\r\nx\r\n') == b""
    assert harness.send_raw(1, b'CONNECT {"verbose":true}\r\n') == b"+OK\r\n"
    assert harness.broker.clients[1].session.options.headers


def test_only_repeated_connect_clears_subscriptions() -> None:
    harness = BrokerHarness()
    harness.connect(1, b"SUB a 1\r\n" + QUIET)
    assert harness.send_raw(1, b"PUB a 0\r\n\r\n") == b"MSG a 1 0\r\n\r\n"
    assert harness.send_raw(1, QUIET + b"PUB a 0\r\n\r\n") == b""
    assert harness.send_raw(1, b"SUB a 1\r\nPUB a 0\r\n\r\n") == b"MSG a 1 0\r\n\r\n"


def test_protocol_1_client_gets_second_info_after_first_pong() -> None:
    harness = BrokerHarness()
    reply = harness.connect(1, b"PING\r\n" + FULL + b"PING\r\nPING\r\n").split(b"\r\n")
    assert [line[:4] for line in reply] == [b"PONG", b"PONG", b"INFO", b"PONG", b""]
    fields = info(reply[2])
    assert fields["connect_info"] is True
    assert fields["remote_account"] == "$G"
    assert fields["client_id"] == 1


def test_protocol_0_client_gets_no_second_info() -> None:
    assert BrokerHarness().connect(1, QUIET + b"PING\r\nPING\r\n") == b"PONG\r\nPONG\r\n"


def test_repeated_connect_is_authenticated_again() -> None:
    harness = BrokerHarness(**BOB)
    assert harness.connect(1, GOOD + b"PING\r\n" + b'CONNECT {"echo":true}\r\n') == b"PONG\r\n"
    again = harness.send_raw(1, b'CONNECT {"user":"eve"}\r\nPING\r\n')
    assert again == b"-ERR 'Authorization Violation'\r\n"
    assert harness.closed == [1]


def test_token_authentication() -> None:
    harness = BrokerHarness(token="t0")
    assert (
        harness.connect(1, b'CONNECT {"verbose":false,"auth_token":"t0"}\r\nPING\r\n')
        == b"PONG\r\n"
    )
    assert harness.connect(2, b'CONNECT {"auth_token":"t1"}\r\n').startswith(b"-ERR 'Authorization")


NO_CONNECT = [
    b"PING\r\n",
    b"P",
    b"X",
    b"\r\n",
    b"PUB a 1\r\nx\r\n",
    b"SUB a 1\r\n",
    b"PUB a -1\r\n",
]
NO_SECRET = [b"CONNECT {}\r\n", b'CONNECT {"user":"","pass":""}\r\n', b'CONNECT {"user":"bo"}\r\n']
BAD_SECRET = [b'CONNECT {"user":"bob","pass":"S3"}\r\n', b'CONNECT {"auth_token":"s3"}\r\n']
TWICE_WRONG = [b'CONNECT {"user":"bob","pass":"x","protocol":7}\r\n', b"PING\r\n" + GOOD]


@pytest.mark.parametrize("hello", NO_CONNECT + NO_SECRET + BAD_SECRET + TWICE_WRONG)
def test_missing_or_wrong_credentials_are_authorization_violation(hello: bytes) -> None:
    harness = BrokerHarness(**BOB)
    assert harness.connect(1, hello) == b"-ERR 'Authorization Violation'\r\n"
    assert harness.closed == [1]
    assert harness.send_raw(1, GOOD) == b""


@pytest.mark.parametrize(
    ("hello", "reply"),
    [
        (b"CONX", b"-ERR 'Unknown Protocol Operation'\r\n"),
        (b"CONNECT " + b"x" * 5000, b"-ERR 'maximum control line exceeded'\r\n"),
        (b"CONNECT {\r\n", b""),
        (
            b'CONNECT {"user":"bob","pass":"s3","protocol":3}\r\n',
            b"-ERR 'invalid client protocol'\r\n",
        ),
    ],
)
def test_malformed_connect_with_auth_reports_protocol_error(hello: bytes, reply: bytes) -> None:
    harness = BrokerHarness(**BOB)
    assert harness.connect(1, hello) == reply
    assert harness.closed == [1]


def test_authentication_timeout_closes_connection() -> None:
    harness = BrokerHarness(**BOB)
    harness.connect(1, b"CONN")
    harness.connect(2, GOOD)
    harness.pass_time(2 * SECOND - 1)
    assert harness.closed == []
    harness.pass_time(1)
    assert harness.take_output(1) == b"-ERR 'Authentication Timeout'\r\n"
    assert harness.closed == [1]


def test_no_connect_timeout_without_auth() -> None:
    harness = BrokerHarness()
    harness.connect(1, b"")
    harness.pass_time(60 * SECOND)
    assert harness.closed == []


def test_enforces_max_connections() -> None:
    harness = BrokerHarness(max_connections=2)
    harness.connect(1)
    harness.connect(2)
    assert harness.connect(3, b"") == b"-ERR 'maximum connections exceeded'\r\n"
    assert harness.closed == [3]
    harness.broker.on_client_closed(1, "", 0)
    assert harness.connect(4, QUIET + b"PING\r\n") == b"PONG\r\n"


@pytest.mark.parametrize("no_auth_user", ["", "u"])
def test_one_password_check_per_iteration_keeps_other_clients_served(no_auth_user):
    checked = []

    def check(given: str, kept: str) -> bool:
        checked.append(given)
        return given == kept

    users = (User("u", "good"),)
    harness = BrokerHarness(users=users, check_secret=check, no_auth_user=no_auth_user)
    good = b'CONNECT {"user":"u","pass":"good","verbose":false}\r\nPING\r\n'
    assert harness.connect(1, good) == b"PONG\r\n"
    for conn in range(2, 9):
        harness.connect(conn, b"")
    checked.clear()
    for conn in range(2, 8):
        harness.broker.receive_data(conn, b'CONNECT {"user":"u","pass":"bad"}\r\n', harness.now)
    harness.broker.receive_data(8, good, harness.now)
    assert checked == ["bad"]
    assert harness.send_raw(1, b"PING\r\n") == b"PONG\r\n"
    for iteration in range(2, 8):
        harness.broker.on_timer(harness.now)
        assert len(checked) == iteration
        harness.iterate()
    assert harness.closed == [2, 3, 4, 5, 6, 7]
    assert b"PONG" in harness.take_output(8)


def test_input_buffered_for_pending_logins_is_bounded(monkeypatch):
    login = b'CONNECT {"user":"u","pass":"bad"}\r\n'
    monkeypatch.setattr(limits, "MAX_WAITING_LOGINS_BYTES", 2 * len(login))
    harness = BrokerHarness(users=(User("u", "good"),), check_secret=lambda *_: False)
    for conn in range(1, 6):
        harness.connect(conn, b"")
    for conn in range(1, 6):  # the first login is checked immediately; two more can queue
        harness.broker.receive_data(conn, login, harness.now)
    harness.iterate()
    assert harness.closed == [1, 4, 5]


@pytest.mark.parametrize(("overdue_count", "reply"), [(9, b"PONG"), (3, b"Timeout")])
def test_time_in_the_login_queue_does_not_count_against_the_timeout(
    monkeypatch, overdue_count, reply
):
    monkeypatch.setattr(limits, "MAX_OVERDUE_LOGINS", overdue_count)
    harness = BrokerHarness(users=(User("u", "good"),))
    bad = b'CONNECT {"user":"u","pass":"bad"}\r\n'
    good = b'CONNECT {"user":"u","pass":"good"}\r\nPING\r\n'
    inputs = {1: bad, 2: bad, 3: bad, 4: bad, 5: b"CONN", 6: good, 7: b""}
    for conn in inputs:
        harness.connect(conn, b"")
    for conn in range(1, 7):
        harness.broker.receive_data(conn, inputs[conn], harness.now)
    for _ in inputs:  # each check takes as long as the timeout
        harness.iterate()
        harness.now += limits.AUTH_TIMEOUT_NS
        harness.broker.on_timer(harness.now)
    assert reply in harness.take_output(6)
    assert harness.closed.index(7) < harness.closed.index(3), "a silent client doesn't wait"
    assert harness.take_output(5) == harness.take_output(7) == b"-ERR 'Authentication Timeout'\r\n"
