"""No client can crash a server or block its event loop."""

import json

import pytest

from kvcore import limits
from kvcore.node.io import ClientData
from tests.support.node_harness import NodeHarness


def create_stream(server, name, **config):
    response = server.request(
        f"$JS.API.STREAM.CREATE.{name}", {"name": name, "subjects": [f"{name}.>"], **config}
    )
    return response.get("error", {}).get("description")


def watch(server, name, deliver, **config):
    wanted = {"deliver_subject": deliver, "ack_policy": "none", **config}
    body = {"stream_name": name, "config": wanted}
    return server.request(f"$JS.API.CONSUMER.CREATE.{name}", body)


@pytest.mark.parametrize("storage", ["memory", "file"])
def test_consumer_does_not_deliver_into_a_stream(server, storage):
    create_stream(server, "A", storage=storage)
    create_stream(server, "B", storage=storage)
    watch(server, "A", "B.from", idle_heartbeat=10**9)
    watch(server, "B", "A.from", idle_heartbeat=10**9)
    server.iterate(ClientData(1, b"SUB A.from 7\r\nSUB B.from 8\r\n"))
    server.publish("A.x")
    server.publish("B.x")
    server.wait(3)
    assert [server.node.streams[name].messages.count_by_subject() for name in "AB"] == [
        {"A.x": 1},
        {"B.x": 1},
    ]
    output = server.take_output()
    assert b"MSG A.x 8 " in output
    assert b"MSG B.x 7 " in output


def test_stream_capturing_its_deliver_subject_does_not_loop(server):
    create_stream(server, "A", storage="memory")
    watch(server, "A", "out.x")
    server.iterate(ClientData(1, b"SUB out.x 7\r\n"))
    update = {"name": "A", "subjects": ["A.>", "out.>"], "storage": "memory"}
    assert "error" not in server.request("$JS.API.STREAM.UPDATE.A", update)
    server.publish("A.x")
    server.iterate()
    assert b"MSG A.x 7 " in server.take_output()
    assert len(server.node.streams["A"].messages) == 1


@pytest.mark.slow
def test_republish_cycle_terminates(server):
    create_stream(server, "A", storage="memory", republish={"src": "A.>", "dest": "B.>"})
    create_stream(server, "B", storage="memory", republish={"src": "B.>", "dest": "A.>"})
    server.publish("A.x")
    assert server.node.deadline() != server.now
    assert 1 < len(server.node.streams["A"].messages) < 1000


@pytest.mark.parametrize("storage", ["memory", "file"])
@pytest.mark.parametrize(
    ("subject", "reply"),
    [
        ("A.x", "A.x"),
        ("A.x", "$JS.API.STREAM.DELETE.A"),
        ("$JS.API.INFO", "$JS.API.INFO"),
        ("$JS.API.STREAM.INFO.A", "A.info"),
        ("$SYS.REQ.SERVER.PING", "$SYS.REQ.SERVER.PING"),
        ("$JS.FC.A.c.1", "$JS.FC.A.c.1"),
    ],
)
def test_reply_to_request_subject_does_not_loop(server, storage, subject, reply):
    create_stream(server, "A", storage=storage)
    server.publish(subject, reply=reply)
    server.sync()
    server.wait(1)
    assert len(server.node.streams["A"].messages) <= 2


def test_rejects_first_seq_that_would_overflow(server):
    refused = create_stream(server, "A", first_seq=2**64 - 1)
    assert refused == "first sequence can not be larger than 9223372036854775807"
    assert create_stream(server, "A", first_seq=2**63 - 1) is None
    assert server.request("$JS.API.STREAM.PURGE.A", {"seq": 2**63 - 1})["purged"] == 0
    for _ in range(3):
        server.publish("A.x")
        server.sync()
    assert server.request("$JS.API.STREAM.PURGE.A", {})["purged"] == 3
    again = NodeHarness(server.stores)
    again.sync()
    assert again.node.streams["A"].last_seq == 2**63 + 1


def test_pause_until_far_future_is_clamped(server):
    create_stream(server, "A")
    body = {"stream_name": "A", "config": {"durable_name": "d", "ack_policy": "explicit"}}
    server.request("$JS.API.CONSUMER.DURABLE.CREATE.A.d", body)
    paused = server.request("$JS.API.CONSUMER.PAUSE.A.d", {"pause_until": "9999-12-31T00:00:00Z"})
    again = NodeHarness(server.stores)
    again.sync()
    again.client()
    for answer in (paused, again.request("$JS.API.CONSUMER.INFO.A.d")):
        assert answer["paused"]
        # The largest duration that Go clients can parse.
        assert answer["pause_remaining"] == 2**63 - 1


def test_rejects_backoff_beyond_int64(server):
    create_stream(server, "A")
    config = {"durable_name": "d", "ack_policy": "explicit", "backoff": [2**63]}
    body = {"stream_name": "A", "config": config}
    answer = server.request("$JS.API.CONSUMER.DURABLE.CREATE.A.d", body)
    assert answer["error"]["err_code"] == 10025


def test_keeps_original_subject_when_transformed_one_is_too_long(server):
    create_stream(server, "A", subject_transform={"src": "A.*", "dest": "B" + ".$1" * 70})
    long = "A." + "x" * 1000
    for subject in ("A.x", long):
        server.publish(subject)
        server.sync()
    messages = server.node.streams["A"].messages
    assert [messages.subject_of(seq) for seq in (1, 2)] == ["B" + ".x" * 70, long]


@pytest.mark.parametrize("time", ["0001-01-01T00:00:00+23:59", "9999-12-31T23:59:59-23:59"])
def test_rejects_time_outside_utc_range(server, time):
    create_stream(server, "A")
    body = watch(server, "A", "out.x", deliver_policy="by_start_time", opt_start_time=time)
    assert body["error"]["err_code"] == 10025


def test_batch_get_ends_when_stream_is_deleted(server):
    create_stream(server, "A", allow_direct=True)
    server.iterate(ClientData(1, b"".join(b"PUB A.%d 0\r\n\r\n" % n for n in range(2000))))
    server.sync()
    server.publish("$JS.API.DIRECT.GET.A", json.dumps({"seq": 1, "batch": 2000}).encode())
    server.publish("$JS.API.STREAM.DELETE.A", reply="_I.deleted")
    server.sync()
    server.wait(1)
    output = server.take_output()
    assert b'MSG _I.deleted 1 73\r\n{"type":"io.nats.jetstream.api.v1.stream_delete' in output
    assert b"NATS/1.0 204 EOB" in output.partition(b"stream_delete")[2]


def test_rejects_deep_json_with_unterminated_string(server):
    payload = b"[" * 40 + b'"' + b'\\"' * 400_000
    server.publish("$JS.API.STREAM.INFO.A", payload, "_I.answer")
    assert b"nested deeper than 32" in server.take_output()


@pytest.mark.parametrize("bound", ["MAX_QUEUED_BATCHES", "MAX_QUEUED_BATCHES_BYTES"])
def test_batch_get_queue_is_bounded(server, monkeypatch, bound):
    monkeypatch.setattr(limits, bound, 100)
    create_stream(server, "A", allow_direct=True)
    server.publish("A.x", b"v")
    server.sync()
    request = b'{"seq":1,"batch":1}'
    line = b"PUB $JS.API.DIRECT.GET.A _I.answer %d\r\n%b\r\n" % (len(request), request)
    server.iterate(ClientData(1, line * 1000))
    server.wait(1)
    output = server.take_output()
    refused = output.count(b"NATS/1.0 503")
    assert refused >= 900
    assert output.count(b"Nats-Sequence: 1\r\n") == output.count(b"204 EOB") == 1000 - refused > 0
    server.iterate(ClientData(1, line))
    server.wait(1)
    assert b"204 EOB" in server.take_output()
