"""An in-memory client connection: two one-way channels with an asyncio transport at each end.

A channel delivers chunks in order, each with random virtual latency. Like TCP, it loses no data,
applies backpressure to the writer, lets the reader pause, delivers a close after the preceding
data, and discards in-flight data on a reset.

A channel's `tap` is called with each chunk and its send and arrival times. Its `observer`, reserved
for the simulation, also sees a chunk as lost when a partition blocks it, and again if it arrives
later. A held channel queues chunks until `deliver_next` (`request_gate.py`).

A partition delays data without notifying either end. When it heals, the data is retransmitted, even
if the sender has closed the connection by then. Only keep-alives detect a long partition. A reset
is a separate fault (`reset_both_ends`).

`client_network.py` manages listeners, and `peer_links.py` connects servers.
"""

import asyncio
import json
import re
from collections import deque
from collections.abc import Callable
from typing import Any, Protocol, TypeAlias

from kvcore import limits
from kvcore.limits import Nanos

_KEEP_ALIVE = re.compile(
    rb"(?:P[IO]NG\r\n|\+OK\r\n|HMSG [^\r]*\r\nNATS/1\.0 100 [^\r]*\r\n(?:[^\r]+\r\n)*\r\n\r\n)+"
)

Tap: TypeAlias = Callable[[Nanos, Nanos | None, bytes], object]  # sent, arrived (None: lost)


def _no_tap(_sent: Nanos, _arrived: Nanos | None, _data: bytes) -> None:
    """Ignore a chunk (the default tap)."""


class NetworkClock(Protocol):
    """The event loop interface that the simulated network uses."""

    @property
    def now(self) -> Nanos:
        """The virtual time in nanoseconds since the Unix epoch."""

    def at(self, when: Nanos, callback: Callable[[], object]) -> asyncio.TimerHandle:
        """Schedule a callback at a virtual timestamp."""

    def call_soon(self, callback: Callable[..., object], *args: Any) -> asyncio.Handle:
        """Schedule a callback for the next event-loop iteration."""

    def create_future(self) -> asyncio.Future[Any]:
        """Create a future attached to the loop."""

    def note_progress(self) -> None:
        """Reset stall detection after any activity other than a keep-alive."""


class ConnectionNetwork(Protocol):
    """The network interface that a simulated connection uses."""

    request_watchers: list[Callable[["Transport"], None]]

    @property
    def clock(self) -> NetworkClock:
        """The virtual clock."""

    def delay(self) -> Nanos:
        """Return a random one-way latency in nanoseconds."""

    def register_client_name(self, transport: "Transport", name: str) -> None:
        """Record the name, possibly empty, from a client's CONNECT."""

    def forget(self, transport: "Transport") -> None:
        """Stop tracking a closed transport."""


class Channel:
    """One direction of a connection."""

    def __init__(self, network: ConnectionNetwork, deliver: Callable[[bytes | None], None]) -> None:
        self._network = network
        self._deliver = deliver  # called with None for a close
        self._chunks: deque[tuple[Nanos, Nanos, bytes | None]] = deque()  # sent, due, bytes
        self._blocked: list[tuple[Nanos, bytes | None]] | None = None  # None unless partitioned
        self._timer: asyncio.TimerHandle | None = None
        self._last_due: Nanos = 0
        self.held = False  # the reader has paused, or a gate is holding the chunks
        self.silent = False  # drop all data without notifying either end
        self.in_flight = 0
        self.on_drain: Callable[[], None] = lambda: None
        self.on_held: Callable[[], None] = lambda: None  # called if a chunk must wait
        self.tap: Tap = _no_tap  # sees data that arrives or is stopped in flight
        self.observer: Tap = _no_tap  # also sees closes, and data that cannot leave the sender
        self.reports_held = False  # tell the observer that data sent while held has not arrived

    def send(self, data: bytes | None) -> None:
        """Send data, or signal end of stream if `data` is None."""
        now = self._network.clock.now
        if self.silent:
            self.observer(now, None, data or b"")
            return
        self.in_flight += len(data or b"")
        self._transmit(now, data)

    def _transmit(self, sent: Nanos, data: bytes | None) -> None:
        if self._blocked is not None:
            self._blocked.append((sent, data))
            self.observer(sent, None, data or b"")
            return
        self._last_due = max(self._last_due, self._network.clock.now + self._network.delay())
        self._chunks.append((sent, self._last_due, data))
        self._schedule_delivery()
        if self.held:
            self.on_held()
            if self.reports_held and data:
                self.observer(sent, None, data)

    @property
    def head(self) -> bytes | None:
        """The oldest chunk in flight; None if there is none."""
        return (self._chunks[0][2] or b"") if self._chunks else None

    def deliver_next(self) -> None:
        """Deliver the oldest chunk immediately, even if the channel is held."""
        sent, _, data = self._chunks.popleft()
        self._deliver_chunk(sent, data)

    def hold(self, *, held: bool) -> None:
        """Pause or resume the delivery of in-flight chunks."""
        self.held = held
        self._schedule_delivery()

    def block(self) -> None:
        """Keep all in-flight and future data in the sender's buffer until `retransmit`."""
        self._blocked = self._blocked or []
        while self._chunks:
            sent, _, data = self._chunks.popleft()
            self.tap(sent, None, data or b"")
            self._transmit(sent, data)

    def retransmit(self) -> None:
        """Undo `block`, and send the buffered data."""
        blocked, self._blocked = self._blocked, None
        for sent, data in blocked or ():
            self._transmit(sent, data)

    def cut(self) -> None:
        """Drop all in-flight and future data."""
        self.silent = True
        for sent, _, data in self._chunks:
            self.tap(sent, None, data or b"")
            self.observer(sent, None, data or b"")
        self._chunks.clear()
        self._blocked = None
        self.in_flight = 0

    def _schedule_delivery(self) -> None:
        if self._timer is None and self._chunks and not self.held:
            self._timer = self._network.clock.at(self._chunks[0][1], self._deliver_due_chunks)

    def _deliver_due_chunks(self) -> None:
        self._timer = None
        now = self._network.clock.now
        while self._chunks and not self.held and self._chunks[0][1] <= now:
            sent, _, data = self._chunks.popleft()
            self._deliver_chunk(sent, data)
        self._schedule_delivery()

    def _deliver_chunk(self, sent: Nanos, data: bytes | None) -> None:
        self.observer(sent, self._network.clock.now, data or b"")
        if data is not None:
            self.in_flight -= len(data)
            self.tap(sent, self._network.clock.now, data)
            if not _is_keep_alive(data):
                self._network.clock.note_progress()
        self._deliver(data)
        if self.in_flight < limits.LINK_WINDOW_BYTES // 2:
            self.on_drain()


class Transport(asyncio.Transport):
    """The asyncio transport at one end of a simulated connection."""

    def __init__(
        self, network: ConnectionNetwork, protocol: asyncio.BaseProtocol, local: Any, peer: Any
    ) -> None:
        super().__init__({"sockname": local, "peername": peer})
        self._network = network
        self._protocol: Any = protocol
        self._closing = False
        self._lost = False
        self._full = False
        self._is_named = False
        self._is_reset_blocked = False  # the peer gets a reset when the partition heals
        self.server = ""  # at the client's end: the host that it connected to
        self.client = ""  # at the client's end: its name in CONNECT
        self.process = ""  # at the client's end: the application process that opened it
        self.is_cut = False  # a partition separates the two ends
        self.drops_writes = False  # its process is about to be killed
        self.out: Channel
        self.into: Channel
        self.other: Transport

    # The asyncio.Transport interface.

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Send a copy of the data. As in asyncio, writes after a close are dropped."""
        if self._closing or not data:
            return
        if self.server and not self._is_named and data[:8] == b"CONNECT ":
            self._is_named = True
            self._network.register_client_name(self, _parse_client_name(bytes(data)))
        if self.other.is_lost and not self.out.silent:
            self.reset()  # the other end is gone and answers with a reset
            return
        if self.server and self._network.request_watchers and not _is_keep_alive(bytes(data)):
            for watch in self._network.request_watchers:
                watch(self)
        if self.drops_writes:
            return
        self.out.send(bytes(data))
        if not self._full and self.out.in_flight > limits.LINK_WINDOW_BYTES:
            self._full = True
            self._protocol.pause_writing()

    def close(self) -> None:
        """Close this end. The peer sees the close after all pending data."""
        if not self._closing:
            self._closing = True
            self.into.cut()
            self.out.send(None)
            clock = self._network.clock
            clock.call_soon(self._notify_connection_lost, None)
            if self.other.is_full:  # its unread data hits a closed socket
                clock.at(clock.now + 2 * limits.MAX_LINK_DELAY_NS, self.other.reset)

    def abort(self) -> None:
        """Close immediately, and send the peer a reset."""
        if self._lost:
            return
        self._closing = True
        self.into.cut()
        self._network.clock.call_soon(self._notify_connection_lost, None)
        if self.is_cut:
            self._is_reset_blocked = True
        else:
            self.other.reset_later()

    def is_closing(self) -> bool:
        """Return whether the transport is closing or closed."""
        return self._closing

    def get_protocol(self) -> asyncio.BaseProtocol:
        """Return the protocol that receives this transport's data."""
        protocol: asyncio.BaseProtocol = self._protocol
        return protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Replace the transport's protocol."""
        self._protocol = protocol

    def pause_reading(self) -> None:
        """Stop delivering incoming data, which eventually applies backpressure to the writer."""
        self.into.hold(held=True)

    def resume_reading(self) -> None:
        """Resume delivering incoming data."""
        self.into.hold(held=False)

    def is_reading(self) -> bool:
        """Return whether the transport is delivering incoming data."""
        return not self._closing and not self.into.held

    def get_write_buffer_size(self) -> int:
        """Return the number of outgoing bytes in flight."""
        return self.out.in_flight

    def get_write_buffer_limits(self) -> tuple[int, int]:
        """Return the low and high watermarks for write flow control, in bytes."""
        return limits.LINK_WINDOW_BYTES // 2, limits.LINK_WINDOW_BYTES

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: the flow control window is fixed."""

    def can_write_eof(self) -> bool:
        """Return False: half-closed connections are not supported."""
        return False

    # Called by the simulated network.

    @property
    def is_full(self) -> bool:
        """Whether writing is paused by backpressure."""
        return self._full

    @property
    def is_lost(self) -> bool:
        """Whether the protocol has been notified that the connection is lost."""
        return self._lost

    def receive_data(self, data: bytes | None) -> None:
        """Pass incoming data to the protocol. None signals end of stream."""
        if self._closing:
            return
        if data is not None:
            self._protocol.data_received(data)
        elif not self._protocol.eof_received():
            self.close()

    def resume_writer(self) -> None:
        """Resume a paused writer, now that the write buffer has drained."""
        if self._full and not self._lost:
            self._full = False
            self._protocol.resume_writing()

    def reset_later(self) -> None:
        """Reset this end of the connection after a one-way delay."""
        self.into.cut()
        self.out.cut()
        clock = self._network.clock
        clock.at(clock.now + self._network.delay(), self.reset)

    def reset(self) -> None:
        """Close this end with a ConnectionResetError, because the peer is gone."""
        if self._lost or self._closing:
            return
        self._closing = True
        self.into.cut()
        self.out.cut()
        error = ConnectionResetError("the server's end of the connection is gone")
        self._network.clock.call_soon(self._notify_connection_lost, error)

    def power_off(self) -> None:
        """Go silent without closing the connection, because the host has lost power."""
        self._closing = self._lost = True
        self.into.cut()
        self.out.cut()

    def power_on(self) -> None:
        """Respond to further data with a reset, because the host has power again."""
        self.into.silent = self._is_reset_blocked = self.is_cut

    def partition(self) -> None:
        """Delay the data in both directions until `heal`, without notifying either end."""
        self.is_cut = self.other.is_cut = True
        self.into.block()
        self.out.block()

    def heal(self) -> None:
        """End a partition, and deliver the data or the reset that it has delayed."""
        self.is_cut = self.other.is_cut = False
        if self._is_reset_blocked or self.other._is_reset_blocked:  # noqa: SLF001 - same class
            self.reset_both_ends()
        self.out.retransmit()
        self.into.retransmit()

    def reset_both_ends(self) -> None:
        """Discard all undelivered data and reset the connection, as a firewall or proxy can."""
        for end in (self, self.other):
            end.is_cut = False
            end.reset_later()

    def detach(self) -> None:
        """Drop the references to a closed simulation, so that it can be freed."""
        self._closing = self._lost = True
        del self._network, self.other, self.out, self.into

    def _notify_connection_lost(self, error: Exception | None) -> None:
        if not self._lost:
            self._lost = True
            self._network.forget(self)
            self._protocol.connection_lost(error)


def _is_keep_alive(data: bytes) -> bool:
    return data[:1] in b"PH+" and _KEEP_ALIVE.fullmatch(data) is not None


def _parse_client_name(connect: bytes) -> str:
    """Return the client name in a CONNECT line, or "" if it is missing or malformed."""
    try:
        name = json.loads(connect[8 : connect.find(b"\r\n")])["name"]
    except (ValueError, KeyError, TypeError):
        return ""
    return name if isinstance(name, str) else ""
