"""PING, stale connections, slow consumers, lame duck mode and counters."""

from kvcore import limits
from kvcore.node.routing.broker import Publication
from kvcore.node.routing.clients import Stats
from tests.support.broker_harness import FULL, QUIET, BrokerHarness, info

SECOND = 1_000_000_000


def test_silent_client_is_stale_after_two_pings() -> None:
    harness = BrokerHarness(ping_interval=10 * SECOND, ping_max=2)
    harness.connect(1)
    harness.pass_time(10 * SECOND - 1)
    assert harness.take_output(1) == b""
    harness.pass_time(1)
    assert harness.take_output(1) == b"PING\r\n"
    harness.pass_time(10 * SECOND)
    assert harness.take_output(1) == b"PING\r\n"
    harness.pass_time(10 * SECOND)
    assert harness.take_output(1) == b"-ERR 'Stale Connection'\r\n"
    assert harness.closed == [1]
    assert harness.broker.deadline() is None


def test_client_that_sends_pong_is_never_stale() -> None:
    harness = BrokerHarness(ping_interval=10 * SECOND, ping_max=2)
    harness.connect(1)
    for _ in range(10):
        harness.pass_time(10 * SECOND)
        assert harness.take_output(1) in (b"PING\r\n", b"")
        harness.send_raw(1, b"PONG\r\n")
    assert harness.closed == []


def test_client_activity_postpones_ping() -> None:
    harness = BrokerHarness(ping_interval=10 * SECOND)
    harness.connect(1)
    harness.pass_time(7 * SECOND)
    harness.send_raw(1, b"PUB a 0\r\n\r\n")
    harness.pass_time(10 * SECOND - 1)
    assert harness.take_output(1) == b""
    harness.pass_time(1)
    assert harness.take_output(1) == b"PING\r\n"


def test_no_deadline_without_clients() -> None:
    harness = BrokerHarness()
    assert harness.broker.deadline() is None
    harness.connect(1)
    assert harness.broker.deadline() == limits.PING_INTERVAL_NS
    harness.broker.on_client_closed(1, "", 0)
    assert harness.broker.deadline() is None


def test_output_over_pending_limit_closes_slow_consumer() -> None:
    harness = BrokerHarness()
    harness.connect(1, QUIET + b"SUB a 1\r\nSUB a 2\r\nUNSUB 2 900\r\n")
    big = bytes(limits.MIB)
    for _ in range(40):
        harness.broker.publish("a", "", None, big)
    assert harness.take_output(1) == b"-ERR 'Slow Consumer'\r\n"
    assert harness.closed == [1]
    assert harness.broker.stats.slow_consumers == 1
    assert harness.broker.publish("a", "", None, big) == 0


def test_control_lines_count_toward_pending_limit() -> None:
    harness = BrokerHarness()
    harness.connect(1, QUIET + b"".join(b"SUB > %d\r\n" % sid for sid in range(1000)))
    long = "s" * 4000
    for _ in range(20):
        harness.broker.publish(long, "", None, b"")
    assert harness.take_output(1) == b"-ERR 'Slow Consumer'\r\n"


def test_drained_output_does_not_count_toward_pending_limit() -> None:
    harness = BrokerHarness()
    harness.connect(1, QUIET + b"SUB a 1\r\n")
    for _ in range(80):
        harness.broker.publish("a", "", None, bytes(limits.MIB))
        assert len(harness.take_output(1)) > limits.MIB
    assert harness.closed == []


def test_slow_consumer_found_by_the_driver_is_counted() -> None:
    harness = BrokerHarness()
    harness.connect(1)
    harness.broker.on_client_closed(1, "Slow Consumer", 0)
    assert harness.broker.stats.slow_consumers == 1
    assert harness.closed == []


def test_disconnected_client_gets_no_output_or_second_close() -> None:
    harness = BrokerHarness()
    harness.connect(1, QUIET + b"SUB a 1\r\n")
    harness.broker.publish("a", "", None, b"x")
    harness.broker.on_client_closed(1, "gone", 0)
    harness.broker.on_client_closed(1, "gone", 0)
    assert harness.broker.publish("a", "", None, b"x") == 0
    assert harness.take_output(1) == b""
    assert harness.closed == []


def test_lame_duck_notifies_clients_and_closes_them_gradually() -> None:
    harness = BrokerHarness(lame_duck_grace=10 * SECOND, lame_duck_duration=40 * SECOND)
    harness.connect(1, FULL + b"PING\r\n")
    harness.connect(2, FULL)
    harness.connect(3, QUIET)
    harness.broker.enter_lame_duck(0)
    harness.broker.enter_lame_duck(0)
    assert harness.broker.is_lame_duck
    assert info(harness.take_output(1))["ldm"] is True
    assert (harness.take_output(2), harness.take_output(3)) == (b"", b"")
    assert b'"ldm":true' in harness.send_raw(2, b"PING\r\n")
    for second, gone in [(9, []), (10, [1]), (19, [1]), (20, [1, 2]), (30, [1, 2, 3])]:
        harness.pass_time(second * SECOND - harness.now)
        assert harness.closed == gone, second
    assert not harness.broker.clients
    assert harness.broker.deadline() is None


def test_lame_duck_serves_existing_clients_and_rejects_new_ones() -> None:
    harness = BrokerHarness()
    harness.connect(1)
    harness.broker.enter_lame_duck(0)
    assert harness.send_raw(1, b"SUB a 1\r\nPUB a 0\r\n\r\n") == b"MSG a 1 0\r\n\r\n"
    harness.broker.accept_client(2, "h", 1, 0)
    assert info(harness.take_output(2))["ldm"] is True
    assert harness.closed == [2]


def test_counters_include_closed_connections() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL)
    harness.connect(2, QUIET + b"SUB a 1\r\nSUB a 2\r\nSUB b 3\r\n")
    harness.broker.subscribe("svc", lambda message: None)
    harness.send_raw(1, b"PUB a 3\r\nabc\r\nHPUB a 5 6\r\nhelloX\r\nPUB svc 2\r\nhi\r\n")
    harness.broker.publish("a", "", None, b"12345")
    expected = Stats(
        in_msgs=3,
        in_bytes=11,
        out_msgs=6,
        out_bytes=2 * (3 + 6 + 5),
        connections=2,
        total_connections=2,
        subscriptions=3,  # internal subscriptions are not counted
    )
    assert harness.broker.stats == expected
    one, two = harness.broker.clients[1].session, harness.broker.clients[2].session
    assert (one.in_msgs, one.in_bytes, one.out_msgs) == (3, 11, 0)
    assert (two.in_msgs, two.out_msgs, two.out_bytes) == (0, 6, 28)
    harness.broker.on_client_closed(1, "", 0)
    harness.broker.on_client_closed(2, "", 0)
    after = harness.broker.stats
    assert (after.in_msgs, after.out_bytes, after.connections) == (3, 28, 0)
    assert (after.total_connections, after.subscriptions) == (2, 0)


def test_trace_records_connections_without_credentials() -> None:
    harness = BrokerHarness(token="t0")
    harness.connect(1, b'CONNECT {"auth_token":"t0","name":"app","lang":"python3"}\r\n')
    harness.send_raw(1, b"PUB a -1\r\n")
    harness.connect(2, b"CONNECT {}\r\n")
    lines = [record.line() for record in harness.records]
    assert lines == [
        "0 n1 client-connected conn=1 host='127.0.0.1' port=50001",
        "0 n1 client-connect conn=1 name='app' lang='python3'",
        "0 n1 client-closed conn=1 reason='malformed command'",
        "0 n1 client-connected conn=2 host='127.0.0.1' port=50002",
        "0 n1 client-closed conn=2 reason='Authorization Violation'",
    ]


def test_publication_repr() -> None:
    assert repr(Publication("a", "r", None, b"x")) == "Publication('a', 'r', None, b'x')"
