"""Record client requests and their replies, with timestamps at both ends.

The server's trace shows when a request arrived and when its reply left. A diagram of a race also
needs the client's send and receive times. An `ExchangeRecorder` captures both directions of each
client's connection and pairs requests with replies by their unique reply subjects.

    recorder = ExchangeRecorder({"A": client_a, "B": client_b})
    ...
    for exchange in recorder.exchanges:
        print(exchange.client, exchange.sent, exchange.subject)

Only a client's current connection is recorded, so create a new recorder after a reconnect.
Subscription messages are not recorded, because they are not replies.
"""

from collections.abc import Iterator, Mapping
from functools import partial

from msgspec import Struct
from nats.aio.client import Client

from kvcore.limits import Nanos
from kvcore.sim.network.request_gate import get_transport

_RawFrame = tuple[list[bytes], bytes, bytes]  # control line, headers, payload


class Exchange(Struct):
    """A request and its reply. A timestamp is None if the message never got that far."""

    client: str
    subject: str
    reply_to: str
    headers: bytes
    payload: bytes
    sent: Nanos
    arrived: Nanos | None  # when the server received the request
    answered: Nanos | None = None  # when the server sent the reply
    received: Nanos | None = None  # when the client received the reply
    answer_headers: bytes = b""
    answer: bytes = b""
    server: str = ""  # the server that the client was connected to


class ExchangeLog:
    """Requests in the order in which they arrived, paired with their replies."""

    def __init__(self) -> None:
        self.exchanges: list[Exchange] = []
        self._unanswered: dict[str, Exchange] = {}  # by reply subject

    def add(self, request: Exchange, client: str, server: str) -> None:
        """Record a request from `parse_requests`, or the arrival of its retransmission."""
        first = self._unanswered.get(request.reply_to) if request.reply_to else None
        if first is not None and first.arrived is None and first.sent == request.sent:
            first.arrived = request.arrived
            return
        request.client, request.server = client, server
        self.exchanges.append(request)
        self._unanswered[request.reply_to] = request

    def match_replies(self, sent: Nanos, arrived: Nanos | None, data: bytes) -> list[_RawFrame]:
        """Record the replies in a chunk from a server, and return its other messages."""
        others = []
        for line, headers, payload in _split_frames(data, (b"MSG", b"HMSG")):
            if exchange := self._unanswered.pop(line[1].decode(), None):
                exchange.answered, exchange.received = sent, arrived
                exchange.answer_headers, exchange.answer = headers, payload
                if arrived is None:  # it may be retransmitted
                    self._unanswered[exchange.reply_to] = exchange
            else:
                others.append((line, headers, payload))
        return others

    def clear(self) -> None:
        """Discard the recorded exchanges."""
        self.exchanges.clear()


class ExchangeRecorder(ExchangeLog):
    """A recorder for all subsequent requests of the given simulated clients."""

    def __init__(self, clients: Mapping[str, Client]) -> None:
        super().__init__()
        for name, client in clients.items():
            url = client.connected_url  # in a simulation, its host is the server's name
            transport = get_transport(client)
            transport.out.tap = partial(self._add_requests, name, (url and url.hostname) or "")
            transport.into.tap = self.match_replies

    def _add_requests(
        self, name: str, server: str, sent: Nanos, arrived: Nanos | None, data: bytes
    ) -> None:
        for request in parse_requests(sent, arrived, data):
            self.add(request, name, server)


def parse_requests(sent: Nanos, arrived: Nanos | None, data: bytes) -> Iterator[Exchange]:
    """Yield the messages in a chunk from a client; `reply_to` is "" for a plain publish."""
    for line, headers, payload in _split_frames(data, (b"PUB", b"HPUB")):
        sizes = 2 if line[0] == b"HPUB" else 1
        reply_to = line[2].decode() if len(line) == 3 + sizes else ""
        yield Exchange("", line[1].decode(), reply_to, headers, payload, sent, arrived)


def _split_frames(data: bytes, kinds: tuple[bytes, ...]) -> Iterator[_RawFrame]:
    # No buffering across chunks: nats-py and the server write whole frames.
    offset = 0
    while (end := data.find(b"\r\n", offset)) >= 0:
        words = data[offset:end].split()
        offset = end + 2
        if not words or words[0] not in (b"PUB", b"HPUB", b"MSG", b"HMSG"):
            continue
        size = int(words[-1])
        header_size = int(words[-2]) if words[0][:1] == b"H" else 0
        body = data[offset : offset + size]
        offset += size + 2
        if words[0] in kinds:
            yield words, body[:header_size], body[header_size:]
