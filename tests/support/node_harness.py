"""One whole server without sockets, in virtual time.

    server = NodeHarness()
    server.client()                                    # connection 1
    server.request("$JS.API.STREAM.LIST")              # the JSON reply

`iterate` passes events to the node and writes what it stores. Only `sync` makes that durable, so
that a test can look at the server between a write and its sync.
"""

import json
from random import Random

from kvcore.jetstream.api.error_boundary import FAIL_FAST
from kvcore.limits import SECOND_NS
from kvcore.node.config import NodeConfig
from kvcore.node.io import ClientConnected, ClientData, Effects, Synced, TimerFired
from kvcore.node.node import Node
from kvcore.storage.memory import MemoryStorage

START = 1_767_225_600 * SECOND_NS
CONNECT = (
    b'CONNECT {"verbose":false,"headers":true,"no_responders":true,"protocol":0}\r\nSUB _I.> 1\r\n'
)


class NodeHarness:
    """A node on memory stores; `out` has what was written to each connection."""

    def __init__(self, stores=None, boundary=FAIL_FAST, **settings):
        self.stores = stores or {"file": MemoryStorage(), "memory": MemoryStorage()}
        self.now = START
        config = NodeConfig("n1", "ID", **settings)
        self.node = Node(config, self.stores, Random(1), self.now, boundary=boundary)
        self.tickets = []
        self.out = {}
        self.iterations = []
        self.iterate()

    def iterate(self, *events) -> Effects:
        self.now += 1000
        for event in events:
            self.node.handle(event, self.now)
        effects = self.node.effects()
        for engine, batch in effects.batches.items():
            self.stores[engine].write(batch)
        for conn, data in effects.client_sends.items():
            self.out[conn] = self.out.get(conn, b"") + data
        if effects.sync is not None:
            self.tickets.append(effects.sync)
        self.iterations.append(effects)
        return effects

    def sync(self):
        """Complete all pending fsyncs, including those that the node requests in response."""
        while self.tickets:
            ticket, self.tickets = self.tickets[-1], []
            self.iterate(Synced(ticket))

    def wait(self, seconds: float):
        """Advance the clock, firing timers and completing fsyncs along the way."""
        end = self.now + int(seconds * SECOND_NS)
        while (at := self.node.deadline()) is not None and at <= end:
            self.now = max(self.now, at)
            self.iterate(TimerFired())
            self.sync()
        self.now = end

    def take_output(self, conn=1) -> bytes:
        return self.out.pop(conn, b"")

    def client(self, conn=1):
        self.iterate(ClientConnected(conn, "127.0.0.1", 5000 + conn))
        self.iterate(ClientData(conn, CONNECT))
        self.take_output(conn)

    def send_raw(self, data: bytes, conn=1) -> Effects:
        return self.iterate(ClientData(conn, data))

    def publish(self, subject: str, payload: bytes = b"", reply: str = "_I.ack", conn=1):
        line = f"PUB {subject} {reply} {len(payload)}\r\n".encode()
        return self.iterate(ClientData(conn, line + payload + b"\r\n"))

    def request(self, subject: str, body=None, conn=1) -> dict:
        self.take_output(conn)
        payload = json.dumps(body).encode() if body is not None else b""
        self.publish(subject, payload, "_I.answer", conn=conn)
        self.sync()
        _, found, answer = self.take_output(conn).partition(b"MSG _I.answer 1 ")
        assert found, "no answer"
        size, _, rest = answer.partition(b"\r\n")
        return json.loads(rest[: int(size)])


def bucket_config(name="b", **more):
    return {
        "name": f"KV_{name}",
        "subjects": [f"$KV.{name}.>"],
        "max_msgs_per_subject": 1,
        "allow_direct": True,
        **more,
    }
