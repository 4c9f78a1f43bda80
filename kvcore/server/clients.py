"""Track client connections: output, backpressure, closing and injected partitions.

The driver identifies each client transport by a connection ID, and writes to it once per event-loop
iteration. A client with more than `limits.MAX_PENDING_OUTPUT_BYTES` of unread output is a slow
consumer and is disconnected. A closing connection gets a grace period to read its remaining output.

A partitioned client's traffic is dropped in both directions while the connection stays open. That
leaves a gap in the byte stream, so the connection is closed when the partition heals.
"""

import asyncio
from collections.abc import Callable

from kvcore import limits
from kvcore.limits import SECOND_NS
from kvcore.node.io import ClientClosed, ClientConnected, ClientData, Event

SLOW_CONSUMER = b"-ERR 'Slow Consumer'\r\n"
ALL_CLIENTS = "*"


class Clients:
    """A server's client connections, whose events are passed to `on_event`."""

    def __init__(self, loop: asyncio.AbstractEventLoop, on_event: Callable[[Event], None]) -> None:
        self._loop = loop
        self._on_event = on_event
        self._transports: dict[int, asyncio.Transport] = {}
        self._address_by_conn: dict[int, str] = {}
        self._grace_timers: dict[int, asyncio.TimerHandle] = {}  # sockets still flushing output
        self._partitioned: dict[int, asyncio.Transport] = {}
        self._partitioned_addresses: tuple[str, ...] = ()
        self._sockets = 0
        self._last_conn = 0
        self._paused = False
        self._stalled: frozenset[int] = frozenset()
        self.slow_consumers = 0

    @property
    def sockets(self) -> int:
        """The number of open client sockets, including those that are closing."""
        return self._sockets

    # Socket events.

    def on_client_connected(self, transport: asyncio.Transport) -> int:
        """Register a new client and return its connection ID."""
        self._last_conn += 1
        self._sockets += 1
        conn = self._last_conn
        peer = transport.get_extra_info("peername") or ("", 0)
        self._address_by_conn[conn] = f"{peer[0]}:{peer[1]}"
        if self._is_partitioned(conn):
            self._partitioned[conn] = transport
            return conn
        self._transports[conn] = transport
        if self._paused:
            transport.pause_reading()
        self._on_event(ClientConnected(conn, str(peer[0]), int(peer[1])))
        return conn

    def on_client_upgraded(self, conn: int, transport: asyncio.Transport) -> bool:
        """Switch a client to its TLS transport, or return False if it has already been closed."""
        if conn not in self._transports:
            return False
        self._transports[conn] = transport
        if self._paused:
            transport.pause_reading()
        return True

    def on_client_data(self, conn: int, data: bytes) -> bool:
        """Forward data from a client, or return False if the client is closed or partitioned."""
        if conn in self._partitioned or conn not in self._transports:
            return False
        self._on_event(ClientData(conn, data))
        return True

    def on_client_closed(self, conn: int, reason: str) -> None:
        """Handle the closing of a client's socket by either side."""
        self._sockets -= 1
        self._address_by_conn.pop(conn, None)
        if (grace := self._grace_timers.pop(conn, None)) is not None:
            grace.cancel()
        if conn not in self._partitioned:  # otherwise reported when the partition heals
            self._report_closed(conn, reason)

    def _report_closed(self, conn: int, reason: str) -> None:
        if self._transports.pop(conn, None) is not None:
            self._on_event(ClientClosed(conn, reason))

    # Driver commands.

    def write(self, conn: int, data: bytes) -> None:
        """Send data to a client, unless it is closed, partitioned or a slow consumer."""
        transport = self._transports.get(conn)
        if transport is None or conn in self._partitioned:
            return
        if transport.get_write_buffer_size() <= limits.MAX_PENDING_OUTPUT_BYTES:
            transport.write(data)
            return
        self.slow_consumers += 1
        transport.write(SLOW_CONSUMER)
        self._close(conn, transport)
        self._loop.call_soon(self._report_closed, conn, "Slow Consumer")

    def close(self, conn: int) -> None:
        """Close a connection that the node has already dropped."""
        transport = self._transports.pop(conn, None)
        if transport is not None and conn not in self._partitioned:
            self._close(conn, transport)

    def _close(self, conn: int, transport: asyncio.Transport) -> None:
        """Close after flushing pending output, or abort when the grace period expires."""
        transport.close()
        grace = limits.CLOSE_GRACE_NS / SECOND_NS
        self._grace_timers[conn] = self._loop.call_later(grace, transport.abort)

    def pause(self, conn: int) -> None:
        """Stop reading from one client."""
        if conn in self._transports:
            self._transports[conn].pause_reading()

    def resume(self, conn: int) -> None:
        """Resume reading from a client, unless it is stalled or all clients are paused."""
        if conn in self._transports and not self._paused and conn not in self._stalled:
            self._transports[conn].resume_reading()

    def stall(self, conns: tuple[int, ...]) -> None:
        """Stop reading from these clients, and resume any others that were stalled."""
        if not (conns or self._stalled):
            return
        before, self._stalled = self._stalled, frozenset(conns)
        for conn in self._stalled - before:
            self.pause(conn)
        for conn in before - self._stalled:
            self.resume(conn)

    def set_paused(self, *, paused: bool) -> None:
        """Pause or resume reading from all clients."""
        if paused == self._paused:
            return
        self._paused = paused
        for conn in self._transports:
            if paused:
                self.pause(conn)
            else:
                self.resume(conn)

    def close_all(self) -> None:
        """Close every client connection after flushing its output."""
        for transport in self._transports.values():
            transport.close()

    def abort(self) -> None:
        """Abort the remaining client connections, discarding unsent output."""
        for transport in [*self._transports.values(), *self._partitioned.values()]:
            transport.abort()

    # Partitions.

    def cut(self, addresses: tuple[str, ...]) -> None:
        """Partition the clients at these addresses, replacing any earlier partition.

        `ALL_CLIENTS` matches every client, including those that connect later.
        """
        self.heal()
        self._partitioned_addresses = addresses
        for conn, transport in self._transports.items():
            if self._is_partitioned(conn):
                self._partitioned[conn] = transport

    def heal(self) -> None:
        """Heal the partition, and close the affected connections so that clients reconnect."""
        healed, self._partitioned = self._partitioned, {}
        self._partitioned_addresses = ()
        for conn, transport in healed.items():
            transport.abort()
            if conn not in self._address_by_conn:  # closed during the partition
                self._report_closed(conn, "Client Closed")

    def _is_partitioned(self, conn: int) -> bool:
        return (
            ALL_CLIENTS in self._partitioned_addresses
            or self._address_by_conn.get(conn, "") in self._partitioned_addresses
        )
