"""Backpressure: publishers stall instead of overflowing the link to a slow peer."""

import pytest

from kvcore import limits
from kvcore.limits import SECOND_NS
from kvcore.node.config import User
from kvcore.node.io import ClientClosed, ClientData, PeerBehind
from tests.support.route_harness import RouteHarness

SIZE = 1000


def message(subject: str, number: int = 0) -> bytes:
    return b"PUB %b %d\r\n%0*d\r\n" % (subject.encode(), SIZE, SIZE, number)


def numbers(output: bytes) -> list[int]:
    """Return the numeric payloads in a client's output."""
    return [int(line) for line in output.split(b"\r\n") if len(line) == SIZE]


@pytest.fixture
def servers():
    """Subscribe to `far` on server b, to `near` on a, and to a `far.work` queue on both."""
    cluster = RouteHarness("a", "b", ping_interval=SECOND_NS, ping_max=1)
    cluster.remote_subscriber, cluster.local_subscriber = cluster.client("b"), cluster.client("a")
    cluster.send_raw(cluster.remote_subscriber, b"SUB far 1\r\nSUB far.work q 2\r\n")
    cluster.send_raw(cluster.local_subscriber, b"SUB near 1\r\nSUB far.work q 2\r\n")
    return cluster


def stalled(servers):
    return servers.iterate("a").stalled


def test_fast_publishers_do_not_drop_peer_link(servers, monkeypatch):
    monkeypatch.setattr(limits, "PEER_BEHIND_BYTES", 10 * SIZE)
    monkeypatch.setattr(limits, "MAX_PEER_PENDING_BYTES", 20 * SIZE)
    sent: list[int] = []
    servers.on_iteration = lambda _name, effects: sent.append(len(effects.peer_sends.get("b", b"")))
    publishers = [servers.client("a") for _ in range(50)]
    lines = [b"".join(message("far", at * 10 + n) for n in range(5)) for at in range(50)]
    servers.iterate("a", *map(ClientData, publishers, lines))
    assert set(stalled(servers)) < set(publishers)
    servers.settle()
    assert servers.unlinked == []
    assert max(sent) < 20 * SIZE
    assert numbers(servers.take_output(servers.remote_subscriber)) == [
        at * 10 + n for at in range(50) for n in range(5)
    ]
    assert stalled(servers) == ()


@pytest.mark.parametrize("end", ["it catches up", "its link is lost"])
def test_only_publishers_to_slow_peer_stall(servers, end):
    far, near = servers.client("a"), servers.client("a")
    servers.iterate("a", PeerBehind("b", is_behind=True))
    servers.send_raw(near, message("near", 1) + message("nobody") + message("far.work", 2))
    servers.send_raw(far, message("near", 3) + message("far", 4) + message("near", 5))
    servers.send_raw(far, message("near", 6))
    assert stalled(servers) == (far,)
    assert numbers(servers.take_output(servers.local_subscriber)) == [1, 2, 3]
    if end == "it catches up":
        servers.iterate("a", PeerBehind("b", is_behind=False))
    else:
        servers.unlink("a", "b")
    servers.settle()
    assert stalled(servers) == ()
    assert numbers(servers.take_output(servers.local_subscriber)) == [5, 6]
    expected = [4] if end == "it catches up" else []
    assert numbers(servers.take_output(servers.remote_subscriber)) == expected


def test_unauthenticated_publisher_is_closed_not_stalled():
    servers = RouteHarness("a", "b", users=(User("u", "p"),))
    hello = b'CONNECT {"user":"u","pass":"p"}\r\n'
    servers.send_raw(servers.client("b", hello), b"SUB far 1\r\n")
    servers.iterate("a", PeerBehind("b", is_behind=True))
    unauthenticated = servers.client("a", b"")
    servers.send_raw(unauthenticated, message("far"))
    assert stalled(servers) == ()
    assert servers.closed == [unauthenticated]


def test_stalled_messages_are_routed_after_disconnect(servers):
    conn = servers.client("a")
    servers.iterate("a", PeerBehind("b", is_behind=True))
    servers.iterate("a", ClientData(conn, message("far", 7)), ClientClosed(conn, "EOF"))
    servers.settle()
    assert stalled(servers) == ()
    assert numbers(servers.take_output(servers.remote_subscriber)) == [7]


def test_stalled_client_can_be_closed_as_slow_consumer(servers, monkeypatch):
    one, other = servers.client("a"), servers.client("a")
    servers.send_raw(other, b"SUB flood 1\r\n")
    servers.iterate("a", PeerBehind("b", is_behind=True))
    servers.send_raw(one, message("far", 1) + message("flood") * 3)
    servers.send_raw(other, message("far", 2))
    monkeypatch.setattr(limits, "MAX_PENDING_OUTPUT_BYTES", 2 * SIZE)
    servers.iterate("a", PeerBehind("b", is_behind=False))
    servers.settle()
    assert servers.closed == [other]
    assert numbers(servers.take_output(servers.remote_subscriber)) == [1]


def test_stalled_client_is_not_considered_stale(servers):
    conn = servers.client("a")
    servers.iterate("a", PeerBehind("b", is_behind=True))
    servers.send_raw(conn, message("far", 8))
    servers.wait(10)
    assert conn not in servers.closed
    assert servers.local_subscriber in servers.closed, "it has answered no PING"
    servers.iterate("a", PeerBehind("b", is_behind=False))
    servers.wait(10)
    assert conn in servers.closed
