"""A faulty or foreign peer loses its link and has no other effect on the server."""

from random import Random

import pytest
from msgspec.structs import replace

from kvcore import limits
from kvcore.node.config import ClusterConfig, NodeConfig
from kvcore.node.io import ClientConnected, ClientData, PeerClosed, PeerConnected, PeerData
from kvcore.node.routing.protocol import (
    GroupMessage,
    HeartbeatReply,
    IdleHeartbeats,
    InterestChange,
    LeaveRequest,
    RoutedMessage,
    encode_frame,
)
from kvcore.node.routing.routes import build_hello
from kvcore.raft.messages import IdleHeartbeat
from tests.support.node_harness import CONNECT, NodeHarness

CLUSTER = ClusterConfig("C", 2)
PEER_HELLO = build_hello(NodeConfig("b", "ID-b", port=4223, cluster=CLUSTER))
HELLO = encode_frame(PEER_HELLO)


class Victim(NodeHarness):
    """A clustered server with one client, which records the frames it accepts."""

    def __init__(self) -> None:
        super().__init__(cluster=CLUSTER, jetstream=False)
        self.calls: list[object] = []
        self.node.on_frame = lambda *args: self.calls.append(args)
        self.iterate(ClientConnected(1, "127.0.0.1", 5001))
        self.iterate(ClientData(1, CONNECT + b"SUB > 2\r\nSUB > q 3\r\n"))
        self.before = self.state()
        self.take_output()

    def state(self) -> object:
        broker, peers = self.node.broker, self.node.routes
        remote = broker.router.remote
        return (
            len(broker.router.interest), len(remote.interest), remote.interest._root.is_empty(),
            len(remote._peer_subscriptions),
            peers.names, dict(remote._local_counts), list(broker.clients), self.node.deadline(),
        )  # fmt: skip

    def is_dropped_by(self, *chunks: bytes, hello: bytes = HELLO) -> bool:
        """Send the chunks over a new link and return whether the server drops it immediately."""
        self.iterate(PeerConnected("b"), PeerData("b", hello))
        effects = self.iterate(*(PeerData("b", chunk) for chunk in chunks))
        return effects.unlinks == ("b",)


INTEREST = encode_frame(InterestChange(is_added=True, is_server=False, queue="", subject="x.*"))
GOOD = [
    INTEREST,
    encode_frame(InterestChange(is_added=True, is_server=True, queue="q", subject="$JS.API.>")),
    encode_frame(RoutedMessage("x", "y", "r", b"NATS/1.0\r\n\r\n", b"hi", queues=("q",))),
    encode_frame(GroupMessage(7, b"raft")),
    encode_frame(LeaveRequest(7)),
    encode_frame(IdleHeartbeats([(7, IdleHeartbeat(term=1, last=2, last_term=1))])),
    encode_frame(HeartbeatReply([(7, 1, 2)])),
    HELLO,
]


def test_bad_frame_drops_link_and_its_state():
    victim = Victim()
    assert victim.is_dropped_by(INTEREST, b"\x00\x00\x00\x01\x09")
    assert victim.state() == victim.before
    assert victim.iterate(PeerData("b", GOOD[2]), PeerData("b", HELLO)).client_sends == {}
    victim.iterate(PeerClosed("b"))
    assert not victim.is_dropped_by(INTEREST)


@pytest.mark.slow
def test_fuzzed_frames_are_accepted_or_drop_link():
    victim, rng, dropped = Victim(), Random(11), 0
    for _ in range(10_000):
        frame = bytearray(rng.choice(GOOD))
        for _ in range(rng.randint(1, 3)):
            frame[rng.choice((rng.randrange(len(frame)), rng.randrange(5)))] = rng.randrange(256)
        at = rng.randrange(len(frame) + 1)
        del victim.calls[:]
        is_dropped = victim.is_dropped_by(bytes(frame[:at]), bytes(frame[at:]))
        if is_dropped:
            dropped += 1
            assert victim.calls == []
            # The client received only the INFO updates caused by HELLO.
            lines = [line for line in victim.take_output().split(b"\r\n") if line]
            assert all(line.startswith(b"INFO") for line in lines), lines
        victim.iterate(PeerClosed("b"))
        victim.take_output()
        assert victim.state() == victim.before
    assert dropped > 5000


@pytest.mark.parametrize("frame", GOOD[:-1])
def test_rejects_frames_before_hello(frame):
    victim = Victim()
    assert victim.is_dropped_by(hello=frame) or victim.iterations[-2].unlinks == ("b",)
    assert (victim.state(), victim.calls, victim.take_output()) == (victim.before, [], b"")


@pytest.mark.parametrize("change", [{"name": "c"}, {"name": "n1"}, {"cluster": "D"}])
def test_rejects_wrong_peer_or_cluster_name(change):
    victim = Victim()
    victim.iterate(PeerConnected("b"))
    effects = victim.iterate(PeerData("b", encode_frame(replace(PEER_HELLO, **change))))
    assert effects.unlinks == ("b",)
    assert victim.state() == victim.before


@pytest.mark.parametrize("is_added", [True, False])
def test_duplicate_or_unknown_interest_change_drops_link(is_added):
    victim = Victim()
    wrong = encode_frame(
        InterestChange(is_added=is_added, is_server=False, queue="", subject="x.*")
    )
    assert victim.is_dropped_by(*([INTEREST, wrong] if is_added else [wrong]))
    assert victim.state() == victim.before


@pytest.mark.parametrize("end", [[PeerClosed("b")], []])
def test_reconnect_in_same_iteration_keeps_new_link(end):
    victim = Victim()
    victim.iterate(PeerConnected("b"), PeerData("b", HELLO))
    effects = victim.iterate(
        PeerData("b", b"\xff" * 9), *end, PeerConnected("b"), PeerData("b", HELLO)
    )
    assert effects.unlinks == ()
    assert effects.peer_sends["b"].startswith(encode_frame(victim.node.routes.me))
    assert victim.node.routes.names == ("b",)


def test_closed_link_is_not_closed_again_after_bad_frame():
    victim = Victim()
    victim.iterate(PeerConnected("b"), PeerData("b", HELLO))
    effects = victim.iterate(PeerData("b", b"\xff" * 9), PeerClosed("b"))
    assert (effects.unlinks, dict(effects.peer_sends)) == ((), {})


def test_routed_delivery_keeps_original_subject():
    victim = Victim()
    frame = encode_frame(RoutedMessage("to.here", "shown", "", None, b"hi", queues=("q",)))
    assert not victim.is_dropped_by(frame)
    assert victim.take_output().endswith(b"MSG shown 2 2\r\nhi\r\nMSG shown 3 2\r\nhi\r\n")


def test_routed_message_is_not_forwarded_again():
    victim = Victim()
    frame = encode_frame(RoutedMessage("x.y", "x.y", "", None, b"hi"))
    victim.is_dropped_by(INTEREST)
    assert victim.iterate(PeerData("b", frame)).peer_sends == {}


def test_clients_only_message_skips_internal_subscriptions():
    victim, received = Victim(), []
    broker = victim.node.broker
    broker.subscribe("x", received.append)
    broker.subscribe("x", received.append, "q2")
    broker.subscribe("x", received.append, is_local=True)
    for clients_only in (True, False):
        frame = encode_frame(
            RoutedMessage("x", "x", "", None, b"hi", queues=("q2",), clients_only=clients_only)
        )
        assert not victim.is_dropped_by(frame)
        victim.iterate(PeerClosed("b"))
        assert len(received) == (0 if clients_only else 2)


def test_exceeding_interest_limit_drops_link_and_interest(monkeypatch):
    monkeypatch.setattr(limits, "MAX_PEER_INTEREST", 100)
    victim = Victim()
    wants = [
        encode_frame(
            InterestChange(is_added=True, is_server=False, queue="", subject=f"x.{number}")
        )
        for number in range(101)
    ]
    away = encode_frame(InterestChange(is_added=False, is_server=False, queue="", subject="x.7"))
    assert not victim.is_dropped_by(*wants[:100], away, wants[100])
    victim.iterate(PeerClosed("b"))
    assert victim.is_dropped_by(*wants)
    assert victim.state() == victim.before
