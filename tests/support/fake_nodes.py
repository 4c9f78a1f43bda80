"""Fake `Node` implementations for testing the simulator."""

import re
from random import Random

from kvcore.node.config import NodeConfig
from kvcore.node.io import (
    ClientClosed,
    ClientConnected,
    ClientData,
    Effects,
    Event,
    PeerClosed,
    PeerConnected,
    PeerData,
)
from kvcore.sim.hosts.process import Factories
from kvcore.sim.simulation import FACTORIES

_INFO = (
    b'INFO {"server_id":"%s","server_name":"%s","version":"2.11.0","proto":1,'
    b'"headers":true,"max_payload":1048576,"client_id":%d}\r\n'
)


class EchoNode:
    """A server of core NATS: INFO, PING, SUB, UNSUB and PUB. It stores nothing."""

    def __init__(self, config: NodeConfig, _engines, _rng: Random, _now, _trace) -> None:
        self.config = config
        self.unparsed: dict[int, bytes] = {}
        self.subscribed: dict[tuple[int, str], str] = {}
        self.client_sends: dict[int, bytes] = {}

    def handle(self, event: Event, _now: int) -> None:
        match event:
            case ClientConnected(conn):
                self.unparsed[conn] = b""
                names = self.config.server_id.encode(), self.config.server_name.encode()
                self.say(conn, _INFO % (*names, conn))
            case ClientData(conn, data):
                self.unparsed[conn] += data
                while self.step(conn):
                    pass
            case ClientClosed(conn):
                self.unparsed.pop(conn, None)
                gone = [key for key in self.subscribed if key[0] == conn]
                for key in gone:
                    del self.subscribed[key]

    def step(self, conn: int) -> bool:
        line, end, rest = self.unparsed[conn].partition(b"\r\n")
        if not end:
            return False
        verb, *words = line.decode().split()
        if verb == "PUB":
            size = int(words[-1])
            if len(rest) < size + 2:
                return False
            payload, rest = rest[:size], rest[size + 2 :]
            reply = words[1] if len(words) == 3 else ""
            self.publish(words[0], reply, payload)
        elif verb == "PING":
            self.say(conn, b"PONG\r\n")
        elif verb == "SUB":
            self.subscribed[conn, words[-1]] = words[0]
        elif verb == "UNSUB":
            self.subscribed.pop((conn, words[0]), None)
        self.unparsed[conn] = rest
        return True

    def publish(self, subject: str, reply: str, payload: bytes) -> None:
        for (conn, sid), pattern in self.subscribed.items():
            shape = re.escape(pattern).replace(r"\*", "[^.]+").replace(">", ".+")
            if re.fullmatch(shape, subject):
                head = f"MSG {subject} {sid} {reply} {len(payload)}\r\n".replace("  ", " ")
                self.say(conn, head.encode() + payload + b"\r\n")

    def say(self, conn: int, data: bytes) -> None:
        self.client_sends[conn] = self.client_sends.get(conn, b"") + data

    def effects(self) -> Effects:
        client_sends, self.client_sends = self.client_sends, {}
        return Effects(client_sends=client_sends)

    def deadline(self) -> int | None:
        return None


class PeerNode:
    """A node that records peer data in `received` and sends the bytes passed to `say`."""

    def __init__(self, config: NodeConfig, _engines, _rng: Random, _now, _trace) -> None:
        self.events: list[str] = []
        self.received: dict[str, bytes] = {}
        self.outgoing: dict[str, bytes] = {}
        self.unlinks: tuple[str, ...] = ()

    def handle(self, event: Event, _now: int) -> None:
        match event:
            case PeerConnected(peer):
                self.events.append(f"+{peer}")
                self.received[peer] = b""
            case PeerData(peer, data):
                self.received[peer] += data
            case PeerClosed(peer):
                self.events.append(f"-{peer}")

    def say(self, peer: str, data: bytes) -> None:
        self.outgoing[peer] = self.outgoing.get(peer, b"") + data

    def effects(self) -> Effects:
        outgoing, self.outgoing = self.outgoing, {}
        unlinks, self.unlinks = self.unlinks, ()
        return Effects(peer_sends=outgoing, unlinks=unlinks)

    def deadline(self) -> int | None:
        return None


PEERS = Factories(make_node=PeerNode, make_engines=FACTORIES.make_engines)
