r"""Several servers with routes between them, without sockets, in virtual time.

    servers = RouteHarness("a", "b", seed=3)
    conn = servers.client("a")
    servers.send_raw(conn, b"SUB x 1\r\n")     # also delivers all resulting traffic
    servers.take_output(conn)                  # the bytes that the client received

Bytes between two servers arrive in order, in chunks. The seed determines the chunk sizes and which
link delivers next. A test can observe each event-loop iteration with `on_iteration(name, effects)`.
JetStream is disabled by default.
"""

import json
from collections.abc import Callable
from random import Random

from kvcore.jetstream.api.error_boundary import FAIL_FAST
from kvcore.limits import SECOND_NS
from kvcore.node.config import ClusterConfig, NodeConfig
from kvcore.node.io import (
    ClientClosed,
    ClientConnected,
    ClientData,
    Effects,
    Event,
    PeerClosed,
    PeerConnected,
    PeerData,
    Synced,
    TimerFired,
)
from kvcore.node.node import Node
from kvcore.storage import keys
from kvcore.storage.base import Storage
from kvcore.storage.memory import MemoryStorage
from kvcore.trace import Trace

START = 1_767_225_600 * SECOND_NS
HELLO = b'CONNECT {"verbose":false,"headers":true,"no_responders":true,"protocol":1}\r\nPING\r\n'
MICROSECOND = 1000


def needs_fsync(key: bytes) -> bool:
    """Return whether a key holds a term and vote, or an entry of the meta group."""
    spans = keys.hard_states(), keys.entries(keys.META_GID)
    return any(start <= key < end for start, end in spans)


class RouteHarness:
    """Servers of these names, all linked unless `linked` is false; `settings` are NodeConfig's."""

    def __init__(self, *names: str, seed: int = 1, linked: bool = True, **settings) -> None:
        self.now = START
        self.rng = Random(seed)
        self.records: list[Trace] = []
        self.pipes: dict[tuple[str, str], bytearray] = {}  # (from, to)
        self.nodes: dict[str, Node] = {}  # the running servers
        self.paused: dict[str, Node] = {}
        self.stores: dict[str, dict[str, Storage]] = {}
        self.out: dict[int, bytes] = {}  # the unread output of each connection
        self.homes: dict[int, str] = {}  # the server of each connection
        self.closed: list[int] = []
        # (server, peer) of each link that a server closed.
        self.unlinked: list[tuple[str, str]] = []
        self.on_iteration: Callable[[str, Effects], None] = lambda _name, _effects: None
        self._tickets: dict[str, int] = {}  # the sync that each server waits for
        self._conns = 0
        self._settings = {"jetstream": False, **settings}
        self._cluster = ClusterConfig("C", len(names))
        for at, name in enumerate(names):
            self.start(name, port=4222 + at)
        if linked:
            for at, name in enumerate(names):
                for other in names[at + 1 :]:
                    self.link(name, other)
            self.settle()

    # -- servers and links

    def start(self, name: str, port: int = 4222, **settings) -> Node:
        """Start a server, reusing its stores if it ran before."""
        stores = self.stores.setdefault(name, {"file": MemoryStorage(), "memory": MemoryStorage()})
        options = {"cluster": self._cluster, "port": port, **self._settings, **settings}
        boundary = options.pop("boundary", FAIL_FAST)
        config = NodeConfig(name, f"ID-{name}", **options)
        rng = Random(self.rng.random())
        node = Node(config, stores, rng, self.now, self.records.append, boundary=boundary)
        self.nodes[name] = node
        self.iterate(name)
        return node

    def stop(self, name: str) -> None:
        """Stop a server and close its links and client connections."""
        for other in [*self.nodes, *self.paused]:
            self.unlink(name, other)
        del self.nodes[name]
        self._tickets.pop(name, None)
        for conn in [conn for conn, home in self.homes.items() if home == name]:
            del self.homes[conn]
            self.closed.append(conn)

    def pause(self, name: str) -> None:
        """Suspend a server. Its links stay open and buffer what its peers send."""
        self.settle()
        self.paused[name] = self.nodes.pop(name)

    def resume(self, name: str) -> None:
        """Undo `pause`, and report the links that closed in the meantime."""
        node = self.nodes[name] = self.paused.pop(name)
        closed = [peer for peer in node.routes.links if (name, peer) not in self.pipes]
        self.iterate(name, *(PeerClosed(peer, "closed") for peer in closed))

    def link(self, one: str, other: str) -> None:
        """Open a link between two servers."""
        assert (one, other) not in self.pipes, "the servers are already linked"
        for local, remote in ((one, other), (other, one)):
            self.pipes[local, remote] = bytearray()
        self.iterate(one, PeerConnected(other))
        self.iterate(other, PeerConnected(one))

    def unlink(self, one: str, other: str, reason: str = "closed") -> None:
        """Close a link, dropping the bytes in flight."""
        if self.pipes.pop((one, other), None) is None:
            return
        del self.pipes[other, one]
        for local, remote in ((one, other), (other, one)):
            if local in self.nodes:
                self.iterate(local, PeerClosed(remote, reason))

    def garble(self, source: str, to: str, data: bytes) -> None:
        """Inject bytes into a link as if `source` had sent them."""
        self.pipes[source, to] += data

    # -- clients

    def client(self, name: str, hello: bytes = HELLO) -> int:
        """Connect a client to a server and return the connection ID."""
        self._conns += 1
        conn = self._conns
        self.homes[conn] = name
        self.iterate(name, ClientConnected(conn, "127.0.0.1", 50000 + conn))
        self.send_raw(conn, hello)
        self.take_output(conn)
        return conn

    def leave(self, conn: int) -> None:
        """Close a connection from the client's side."""
        self.iterate(self.homes.pop(conn), ClientClosed(conn, "EOF"))
        self.settle()

    def send_raw(self, conn: int, data: bytes, *, settle: bool = True) -> None:
        """Send bytes from a client. With `settle`, also deliver all resulting traffic."""
        self.iterate(self.homes[conn], ClientData(conn, data))
        if settle:
            self.settle()

    def publish(self, conn: int, subject: str, payload: bytes = b"", reply: str = "") -> None:
        line = f"PUB {subject} {reply} {len(payload)}\r\n".encode()
        self.send_raw(conn, line + payload + b"\r\n")

    def take_output(self, conn: int) -> bytes:
        """Return the bytes sent to a client since the last call."""
        return self.out.pop(conn, b"")

    def request(self, conn: int, subject: str, body: object = None) -> list[dict]:
        """Send a request and return all replies, parsed from JSON."""
        self.send_raw(conn, b"SUB _I.answer 99\r\n")
        self.take_output(conn)
        self.publish(conn, subject, b"" if body is None else json.dumps(body).encode(), "_I.answer")
        rest, replies = self.take_output(conn), []
        while rest:
            line, _, rest = rest.partition(b"\r\n")
            size = int(line.rpartition(b" ")[2])
            replies.append(json.loads(rest[:size]))
            rest = rest[size + 2 :]
        self.send_raw(conn, b"UNSUB 99\r\n")
        return replies

    # -- time

    def iterate(self, name: str, *events: Event) -> Effects:
        """Run one event-loop iteration of a server."""
        self.now += MICROSECOND
        node = self.nodes[name]
        for event in events:
            node.handle(event, self.now)
        effects = node.effects()
        for engine, batch in effects.batches.items():
            self.stores[name][engine].write(batch)
            if node.groups and any(value and needs_fsync(key) for key, value in batch.writes):
                assert effects.must_sync, "with `--sync never`, a crash could take back a promise"
        for conn, data in effects.client_sends.items():
            self.out[conn] = self.out.get(conn, b"") + data
        if effects.sync is not None:
            self._tickets[name] = effects.sync
        for peer, data in effects.peer_sends.items():
            if (name, peer) in self.pipes:
                self.pipes[name, peer] += data
        self.closed += effects.closes
        self.on_iteration(name, effects)
        for peer in effects.unlinks:
            self.unlinked.append((name, peer))
            self.unlink(name, peer)
        return effects

    def settle(self) -> None:
        """Deliver all bytes in flight and complete all pending fsyncs."""
        while self._step():
            pass

    def wait(self, seconds: float) -> None:
        """Advance the clock, firing timers as they become due."""
        end = self.now + int(seconds * SECOND_NS)
        while True:
            self.settle()
            due = [at for node in self.nodes.values() if (at := node.deadline()) is not None]
            if not due or min(due) > end:
                break
            self.now = max(self.now, min(due))
        self.now = max(self.now, end)

    def _step(self) -> bool:
        ready = [ends for ends, pipe in self.pipes.items() if pipe and ends[1] in self.nodes]
        if ready:
            source, to = ready[self.rng.randrange(len(ready))]
            pipe = self.pipes[source, to]
            size = self.rng.randint(1, max(1, min(len(pipe), 1 << self.rng.randrange(17))))
            chunk = bytes(pipe[:size])
            del pipe[:size]
            self.iterate(to, PeerData(source, chunk))
            return True
        for name in list(self._tickets):
            self.iterate(name, Synced(self._tickets.pop(name)))
            return True
        for name, node in self.nodes.items():
            at = node.deadline()
            if at is not None and at <= self.now:
                self.iterate(name, TimerFired())
                return True
        return False
