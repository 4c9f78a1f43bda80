"""The simulated client network: listeners, connections, latency and partitions.

Each connection is a pair of transports (`transport.py`).

A port without a listener refuses connections immediately. A powered-off host does not respond, so
the client times out. A client partitioned from a server can still connect, but the connection then
goes silent, because the network only learns the client's name from its CONNECT line.

Servers are connected by `peer_links.py`.
"""

import asyncio
from collections.abc import Callable
from random import Random

from kvcore import limits
from kvcore.limits import Nanos
from kvcore.sim.errors import make_unsupported_error
from kvcore.sim.network.client_traffic import ClientTraffic
from kvcore.sim.network.transport import Channel, NetworkClock, Transport

_HIGHEST_CLIENT_PORT = 60_999


class SimulatedListener:
    """A listening port that implements a subset of `asyncio.Server`."""

    def __init__(self, network: "Network", address: tuple[str, int]) -> None:
        self._network = network
        self._address = address

    @property
    def sockets(self) -> tuple[()]:
        """An empty tuple, because a simulated listener has no real sockets."""
        return ()

    def is_serving(self) -> bool:
        """Return whether the listener accepts connections."""
        return self._address in self._network.listeners

    def close(self) -> None:
        """Stop accepting connections. Existing connections stay open."""
        self._network.listeners.pop(self._address, None)

    async def start_serving(self) -> None:
        """Do nothing: the listener accepts connections from its creation."""

    async def wait_closed(self) -> None:
        """Return immediately: a simulated listener closes synchronously."""


class Network:
    """The listeners and connections of one simulation."""

    def __init__(self, clock: NetworkClock, seed: str) -> None:
        self.clock = clock
        self._rng = Random(seed)
        self.listeners: dict[tuple[str, int], Callable[[], asyncio.BaseProtocol]] = {}
        self.powered_off: dict[str, None] = {}  # hosts
        self.names: dict[str, None] = {}  # hosts that exist, whether they listen or not
        self.partitioned: dict[tuple[str, str], None] = {}  # (client, host) pairs
        self.isolated_processes: set[str] = set()  # partitioned from all hosts
        self.client_names: dict[str, None] = {}  # of connections and processes, even closed ones
        self.request_watchers: list[Callable[[Transport], None]] = []  # before a client sends
        self._owners: dict[tuple[str, int], str] = {}
        self._open_transports: dict[Transport, None] = {}
        self._closed_in_partition: list[Transport] = []  # their data can still arrive
        self._client_port = 50_000
        self.traffic = ClientTraffic()
        self.has_latency = True

    def delay(self) -> Nanos:
        """Return a random one-way latency in nanoseconds."""
        if not self.has_latency:
            return 0
        return self._rng.randrange(limits.MIN_LINK_DELAY_NS, limits.MAX_LINK_DELAY_NS)

    def listen(
        self, factory: Callable[[], asyncio.BaseProtocol], host: str, port: int, owner: str = ""
    ) -> SimulatedListener:
        """Listen on a port, or on a free one if `port` is 0.

        Raises:
            OSError: The address is already in use.
        """
        port = port or self._allocate_port()
        address = (_normalize_host(host), port)
        if address in self.listeners:
            raise OSError(f"address already in use: {host}:{port}")
        self.names[address[0]] = None
        self.listeners[address] = factory
        self._owners[address] = owner or address[0]
        return SimulatedListener(self, address)

    async def connect(
        self, factory: Callable[[], asyncio.BaseProtocol], host: str, port: int
    ) -> tuple[Transport, asyncio.BaseProtocol]:
        """Open a connection in one round trip, or block forever if the host is powered off.

        Raises:
            ConnectionRefusedError: The port has no listener.
            NotSupportedError: The host is not part of the simulation.
        """
        address = (_normalize_host(host), port)
        if address[0] not in self.names and address[0] != "localhost":
            raise make_unsupported_error(f"host {host!r}")
        await self._sleep(self.delay() + self.delay())
        if address[0] in self.powered_off:
            await self.clock.create_future()  # never completes; the caller must time out
        if address not in self.listeners:
            raise ConnectionRefusedError(111, f"Connect call failed ({host!r}, {port})")
        client_address = ("127.0.0.1", self._allocate_port())
        protocol = factory()
        client = Transport(self, protocol, client_address, address)
        server = Transport(self, self.listeners[address](), address, client_address)
        client.other, server.other = server, client
        client.out = server.into = Channel(self, server.receive_data)
        server.out = client.into = Channel(self, client.receive_data)
        client.out.on_drain, server.out.on_drain = client.resume_writer, server.resume_writer
        client.server = self._owners[address]
        self.traffic.observe(client, client.out, client.into)
        self._open_transports[client] = self._open_transports[server] = None
        server.get_protocol().connection_made(server)
        protocol.connection_made(client)
        return client, protocol

    def cut(self, partitioned: dict[tuple[str, str], None]) -> None:
        """Partition exactly these (client, host) pairs, and heal all others."""
        self.partitioned = partitioned
        for transport in [*self._closed_in_partition, *self._open_transports]:
            is_partitioned = self._is_partitioned(transport)
            if is_partitioned and not transport.is_cut:
                transport.partition()
            elif transport.server and transport.is_cut and not is_partitioned:
                transport.heal()
        self._closed_in_partition = [end for end in self._closed_in_partition if end.is_cut]

    def reset_partitioned(self) -> None:
        """Reset the partitioned connections, so that their delayed data never arrives."""
        while self._closed_in_partition:
            self._closed_in_partition.pop().out.cut()
        for transport in self._open_transports:
            if transport.server and transport.is_cut:
                transport.reset_both_ends()

    def register_client_name(self, transport: Transport, name: str) -> None:
        """Record the name from a client's CONNECT, and apply any partition that affects it."""
        transport.client = name or transport.process
        if name:
            self.client_names[name] = None
        if self._is_partitioned(transport):
            transport.partition()

    def assign_process(self, transport: Transport, process: str) -> None:
        """Record which application process opened a connection, and apply its partitions."""
        transport.process = process
        self.register_client_name(transport, process)

    def _is_partitioned(self, transport: Transport) -> bool:
        return (
            (transport.client, transport.server) in self.partitioned
            or (transport.process, transport.server) in self.partitioned
            or transport.process in self.isolated_processes
        )

    def forget(self, transport: Transport) -> None:
        """Stop tracking a closed transport."""
        self._open_transports.pop(transport, None)
        if transport.server and transport.is_cut:
            self._closed_in_partition.append(transport)

    def close(self) -> None:
        """Abort all open connections without waiting for delivery."""
        self.listeners.clear()
        for transport in list(self._open_transports):
            transport.abort()

    async def _sleep(self, nanos: Nanos) -> None:
        done = self.clock.create_future()

        def wake() -> None:
            if not done.done():
                done.set_result(None)

        timer = self.clock.at(self.clock.now + nanos, wake)
        try:
            await done
        finally:
            timer.cancel()

    def _allocate_port(self) -> int:
        self._client_port = (
            50_001 if self._client_port >= _HIGHEST_CLIENT_PORT else (self._client_port + 1)
        )
        return self._client_port


def _normalize_host(host: str) -> str:
    return "localhost" if host in ("127.0.0.1", "::1", "0.0.0.0", "") else host  # noqa: S104
