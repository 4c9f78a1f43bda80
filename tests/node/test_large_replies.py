"""Backpressure for small requests that are slow or have large replies, such as many large gets."""

import json

import pytest

from kvcore import limits
from kvcore.node.io import PeerBehind
from tests.support.cluster_harness import ClusterHarness

DIRECT = ("$JS.API.DIRECT.GET.KV_b.$KV.b.k", b"")
AS_JSON = ("$JS.API.STREAM.MSG.GET.KV_b", b'{"last_by_subj":"$KV.b.k"}')
INFO = ("$JS.API.STREAM.INFO.KV_b", b"")
NAMES = ("$JS.API.STREAM.NAMES", b"")


@pytest.fixture
def servers(monkeypatch):
    monkeypatch.setattr(limits, "MAX_PEER_PENDING_BYTES", limits.MIB)
    monkeypatch.setattr(limits, "MAX_DELIVERIES_PER_ITERATION_BYTES", 64 * limits.KIB)
    cluster = ClusterHarness(3)
    cluster.create("b")
    conn = cluster.client(cluster.leader("b"))
    assert cluster.put(conn, "b", "k", b"x" * 20_000)
    return cluster


def flood(servers, server, request, count, *, after=b"", settle=True):
    """Connect a client and send `count` requests in one write."""
    subject, body = request
    conn = servers.client(server)
    line = f"PUB {subject} _I.flood {len(body)}\r\n".encode() + body + b"\r\n"
    servers.send_raw(conn, b"SUB _I.flood 5\r\n" + after + line * count, settle=settle)
    return conn


@pytest.mark.parametrize("get_request", [DIRECT, AS_JSON])
def test_many_large_gets_do_not_drop_peer_link(servers, get_request):
    leader, other = servers.leader("b"), servers.follower("b")
    conn = flood(servers, other, get_request, 100)
    output = b""
    for _ in range(100):
        servers.wait(0.01)
        assert other in servers.nodes[leader].routes.links
        output += servers.take_output(conn)
    assert output.count(b"MSG _I.flood 5 ") == 100


@pytest.mark.parametrize("api_request", [DIRECT, INFO])
def test_queued_requests_are_bounded(servers, monkeypatch, api_request):
    monkeypatch.setattr(limits, "MAX_WAITING_READS_BYTES", 20 * limits.READ_OVERHEAD_BYTES)
    leader = servers.leader("b")
    conn = flood(servers, leader, api_request, 40)
    servers.wait(1)
    assert 20 <= servers.take_output(conn).count(b"MSG _I.flood 5 ") < 40
    assert json.loads(servers.ask(conn, "$JS.API.STREAM.INFO.KV_b"))["state"]["messages"] == 1


@pytest.mark.parametrize(
    ("limit", "value", "counts"),
    [("MAX_REQUESTS_PER_ITERATION", 2, [2, 2, 1]), ("MAX_REPLIES_PER_ITERATION_BYTES", 1, [1] * 5)],
)
def test_iteration_executes_limited_requests(servers, monkeypatch, limit, value, counts):
    monkeypatch.setattr(limits, limit, value)
    leader = servers.leader("b")
    conn = flood(servers, leader, INFO, 5, settle=False)
    for count in counts:
        assert servers.take_output(conn).count(b"MSG _I.flood 5 ") == count
        servers.iterate(leader)
    assert servers.nodes[leader].deadline() > servers.now


@pytest.mark.parametrize(
    ("api_request", "change"),
    [
        (INFO, "STREAM.LEADER.STEPDOWN.KV_b"),
        (INFO, "STREAM.DELETE.KV_b"),
        (NAMES, "META.LEADER.STEPDOWN"),
    ],
)
def test_each_queued_request_gets_one_reply_after_change(servers, monkeypatch, api_request, change):
    monkeypatch.setattr(limits, "MAX_REQUESTS_PER_ITERATION", 1)
    leader = servers.leader("b") if api_request is INFO else servers.meta_leader()
    conn = flood(servers, leader, api_request, 50, after=f"PUB $JS.API.{change} 0\r\n\r\n".encode())
    servers.wait(2)
    output = servers.take_output(conn)
    assert output.count(b"MSG _I.flood 5 ") == 50
    assert (b"stream not found" if "DELETE" in change else b"temporarily unavailable") in output


def test_requests_queued_during_creation_are_not_rejected(servers, monkeypatch):
    monkeypatch.setattr(limits, "MAX_REQUESTS_PER_ITERATION", 1)
    create = b"PUB $JS.API.STREAM.CREATE.S 29\r\n" + b'{"name":"S","num_replicas":3}\r\n'
    conn = flood(servers, servers.meta_leader(), ("$JS.API.STREAM.INFO.S", b""), 50, after=create)
    servers.wait(2)
    output = servers.take_output(conn)
    assert "error" not in servers.call_api("a", "STREAM.INFO.S")
    assert output.count(b"MSG _I.flood 5 ") == 50
    assert b"temporarily unavailable" not in output


@pytest.mark.parametrize("end", ["it catches up", "its link is lost"])
def test_gets_wait_for_slow_peer(servers, end):
    leader, other = servers.leader("b"), servers.follower("b")
    servers.iterate(leader, PeerBehind(other, is_behind=True))
    conn = flood(servers, other, DIRECT, 3)
    servers.wait(0.2)
    assert b"MSG _I.flood" not in servers.take_output(conn)
    assert b"Nats-Sequence: 1" in servers.get(servers.client(leader), "b", "k")
    if end == "it catches up":
        servers.iterate(leader, PeerBehind(other, is_behind=False))
        servers.wait(0.2)
        assert servers.take_output(conn).count(b"MSG _I.flood 5 ") == 3
    else:
        servers.unlink(leader, other)
        servers.link(leader, other)
        servers.wait(1)
        assert b"Nats-Sequence: 1" in servers.get(conn, "b", "k")


def test_watch_waits_for_slow_peer(servers):
    leader, other = servers.leader("b"), servers.follower("b")
    far, near = servers.client(other), servers.client(leader)
    for conn, inbox in ((far, "_I.far"), (near, "_I.near")):
        servers.send_raw(conn, f"SUB {inbox} 5\r\n".encode())
        config = {"deliver_subject": inbox, "ack_policy": "none"}
        body = {"stream_name": "KV_b", "config": config}
        assert "error" not in json.loads(
            servers.ask(conn, "$JS.API.CONSUMER.CREATE.KV_b", json.dumps(body).encode())
        )
        servers.take_output(conn)
    servers.iterate(leader, PeerBehind(other, is_behind=True))
    servers.send_raw(near, b"PUB $KV.b.new 1\r\n1\r\n")
    servers.wait(0.5)
    assert b"MSG $KV.b.new 5 " not in servers.take_output(far)
    assert b"MSG $KV.b.new 5 " in servers.take_output(near)
    servers.iterate(leader, PeerBehind(other, is_behind=False))
    servers.wait(0.1)
    assert b"MSG $KV.b.new 5 " in servers.take_output(far)


def test_pull_waits_for_slow_peer(servers):
    leader, other = servers.leader("b"), servers.follower("b")
    far, near = servers.client(other), servers.client(leader)
    config = {"durable_name": "d", "ack_policy": "explicit"}
    body = json.dumps({"stream_name": "KV_b", "config": config}).encode()
    assert b"error" not in servers.ask(near, "$JS.API.CONSUMER.DURABLE.CREATE.KV_b.d", body)
    servers.iterate(leader, PeerBehind(other, is_behind=True))
    for conn, inbox in ((far, "_I.far"), (near, "_I.near")):
        servers.send_raw(conn, f"SUB {inbox} 5\r\n".encode())
        servers.wait(0.1)
        servers.send(conn, "$JS.API.CONSUMER.MSG.NEXT.KV_b.d", b"1", inbox)
        servers.wait(0.1)
    servers.send_raw(near, b"PUB $KV.b.new 1\r\n1\r\n")
    servers.wait(0.5)
    assert b"MSG $KV.b.k 5 " in servers.take_output(near)
    assert b"MSG" not in servers.take_output(far)
    servers.iterate(leader, PeerBehind(other, is_behind=False))
    servers.wait(0.1)
    assert b"MSG $KV.b.new 5 " in servers.take_output(far)
