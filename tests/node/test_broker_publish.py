"""PUB, SUB, UNSUB, queue groups, headers and no-responders replies."""

import pytest

from kvcore import limits
from kvcore.node.routing.broker import Publication
from tests.support.broker_harness import FULL, QUIET, BrokerHarness

BLOCK = b"NATS/1.0\r\nA: 1\r\n\r\n"


def test_delivers_in_publish_order() -> None:
    harness = BrokerHarness()
    harness.connect(1)
    harness.connect(2)
    harness.send_raw(2, b"SUB a.* 5\r\nSUB > 6\r\n")
    assert harness.send_raw(1, b"PUB a.b r 2\r\nhi\r\nPUB c 0\r\n\r\n") == b""
    assert (
        harness.take_output(2) == b"MSG a.b 6 r 2\r\nhi\r\nMSG a.b 5 r 2\r\nhi\r\nMSG c 6 0\r\n\r\n"
    )


def test_pong_follows_earlier_output() -> None:
    harness = BrokerHarness()
    harness.connect(1)
    assert (
        harness.send_raw(1, b"SUB a 1\r\nPUB a 1\r\nx\r\nPING\r\n") == b"MSG a 1 1\r\nx\r\nPONG\r\n"
    )


def test_verbose_client_gets_ok_before_its_own_delivery() -> None:
    harness = BrokerHarness()
    harness.connect(1, b'CONNECT {"pedantic":false}\r\n')
    assert (
        harness.send_raw(1, b"SUB a 1\r\nPUB a 1\r\nx\r\n") == b"+OK\r\n+OK\r\nMSG a 1 1\r\nx\r\n"
    )
    assert harness.send_raw(1, b"UNSUB 7\r\nPONG\r\nPING\r\n") == b"+OK\r\nPONG\r\n"


@pytest.mark.parametrize("subject", [b"a..b", b">.a", b"a.", b".a", b".", b">.>"])
def test_invalid_subscription_returns_error_without_closing(subject: bytes) -> None:
    harness = BrokerHarness()
    harness.connect(1)
    reply = harness.send_raw(1, b"SUB " + subject + b" 1\r\nPING\r\n")
    assert reply == b"-ERR 'Invalid Subject'\r\nPONG\r\n"
    assert harness.broker.clients[1].session.subscriptions == {}


def test_invalid_subscription_gets_no_ok() -> None:
    harness = BrokerHarness()
    harness.connect(1, b"CONNECT {}\r\n")
    assert harness.send_raw(1, b"SUB a..b 1\r\n") == b"-ERR 'Invalid Subject'\r\n"


def test_wildcard_in_publish_subject_is_literal() -> None:
    harness = BrokerHarness()
    harness.connect(1)
    harness.send_raw(1, b"SUB a.x 1\r\nSUB a.* 2\r\nSUB a.> 3\r\n")
    assert harness.send_raw(1, b"PUB a.* 1\r\nx\r\n") == b"MSG a.* 3 1\r\nx\r\nMSG a.* 2 1\r\nx\r\n"


def test_pedantic_subject_error_does_not_stop_delivery() -> None:
    harness = BrokerHarness()
    harness.connect(1, b'CONNECT {"verbose":false}\r\n')
    harness.send_raw(1, b"SUB > 1\r\n")
    invalid = b"-ERR 'Invalid Publish Subject'\r\n"
    assert harness.send_raw(1, b"PUB a.* 1\r\nx\r\n") == invalid + b"MSG a.* 1 1\r\nx\r\n"
    assert harness.send_raw(1, b"PUB a..b 1\r\nx\r\nPING\r\n") == invalid + b"PONG\r\n"


@pytest.mark.parametrize("subject", [b"a..b", b"a.", b".a"])
def test_subject_with_empty_token_is_not_delivered(subject: bytes) -> None:
    harness = BrokerHarness()
    harness.connect(1)
    assert harness.send_raw(1, b"SUB > 1\r\nPUB " + subject + b" 1\r\nx\r\n") == b""


def test_duplicate_sid_is_ignored() -> None:
    harness = BrokerHarness()
    harness.connect(1, b'CONNECT {"pedantic":false}\r\n')
    assert harness.send_raw(1, b"SUB a 1\r\nSUB b 1\r\nSUB c..d 1\r\n") == b"+OK\r\n+OK\r\n+OK\r\n"
    assert harness.send_raw(1, b"PUB b 0\r\n\r\n") == b"+OK\r\n"
    assert harness.send_raw(1, b"UNSUB 1\r\nSUB b 1\r\nPUB b 0\r\n\r\n").endswith(
        b"MSG b 1 0\r\n\r\n"
    )


def test_unsub_max_includes_earlier_deliveries() -> None:
    harness = BrokerHarness()
    harness.connect(1)
    one = b"PUB a 1\r\nx\r\n"
    got = b"MSG a 1 1\r\nx\r\n"
    assert harness.send_raw(1, b"SUB a 1\r\n" + one + b"UNSUB 1 3\r\n" + one * 4) == got * 3
    assert harness.send_raw(1, one) == b""
    assert harness.broker.stats.subscriptions == 0


def test_unsub_with_a_max_already_reached_ends_at_once() -> None:
    harness = BrokerHarness()
    harness.connect(1)
    one = b"PUB a 0\r\n\r\n"
    assert harness.send_raw(1, b"SUB a 1\r\n" + one * 2 + b"UNSUB 1 2\r\n" + one).count(b"MSG") == 2


def test_later_unsub_overrides_an_earlier_max() -> None:
    harness = BrokerHarness()
    harness.connect(1)
    one = b"PUB a 0\r\n\r\n"
    assert (
        harness.send_raw(1, b"SUB a 1\r\nUNSUB 1 2\r\nUNSUB 1 5\r\n" + one * 9).count(b"MSG") == 5
    )
    assert harness.send_raw(1, b"SUB a 2\r\nUNSUB 2 2\r\nUNSUB 2\r\n" + one) == b""


def test_unsub_max_is_per_subscription() -> None:
    harness = BrokerHarness()
    harness.connect(1)
    harness.connect(2)
    harness.send_raw(1, b"SUB a 1\r\nUNSUB 1 1\r\n")
    harness.send_raw(2, b"SUB a 1\r\n")
    harness.send_raw(2, b"PUB a 0\r\n\r\nPUB a 0\r\n\r\n")
    assert harness.take_output(1).count(b"MSG") == 1


def test_echo_false_suppresses_own_messages() -> None:
    harness = BrokerHarness()
    harness.connect(1, b'CONNECT {"verbose":false,"pedantic":false,"echo":false}\r\n')
    harness.connect(2)
    harness.send_raw(2, b"SUB a 1\r\n")
    assert harness.send_raw(1, b"SUB a 1\r\nPUB a 0\r\n\r\n") == b""
    assert harness.take_output(2) == b"MSG a 1 0\r\n\r\n"
    harness.send_raw(2, b"PUB a 0\r\n\r\n")
    assert harness.take_output(1) == b"MSG a 1 0\r\n\r\n"


def test_queue_group_delivers_each_message_to_one_member() -> None:
    harness = BrokerHarness()
    for conn in (1, 2, 3, 4):
        harness.connect(conn)
        harness.send_raw(conn, b"SUB a q 1\r\n" if conn < 4 else b"SUB a 1\r\n")
    harness.send_raw(4, b"PUB a 0\r\n\r\n" * 60)
    shares = [harness.take_output(conn).count(b"MSG") for conn in (1, 2, 3)]
    assert sum(shares) == 60
    assert min(shares) > 5


def test_queue_member_choice_is_deterministic() -> None:
    def shares(seed: int) -> list[bytes]:
        harness = BrokerHarness(seed)
        for conn in (1, 2, 3):
            harness.connect(conn)
            harness.send_raw(conn, b"SUB a q 1\r\n")
        for number in range(20):
            harness.send_raw(1, b"PUB a 2\r\n%02d\r\n" % number)
        return [harness.take_output(conn) for conn in (1, 2, 3)]

    assert shares(5) == shares(5)
    assert shares(5) != shares(6)


def test_queue_group_spans_subject_patterns() -> None:
    harness = BrokerHarness()
    harness.connect(1)
    reply = harness.send_raw(1, b"SUB a.* q 1\r\nSUB a.b q 2\r\nSUB a.b z 3\r\nPUB a.b 0\r\n\r\n")
    assert reply.count(b"MSG") == 2


def test_queue_group_skips_no_echo_publisher() -> None:
    harness = BrokerHarness()
    harness.connect(1, b'CONNECT {"verbose":false,"pedantic":false,"echo":false}\r\nSUB a q 1\r\n')
    harness.connect(2, QUIET + b"SUB a q 1\r\n")
    harness.send_raw(1, b"PUB a 0\r\n\r\n" * 20)
    assert harness.take_output(2).count(b"MSG") == 20


# Headers.


def test_header_block_is_passed_on_byte_for_byte() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL)
    reply = harness.send_raw(1, b"SUB a 1\r\nHPUB a r 18 20\r\n" + BLOCK + b"hi\r\n")
    assert reply == b"HMSG a 1 r 18 20\r\n" + BLOCK + b"hi\r\n"
    assert harness.send_raw(1, b"HPUB a 5 6\r\nhelloX\r\n") == b"HMSG a 1 5 6\r\nhelloX\r\n"


def test_client_without_headers_gets_the_message_without_them() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL + b"SUB a 1\r\n")
    harness.connect(2, QUIET + b"SUB a 1\r\n")
    assert harness.send_raw(1, b"HPUB a 18 20\r\n" + BLOCK + b"hi\r\n").startswith(
        b"HMSG a 1 18 20\r\n"
    )
    assert harness.take_output(2) == b"MSG a 1 2\r\nhi\r\n"


def test_header_block_of_zero_length_makes_a_plain_message() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL)
    assert harness.send_raw(1, b"SUB a 1\r\nHPUB a r 0 1\r\nx\r\n") == b"MSG a 1 r 1\r\nx\r\n"


@pytest.mark.parametrize("rest", [b"xx\r\n", b"x", b"", b"xxx\r\n", b"xx\n"])
def test_hpub_without_header_support_closes_before_payload(rest: bytes) -> None:
    harness = BrokerHarness()
    assert harness.connect(1, QUIET + b"HPUB a 1 2\r\n" + rest) == b""
    assert harness.closed == [1]


# No responders.


def test_request_without_responders_returns_503_with_subject() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL)
    reply = harness.send_raw(1, b"SUB i.* 2\r\nPUB nobody i.1 1\r\nx\r\n")
    assert reply == b"HMSG i.1 2 38 38\r\nNATS/1.0 503\r\nNats-Subject: nobody\r\n\r\n\r\n"


@pytest.mark.parametrize(
    "commands",
    [
        b"PUB nobody i.1 0\r\n\r\n",  # no inbox
        b"SUB i.* q 2\r\nPUB nobody i.1 0\r\n\r\n",  # a queue subscription is not an inbox
        b"SUB i.* 2\r\nPUB nobody 0\r\n\r\n",  # no reply subject
        b"SUB > 2\r\nUNSUB 2\r\nPUB nobody i.1 0\r\n\r\n",
    ],
)
def test_no_503_without_a_plain_subscription_for_the_reply(commands: bytes) -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL)
    assert harness.send_raw(1, commands) == b""


def test_no_503_without_no_responders_option() -> None:
    harness = BrokerHarness()
    harness.connect(1, b'CONNECT {"verbose":false,"pedantic":false,"headers":true}\r\n')
    assert harness.send_raw(1, b"SUB i.* 2\r\nPUB nobody i.1 0\r\n\r\n") == b""


def test_503_prefers_literal_inbox_and_ignores_unsub_max() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL + b"SUB i.* 2\r\nSUB i.1 3\r\nUNSUB 3 1\r\n")
    reply = harness.send_raw(1, b"PUB nobody i.1 0\r\n\r\n" * 2)
    assert reply.count(b"HMSG i.1 3 ") == 2


def test_own_subscription_without_echo_is_no_responder() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL + b'CONNECT {"echo":false}\r\nSUB i.* 2\r\nSUB n 3\r\n')
    assert harness.send_raw(1, b"PUB n i.1 1\r\nx\r\n").startswith(
        b"HMSG i.1 2 33 33\r\nNATS/1.0 503"
    )


# Errors that close.


@pytest.mark.parametrize(
    ("bad", "reply"),
    [
        (b"FOO\r\n", b"-ERR 'Unknown Protocol Operation'\r\n"),
        (b"PUB a 1\r\nxx\r\n", b"-ERR 'Unknown Protocol Operation'\r\n"),
        (b"PUB a 9\r\n", b"-ERR 'Maximum Payload Violation'\r\n"),
        (b"PUB " + b"a" * 5000, b"-ERR 'maximum control line exceeded'\r\n"),
        (b"PUB a -1\r\n", b""),
        (b"PUB a\r\n", b""),
        (b"SUB a\r\n", b""),
        (b"UNSUB 1 2 3\r\n", b""),
        (b"HPUB a 3 2\r\n", b""),
        (b"-ERR 'what'\r\n", b""),
    ],
)
def test_protocol_violation_closes_after_earlier_commands(bad: bytes, reply: bytes) -> None:
    harness = BrokerHarness(max_payload=8)
    harness.connect(1)
    assert harness.send_raw(1, b"PING\r\n" + bad + b"PING\r\n") == b"PONG\r\n" + reply
    assert harness.closed == [1]
    assert harness.send_raw(1, b"PING\r\n") == b""


def test_protocol_violation_affects_only_offending_client() -> None:
    harness = BrokerHarness()
    harness.connect(1, QUIET + b"SUB a 1\r\n")
    harness.connect(2)
    harness.send_raw(1, b"FOO\r\n")
    assert harness.send_raw(2, b"PUB a 0\r\n\r\nPING\r\n") == b"PONG\r\n"
    assert harness.broker.stats.subscriptions == 0


# Internal subscriptions.


def test_handler_replies_in_same_iteration() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL)
    got: list[Publication] = []

    def reply(message: Publication) -> None:
        got.append(message)
        assert harness.broker.publish(message.reply, "", None, b"yes") == 1

    harness.broker.subscribe("svc.>", reply)
    commands = b"SUB i.* 1\r\nHPUB svc.x i.1 18 20\r\n" + BLOCK + b"hi\r\n"
    assert harness.send_raw(1, commands) == b"MSG i.1 1 3\r\nyes\r\n"
    assert [(m.subject, m.reply, m.header, m.payload) for m in got] == [
        ("svc.x", "i.1", BLOCK, b"hi")
    ]


def test_handler_counts_as_responder_until_it_is_unsubscribed() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL + b"SUB i.* 1\r\n")
    sub = harness.broker.subscribe("svc", lambda message: None)
    assert harness.send_raw(1, b"PUB svc i.1 0\r\n\r\n") == b""
    harness.broker.unsubscribe(sub)
    assert b"503" in harness.send_raw(1, b"PUB svc i.1 0\r\n\r\n")


def test_handler_does_not_receive_consumer_deliveries() -> None:
    harness = BrokerHarness()
    got: list[str] = []
    harness.broker.subscribe("a", lambda message: got.append(message.subject))
    assert not harness.broker.has_client("a")
    harness.connect(1, FULL + b"SUB a 1\r\n")
    assert harness.broker.has_client("a")
    harness.broker.deliver([("a", "seen", "", None, b"")])
    assert harness.take_output(1) == b"MSG seen 1 0\r\n\r\n"
    assert got == []


def test_handler_unsubscribed_during_routing_is_not_called() -> None:
    harness = BrokerHarness()
    got: list[str] = []
    first = harness.broker.subscribe("a", lambda message: harness.broker.unsubscribe(second))
    second = harness.broker.subscribe("a", lambda message: got.append(message.subject))
    assert harness.broker.publish("a", "", None, b"") == 1
    assert got == []
    harness.broker.unsubscribe(first)


def test_delivery_to_inbox_keeps_original_subject() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL + b"SUB inbox.1 7\r\n")
    header = b"NATS/1.0\r\nA: b\r\n\r\n"
    harness.broker.deliver(
        [
            ("inbox.1", "$KV.b.k", "ack", None, b"v"),
            ("inbox.2", "$KV.b.k", "", None, b"v"),
            ("inbox.1", "$KV.b.l", "", header, b"v"),
        ]
    )
    assert (
        harness.take_output(1)
        == b"MSG $KV.b.k 7 ack 1\r\nv\r\nHMSG $KV.b.l 7 18 19\r\n%bv\r\n" % header
    )


_BATCH = [("a", f"s{number}", f"r{number}", None, b"%d" % number) for number in range(3)]


def output_counters(harness: BrokerHarness) -> tuple[int, int, int]:
    stats = harness.broker.stats
    return stats.out_msgs, stats.out_bytes, harness.broker.clients[1].session.pending_bytes


@pytest.mark.parametrize("subs", [b"SUB a 1\r\n", b"SUB * 1\r\n", b"SUB a q 1\r\n"])
def test_batch_delivery_matches_individual_publishes(subs: bytes) -> None:
    together, apart = BrokerHarness(), BrokerHarness()
    for harness in (together, apart):
        harness.connect(1, FULL + subs)
    together.broker.deliver(_BATCH)
    for each in _BATCH:
        apart.broker.publish("a", "r", None, each[4])
    assert output_counters(together)[:2] == output_counters(apart)[:2] == (3, 3)
    output = together.take_output(1)
    assert output == b"".join(b"MSG s%d 1 r%d 1\r\n%d\r\n" % (n, n, n) for n in range(3))


def test_batch_reaches_every_subscriber_in_order() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL + b"SUB a 1\r\n")
    harness.connect(2, FULL + b"SUB > 5\r\n")
    harness.broker.deliver(_BATCH)
    assert harness.take_output(1).split(b"\r\n")[::2] == [
        b"MSG s%d 1 r%d 1" % (n, n) for n in range(3)
    ] + [b""]
    assert harness.take_output(2).count(b" 5 r") == 3


def test_batch_honors_unsub_max() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL + b"SUB a 1\r\nUNSUB 1 2\r\n")
    harness.broker.deliver(_BATCH)
    assert harness.take_output(1).count(b"MSG ") == 2
    assert not harness.broker.has_client("a")


def test_batch_counts_toward_later_unsub_max() -> None:
    harness = BrokerHarness()
    harness.connect(1, FULL + b"SUB a 1\r\n")
    harness.broker.deliver(_BATCH)
    assert harness.send_raw(1, b"UNSUB 1 4\r\n").count(b"MSG ") == 3
    harness.broker.deliver(_BATCH)
    assert harness.take_output(1).count(b"MSG ") == 1


def test_batch_over_pending_limit_closes_slow_consumer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_PENDING_OUTPUT_BYTES", 30)
    harness = BrokerHarness()
    harness.connect(1, FULL + b"SUB a 1\r\n")
    harness.broker.deliver(_BATCH)
    assert harness.take_output(1) == b"-ERR 'Slow Consumer'\r\n"
    harness.broker.deliver(_BATCH)
    assert harness.broker.stats.slow_consumers == 1


def test_batch_strips_headers_for_client_without_header_support() -> None:
    harness = BrokerHarness()
    harness.connect(1, b'CONNECT {"verbose":false,"headers":false}\r\nSUB a 1\r\n')
    harness.broker.deliver([("a", "s", "", b"NATS/1.0\r\n\r\n", b"v")])
    assert harness.take_output(1) == b"MSG s 1 1\r\nv\r\n"


def test_interest_callback_runs_after_change() -> None:
    changes: list[tuple[str, bool]] = []

    def record(subject: str, *, is_added: bool) -> None:
        assert harness.broker.has_client(subject) == is_added
        changes.append((subject, is_added))

    harness = BrokerHarness(on_interest=record)
    harness.connect(1)
    harness.send_raw(1, b"SUB a 1\r\nSUB a 1\r\nSUB b.> 2\r\nSUB c..d 9\r\nUNSUB 1\r\nUNSUB 1\r\n")
    harness.send_raw(1, b"SUB c 3\r\nUNSUB 3 1\r\nPUB c 0\r\n\r\n")
    harness.broker.on_client_closed(1, "gone", 0)
    first, later = [("a", True), ("b.>", True), ("a", False)], [("c", True), ("c", False)]
    assert changes == [*first, *later, ("b.>", False)]


def test_interest_callback_may_deliver_immediately() -> None:
    harness = BrokerHarness(
        on_interest=lambda s, **_: harness.broker.deliver([(s, "x", "", None, b"1")])
    )
    harness.connect(1, b'CONNECT {"pedantic":false}\r\n')
    assert harness.send_raw(1, b"SUB a 1\r\n") == b"+OK\r\nMSG x 1 1\r\n1\r\n"
