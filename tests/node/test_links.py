"""Peer links: HELLO exchange and frame delivery under arbitrary fragmentation."""

import pytest
from msgspec.structs import replace

from kvcore import limits
from kvcore.jetstream.stream.records import StoredMessage
from kvcore.jetstream.stream.sources import OriginBatch
from kvcore.node.io import PeerConnected
from kvcore.node.routing.protocol import CopyReply, GroupMessage, LeaveRequest, StreamsQuery
from kvcore.raft.entry import CodecError
from kvcore.trace import ALWAYS_LOGGED_KINDS
from tests.support.node_harness import NodeHarness
from tests.support.route_harness import RouteHarness


def test_linked_servers_exchange_hello():
    servers = RouteHarness("b", "a", "c")
    assert servers.nodes["c"].routes.names == ("a", "b")
    hello = servers.nodes["c"].routes.hello("b")
    assert hello.name == "b"
    assert hello.urls == ("127.0.0.1:4222",)
    assert hello.size == 3
    assert hello.is_fresh


def test_standalone_server_rejects_peers():
    with pytest.raises(AssertionError, match="standalone"):
        NodeHarness().iterate(PeerConnected("n2"))


def test_disconnect_removes_peer_and_notifies_node():
    servers = RouteHarness("a", "b")
    gone, peers = [], servers.nodes["a"].routes
    servers.nodes["a"].on_peer_gone = gone.append
    servers.unlink("a", "b")
    assert (gone, peers.names, peers.hello("b")) == (["b"], (), None)
    peers.send_raft("b", 7, b"lost")
    peers.send("b", LeaveRequest(7))
    assert peers.drain() == ({}, ())


def test_changed_hello_is_announced():
    servers = RouteHarness("a", "b")
    announced, peers = [], servers.nodes["a"].routes
    servers.nodes["a"].on_hello = lambda peer: announced.append(peers.hello(peer).founders)
    other = servers.nodes["b"].routes
    other.announce(replace(other.me, is_fresh=False, founders=("a", "b")))
    servers.iterate("b")
    servers.settle()
    assert announced == [("a", "b")]
    assert not peers.hello("b").is_fresh


@pytest.mark.parametrize("seed", range(5))
def test_fragmented_frames_arrive_in_order(seed):
    servers = RouteHarness("a", "b", seed=seed)
    received = []
    servers.nodes["b"].on_frame = lambda *args: received.append(args)
    routes = servers.nodes["a"].routes

    def copies(number):
        found = tuple(StoredMessage(seq, "s", None, b"\n" * seq, seq) for seq in range(1, number))
        return CopyReply(number, 1, OriginBatch("life", 0, number, number, 0, found))

    for number in range(20):
        routes.send_raft("b", 2**63 + number, bytes([number]) * (number * 1000))
        routes.send("b", copies(number))
    servers.iterate("a")
    servers.settle()
    expected = []
    for number in range(20):
        message = GroupMessage(2**63 + number, bytes([number]) * (number * 1000))
        expected += [("a", message), ("a", copies(number))]
    assert received == expected


def test_oversized_frame_is_dropped_without_closing_link(monkeypatch):
    monkeypatch.setattr(limits, "MAX_PEER_FRAME_BYTES", 1000)
    servers = RouteHarness("a", "b")
    received, peers = [], servers.nodes["a"].routes
    servers.nodes["b"].on_frame = lambda *args: received.append(args)
    peers.send_raft("b", 1, bytes(1000))
    peers.send("b", StreamsQuery(1, ("x" * 1000,)))
    peers.send_raft("b", 1, bytes(900))
    servers.iterate("a")
    servers.settle()
    assert received == [("a", GroupMessage(1, bytes(900)))]
    servers.now += limits.OVERSIZE_WARNING_INTERVAL_NS
    servers.send_raw(subscriber := servers.client("b"), b"SUB large 1\r\n")
    servers.publish(servers.client("a"), "large", bytes(1000))
    assert (servers.take_output(subscriber), servers.unlinked) == (b"", [])
    kinds = [record.kind for record in servers.records if record.kind in ALWAYS_LOGGED_KINDS]
    assert kinds == ["peer-oversize"] * 2  # one per interval


def test_undecodable_raft_message_closes_link():
    def refuse(_peer, _frame):
        raise CodecError("no message")

    servers = RouteHarness("a", "b")
    servers.nodes["b"].on_frame = refuse
    servers.nodes["a"].routes.send_raft("b", 1, b"?")
    servers.iterate("a")
    servers.settle()
    assert servers.unlinked == [("b", "a")]
    assert servers.nodes["b"].routes.names == servers.nodes["a"].routes.names == ()


@pytest.mark.parametrize("seed", range(5))
def test_message_reaches_the_subscribers_of_all_servers_once(seed):
    servers = RouteHarness("a", "b", "c", seed=seed)
    one, two, three = (servers.client(name) for name in "abc")
    servers.send_raw(one, b"SUB x.* 1\r\n")
    servers.send_raw(two, b"SUB x.* 2\r\nSUB x.y 3\r\nSUB > 4\r\n")
    servers.send_raw(three, b"SUB y 5\r\n")
    servers.publish(three, "x.y", b"hi", "r")
    assert servers.take_output(one) == b"MSG x.y 1 r 2\r\nhi\r\n"
    lines = servers.take_output(two).split(b"\r\nhi\r\n")
    assert sorted(lines) == [b"", b"MSG x.y 2 r 2", b"MSG x.y 3 r 2", b"MSG x.y 4 r 2"]
    assert servers.take_output(three) == b""


def test_subscriptions_are_capped_by_peer_interest_limit(monkeypatch):
    monkeypatch.setattr(limits, "MAX_PEER_INTEREST", 100)
    monkeypatch.setattr(limits, "RESERVED_INTEREST_COUNT", 50)
    servers = RouteHarness("a", "b")
    greedy, other = servers.client("a"), servers.client("b")
    servers.send_raw(greedy, b"".join(b"SUB x.%d %d\r\n" % (each, each) for each in range(200)))
    assert b"-ERR 'maximum subscriptions exceeded'" in servers.take_output(greedy)
    assert servers.nodes["b"].routes.names == ("a",)
    servers.send_raw(greedy, b"UNSUB 7\r\nSUB late 900\r\n")
    servers.send_raw(other, b"PUB late 2\r\nhi\r\n")
    assert b"MSG late 900 2\r\nhi" in servers.take_output(greedy)
