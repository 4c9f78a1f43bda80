"""A bug in a read-only handler fails one request. Any other exception stops the server."""

import json

import pytest

from kvcore.custom_code import CustomCodeError
from kvcore.jetstream.api.error_boundary import FAIL_FAST, ErrorBoundary
from kvcore.jetstream.stream.messages import Messages
from kvcore.jetstream.stream.stream import Stream
from kvcore.storage.base import StorageError
from tests.support.cluster_harness import ClusterHarness
from tests.support.node_harness import NodeHarness, bucket_config

API_ERROR, STATUS = b'"code":500,"err_code":10051', b"NATS/1.0 500"
READS = [
    ("$SYS.REQ.SERVER.PING.JSZ", {"streams": True}, b'"error":{"code":500'),
    ("$JS.API.STREAM.INFO.KV_b", {}, API_ERROR),
    ("$JS.API.STREAM.INFO.KV_b", {"subjects_filter": ">"}, API_ERROR),
    ("$JS.API.STREAM.MSG.GET.KV_b", {"seq": 1}, API_ERROR),
    ("$JS.API.DIRECT.GET.KV_b", {"seq": 1}, STATUS),
    ("$JS.API.DIRECT.GET.KV_b", {"seq": 1, "batch": 5}, STATUS),
]


def start(boundary):
    server = NodeHarness(boundary=boundary)
    server.sync()
    server.client()
    server.request("$JS.API.STREAM.CREATE.KV_b", bucket_config())
    server.request("$KV.b.k")
    return server


def break_reads(monkeypatch, error):
    def fail(*_):
        raise error

    monkeypatch.setattr("kvcore.jetstream.api.streams.needs_chunking", lambda *_: True)
    for owner, name in ((Messages, "get"), (Stream, "state")):
        monkeypatch.setattr(owner, name, fail)


def read(server, subject, body):
    server.publish(subject, json.dumps(body).encode())
    server.wait(0.1)
    return server.take_output()


@pytest.mark.parametrize(("subject", "body", "reply"), READS)
def test_bug_in_a_read_is_reported_and_answered(monkeypatch, subject, body, reply):
    reported, bug = [], KeyError("secret")
    server = start(ErrorBoundary(reported.append))
    break_reads(monkeypatch, bug)
    output = read(server, subject, body)
    assert reply in output
    assert b"secret" not in output
    assert reported == [bug]
    assert server.request("$KV.b.k")["seq"] == 2


@pytest.mark.parametrize(("subject", "body", "_reply"), READS)
@pytest.mark.parametrize("kind", [StorageError, OSError, CustomCodeError, KeyError])
def test_storage_errors_and_unreported_bugs_are_fatal(monkeypatch, kind, subject, body, _reply):
    server = start(FAIL_FAST if kind is KeyError else ErrorBoundary(lambda _error: None))
    break_reads(monkeypatch, kind())
    with pytest.raises(kind):
        read(server, subject, body)


def test_bug_in_the_state_machine_is_fatal(monkeypatch):
    server = start(ErrorBoundary(lambda _error: None))
    monkeypatch.setattr(Messages, "clear", None)
    with pytest.raises(TypeError):
        server.request("$JS.API.STREAM.PURGE.KV_b")


def test_watch_does_not_continue_after_its_search_failed_in_a_read(monkeypatch):
    def walk(self, *_):
        for _ in range(3):
            self.scanned_count += 10**6
            yield ()
        raise KeyError

    reported = []
    server = start(ErrorBoundary(reported.append))
    monkeypatch.setattr(Messages, "walk", walk)
    body = {"stream_name": "KV_b", "config": {"deliver_subject": "d", "idle_heartbeat": 10**9}}
    server.publish("$JS.API.CONSUMER.CREATE.KV_b.c", json.dumps(body).encode())
    server.sync()
    with pytest.raises(AssertionError, match="search"):
        read(server, "$JS.API.CONSUMER.INFO.KV_b.c", {})
    assert len(reported) == 1


def test_cluster_survives_bugs_in_follower_reads_and_stream_lists(monkeypatch):
    reported = []
    servers = ClusterHarness(3, boundary=ErrorBoundary(reported.append))
    servers.create("b", metadata={"kvcore.reads": "any"})
    conn = servers.client(servers.follower("b"))
    servers.put(conn, "b", "k", b"v")
    servers.wait(0.1)
    break_reads(monkeypatch, KeyError())
    assert servers.get(conn, "b", "k").startswith(STATUS)
    assert servers.call_api("a", "STREAM.LIST")["missing"] == ["KV_b"]
    assert len(reported) == 2
