"""JetStream advisories and API audit events."""

import json

from kvcore import limits
from kvcore.jetstream import advisories
from tests.support.node_harness import bucket_config


def listen(server, conn=2, pattern="$JS.EVENT.>"):
    server.client(conn)
    server.send_raw(f"SUB {pattern} 9\r\n".encode(), conn)


def received_events(server, conn=2) -> list[dict]:
    """Return the events sent to the connection since the last call."""
    out, events = server.take_output(conn), []
    while out:
        line, _, out = out.partition(b"\r\n")
        size = int(line.split()[-1])
        if line.startswith(b"MSG $JS.EVENT."):
            events.append({"on": line.split()[1].decode(), **json.loads(out[:size])})
        out = out[size + 2 :]
    return events


def test_no_advisory_is_encoded_without_subscribers(server, monkeypatch):
    def refuse(*_):
        raise AssertionError("an advisory was encoded without subscribers")

    monkeypatch.setattr(advisories, "encode", refuse)
    server.request("$JS.API.STREAM.CREATE.KV_b", bucket_config())
    server.request("$JS.API.STREAM.DELETE.KV_b")


def test_advisory_has_unique_id_and_timestamp(server):
    listen(server)
    server.request("$JS.API.STREAM.CREATE.KV_b", bucket_config())
    events = received_events(server)
    assert [event["type"] for event in events] == [
        "io.nats.jetstream.advisory.v1.stream_action",
        "io.nats.jetstream.advisory.v1.api_audit",
    ]
    assert len({event["id"] for event in events}) == 2
    assert all(event["timestamp"].startswith("2026-01-01T") for event in events)


def test_audit_includes_response_after_fsync(server):
    listen(server)
    server.publish("$JS.API.STREAM.CREATE.KV_b", json.dumps(bucket_config()).encode(), "_I.a")
    assert received_events(server) == []
    server.sync()
    (audit,) = [event for event in received_events(server) if event["on"] == advisories.AUDIT]
    assert json.loads(audit["response"])["did_create"]
    assert audit["client"]["id"] == 1


def test_request_without_reply_is_audited_with_empty_response(server):
    listen(server)
    server.publish("$JS.API.STREAM.DELETE.KV_b", b"", reply="")
    (audit,) = received_events(server)
    assert (audit["subject"], audit["response"]) == ("$JS.API.STREAM.DELETE.KV_b", "")


def test_audit_truncates_long_request(server):
    listen(server)
    body = b'{"name":"' + b"x" * 200_000 + b'"}'
    server.publish("$JS.API.STREAM.CREATE.KV_b", body, "_I.a")
    (audit,) = received_events(server)
    assert audit["request"].endswith(f"… {len(body) - limits.MAX_AUDIT_TEXT_BYTES} bytes more")
    assert len(audit["request"]) < limits.MAX_AUDIT_TEXT_BYTES + 50


def test_pending_audits_are_bounded(server, monkeypatch):
    monkeypatch.setattr("kvcore.node.advisories.MAX_WAITING_AUDITS", 3)
    listen(server)
    for at in range(5):
        body = json.dumps(bucket_config(str(at))).encode()
        server.publish(f"$JS.API.STREAM.CREATE.KV_{at}", body, f"_I.{at}")
    early = received_events(server)
    assert [event["subject"][-4:] for event in early] == ["KV_0", "KV_1"]
    assert all(event["response"] == "" for event in early)
    server.sync()
    audits = [event for event in received_events(server) if event["on"] == advisories.AUDIT]
    assert [bool(event["response"]) for event in audits] == [True] * 3


def test_two_requests_with_one_reply_subject_are_both_audited(server):
    listen(server)
    for name in "ab":
        body = json.dumps(bucket_config(name)).encode()
        server.publish(f"$JS.API.STREAM.CREATE.KV_{name}", body, "_I.same")
    server.sync()
    audits = [event for event in received_events(server) if event["on"] == advisories.AUDIT]
    answers = [json.loads(event["response"])["config"]["name"] for event in audits]
    assert [event["subject"][-4:] for event in audits] == answers == ["KV_a", "KV_b"]


def test_ack_metrics_follow_sample_frequency(server):
    listen(server, pattern="$JS.EVENT.METRIC.>")
    server.request("$JS.API.STREAM.CREATE.KV_b", bucket_config())
    config = {"durable_name": "d", "ack_policy": "explicit", "sample_freq": "25%"}
    server.request("$JS.API.CONSUMER.CREATE.KV_b.d", {"stream_name": "KV_b", "config": config})
    for at in range(200):
        server.publish(f"$KV.b.{at}", b"v")
    server.sync()
    server.publish("$JS.API.CONSUMER.MSG.NEXT.KV_b.d", b'{"batch":200}', reply="_I.pull")
    acks = [word for word in server.take_output().decode().split() if word.startswith("$JS.ACK.")]
    for subject in acks:
        server.publish(subject, b"+ACK", reply="")
    assert len(acks) == 200
    assert 25 < len(received_events(server)) < 75


def test_queue_group_receives_each_advisory_once(server):
    for conn in (2, 3):
        server.client(conn)
        server.send_raw(b"SUB $JS.EVENT.ADVISORY.STREAM.> auditors 9\r\n", conn)
    server.request("$JS.API.STREAM.CREATE.KV_b", bucket_config())
    assert len(received_events(server, 2)) + len(received_events(server, 3)) == 1
