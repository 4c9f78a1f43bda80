"""The NATS protocol of one server, without sockets: bytes in, bytes out."""

import json
from collections.abc import Callable
from random import Random

from kvcore.limits import Nanos
from kvcore.node.config import NodeConfig
from kvcore.node.routing.broker import Broker
from kvcore.trace import Trace

QUIET = b'CONNECT {"verbose":false,"pedantic":false}\r\n'
FULL = (
    b'CONNECT {"verbose":false,"pedantic":false,"headers":true,"no_responders":true,'
    b'"protocol":1}\r\n'
)


class BrokerHarness:
    """One broker and its client connections."""

    def __init__(
        self,
        seed: int = 1,
        on_interest: Callable[..., None] = lambda _subject, **_: None,
        **settings: object,
    ) -> None:
        self.records: list[Trace] = []
        self.now: Nanos = 0
        config = NodeConfig(server_name="n1", server_id="ID", **settings)  # type: ignore[arg-type]
        self.broker = Broker(config, Random(seed), 0, self.records.append, on_interest=on_interest)
        self.output: dict[int, bytes] = {}
        self.closed: list[int] = []

    def iterate(self) -> None:
        """End an event-loop iteration and collect the broker's output."""
        writes, closes = self.broker.drain()
        for conn, data in writes.items():
            assert data, "an empty write"
            self.output[conn] = self.output.get(conn, b"") + data
        self.closed += closes

    def take_output(self, conn: int) -> bytes:
        """Return the bytes sent to this connection since the last call."""
        self.iterate()
        return self.output.pop(conn, b"")

    def connect(self, conn: int = 1, hello: bytes = QUIET) -> bytes:
        """Open a connection, send `hello` and return the output after the INFO line."""
        self.broker.accept_client(conn, "127.0.0.1", 50000 + conn, self.now)
        greeting, _, rest = self.take_output(conn).partition(b"\r\n")
        assert greeting.startswith(b"INFO ")
        return rest + (self.send_raw(conn, hello) if hello else b"")

    def send_raw(self, conn: int, data: bytes) -> bytes:
        """Send bytes and return the output of the same iteration."""
        self.broker.receive_data(conn, data, self.now)
        return self.take_output(conn)

    def pass_time(self, nanos: Nanos) -> None:
        """Advance the clock, firing the broker's timers as they become due."""
        end = self.now + nanos
        while (at := self.broker.deadline()) is not None and at <= end:
            self.now = max(self.now, at)
            self.broker.on_timer(self.now)
            assert self.broker.deadline() != at, "after a timer fired, the deadline must change"
        self.now = end
        self.iterate()


def info(line: bytes) -> dict[str, object]:
    """Parse the JSON object of an INFO line."""
    assert line.startswith(b"INFO ")
    fields = json.loads(line[5:])
    assert isinstance(fields, dict)
    return fields
