"""Consumers on a single server: fsync ordering, crash recovery and the default limit."""

import json

import pytest

from kvcore import limits
from tests.support.node_harness import NodeHarness, bucket_config


@pytest.fixture
def server():
    driver = NodeHarness()
    driver.sync()
    driver.client()
    driver.request("$JS.API.STREAM.CREATE.KV_b", bucket_config())
    return driver


def durable(server, **config):
    given = {"durable_name": "d", "ack_policy": "explicit", **config}
    body = {"stream_name": "KV_b", "config": given}
    return server.request("$JS.API.CONSUMER.DURABLE.CREATE.KV_b.d", body)


def encode_pub(subject, payload=b"", reply="") -> bytes:
    """Encode a PUB command, so that several can be sent in one iteration."""
    return f"PUB {subject} {reply} {len(payload)}\r\n".encode() + payload + b"\r\n"


def pull_one(server) -> str:
    """Pull one message and return its ack subject."""
    server.publish("$JS.API.CONSUMER.MSG.NEXT.KV_b.d", b"", reply="_I.pull")
    output = server.take_output().decode()
    return next(word for word in output.split() if word.startswith("$JS.ACK."))


def test_ack_is_confirmed_only_after_fsync(server):
    server.publish("$KV.b.k", b"v")
    server.sync()
    durable(server)
    subject = pull_one(server)
    server.sync()
    server.take_output()
    effects = server.publish(subject, b"+ACK", reply="_I.safe")
    assert effects.sync is not None
    assert server.take_output() == b""
    server.sync()
    assert b"MSG _I.safe 1 0\r\n" in server.take_output()


def test_delivery_does_not_wait_for_fsync(server):
    server.publish("$KV.b.k", b"v")
    server.sync()
    durable(server)
    assert pull_one(server)


def test_acked_message_is_not_redelivered_after_crash(server):
    for key in ("a", "b"):
        server.publish(f"$KV.b.{key}", b"v")
    server.sync()
    durable(server)
    server.publish(pull_one(server), b"+ACK", reply="_I.safe")
    server.sync()
    assert b"_I.safe" in server.take_output()
    again = NodeHarness(server.stores)
    again.sync()
    again.client()
    assert pull_one(again).split(".")[5] == "2"


def test_recreated_consumer_ignores_progress_of_its_predecessor(server):
    for key in ("a", "b"):
        server.publish(f"$KV.b.{key}", b"v")
    server.sync()
    durable(server)
    subject = pull_one(server)
    server.sync()
    config = {"durable_name": "d", "ack_policy": "explicit"}
    body = json.dumps({"stream_name": "KV_b", "config": config}).encode()
    server.send_raw(
        encode_pub("$JS.API.CONSUMER.DELETE.KV_b.d", reply="_I.1")
        + encode_pub("$JS.API.CONSUMER.DURABLE.CREATE.KV_b.d", body, reply="_I.2")
        + encode_pub("$JS.API.CONSUMER.MSG.NEXT.KV_b.d", reply="_I.pull")
        + encode_pub(subject, reply="_I.safe")
    )
    assert b"$KV.b.b" in server.take_output(), "the old consumer still delivers"
    server.sync()
    assert b"MSG _I.safe 1 0\r\n" in server.take_output()
    again = NodeHarness(server.stores)
    again.sync()
    again.client()
    assert [pull_one(again).split(".")[5] for _ in "ab"] == ["1", "2"]


def test_memory_stream_confirms_ack_in_same_iteration():
    server = NodeHarness()
    server.sync()
    server.client()
    server.request("$JS.API.STREAM.CREATE.KV_b", bucket_config(storage="memory"))
    server.publish("$KV.b.k", b"v")
    durable(server)
    subject = pull_one(server)
    server.publish(subject, b"+ACK", reply="_I.safe")
    assert b"_I.safe" in server.take_output()


def test_pull_from_deleted_consumer_has_no_responders(server):
    durable(server)
    server.request("$JS.API.CONSUMER.DELETE.KV_b.d")
    server.take_output()
    server.publish("$JS.API.CONSUMER.MSG.NEXT.KV_b.d", b"", reply="_I.pull")
    assert b"NATS/1.0 503" in server.take_output()


def test_stream_delete_notifies_waiting_pulls(server):
    durable(server)
    server.publish("$JS.API.CONSUMER.MSG.NEXT.KV_b.d", b'{"batch":1}', reply="_I.pull")
    server.publish("$JS.API.STREAM.DELETE.KV_b", b"", reply="_I.gone")
    server.sync()
    assert b"409 Consumer Deleted" in server.take_output()


def test_waiting_pull_does_not_busy_loop(server):
    durable(server)
    server.publish("$JS.API.CONSUMER.MSG.NEXT.KV_b.d", b'{"batch":1}', reply="_I.pull")
    server.sync()
    server.take_output()
    iterations_before = len(server.iterations)
    server.wait(1)
    assert len(server.iterations) - iterations_before <= 2


def request_consumers(server, count):
    """Request consumers in one iteration, so that none is applied before the last request."""
    body = json.dumps({"stream_name": "KV_b", "config": {"ack_policy": "explicit"}}).encode()
    server.send_raw(encode_pub("$JS.API.CONSUMER.CREATE.KV_b", body, "_I.new") * count)


@pytest.mark.slow
@pytest.mark.parametrize(("max_consumers", "expected"), [(-1, 1000), (1005, 1005)])
def test_stream_has_1000_consumers_unless_configured(server, max_consumers, expected):
    server.request("$JS.API.STREAM.UPDATE.KV_b", bucket_config(max_consumers=max_consumers))
    durable(server)
    request_consumers(server, 1009)
    server.sync()
    server.wait(0.1)
    assert len(server.node.streams["KV_b"].consumers) == expected
    assert server.take_output().count(b'"err_code":10026') == 1010 - expected
    assert "error" not in durable(server, description="an update needs no new consumer")


def test_log_from_before_the_default_limit_keeps_its_consumers(server, monkeypatch):
    request_consumers(server, 5)
    assert not server.node.streams["KV_b"].consumers, "they exist only in the log"
    monkeypatch.setattr(limits, "DEFAULT_MAX_CONSUMERS", 3)
    restarted = NodeHarness(server.stores)
    restarted.sync()
    restarted.client()
    assert len(restarted.node.streams["KV_b"].consumers) == 5
    assert durable(restarted)["error"]["err_code"] == 10026
