"""Listening sockets, and the asyncio protocol for client connections.

The socket is bound before anything else is opened, so that a port conflict fails early and `-p -1`
knows its port before the server announces it.

Connections use `asyncio.Protocol` instead of streams. Passing data from a callback straight to the
driver is several times faster than a task that awaits a reader.
"""

import asyncio
import errno
import json
import socket
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, cast

from kvcore.node.config import NodeConfig
from kvcore.server.acceptor import Acceptor
from kvcore.server.driver import Driver

MAX_BACKLOG = 1024  # length of the kernel's accept queue
_BIND_ATTEMPTS = 100  # to find a port that is free on both IPv4 and IPv6
_OTHER_FAMILY = {"127.0.0.1": "::1", "localhost": "::1", "0.0.0.0": "::", "": "::", "::": "0.0.0.0"}  # noqa: S104


class ListenError(Exception):
    """The server cannot listen on an address."""


class Listener:
    """The listening sockets (IPv4, IPv6 or both) of one port."""

    def __init__(self, *sockets: socket.socket) -> None:
        self._sockets = sockets
        self._servers: list[asyncio.Server | Acceptor] = []
        self._limit: tuple[int, Callable[[str], None]] | None = None

    @property
    def port(self) -> int:
        """The bound port number."""
        return int(self._sockets[0].getsockname()[1])

    def limit(self, max_sockets: int, warn: Callable[[str], None]) -> None:
        """Cap the open connections, and `warn` when new ones must wait. Call before `accept`."""
        self._limit = (max_sockets, warn)

    async def accept(
        self, make_protocol: Callable[[], asyncio.BaseProtocol], **options: Any
    ) -> None:
        """Start accepting connections. `options` are those of `loop.create_server`."""
        loop = asyncio.get_running_loop()
        if self._limit is not None:
            connect = partial(loop.connect_accepted_socket, make_protocol, **options)
            self._servers.append(Acceptor(self._sockets, connect, *self._limit))
            return
        for sock in self._sockets:
            server = await loop.create_server(
                make_protocol, sock=sock, backlog=MAX_BACKLOG, **options
            )
            self._servers.append(server)

    def close(self) -> None:
        """Stop accepting connections. Existing connections stay open."""
        for server in self._servers:
            server.close()

    def release(self) -> None:
        """Close the listening sockets. This is idempotent and needs no event loop."""
        for sock in self._sockets:
            sock.close()


def bind(host: str, port: int, *, port_flag: str = "-p", host_flag: str = "-a") -> Listener:
    """Listen on an address. Port -1 selects any free port.

    Clients may resolve `localhost` to 127.0.0.1 or [::1], so the first also binds the second if
    IPv6 is available. The same applies to 0.0.0.0 and [::].

    Raises:
        ListenError: Binding failed. The message names the flag to change.
    """
    for _ in range(_BIND_ATTEMPTS):
        first = _listen(host, port, port_flag, host_flag)
        if host not in _OTHER_FAMILY:
            return Listener(first)
        try:
            second = _bind_socket(_OTHER_FAMILY[host], first.getsockname()[1])
        except OSError as error:
            if error.errno != errno.EADDRINUSE:  # no IPv6 here
                return Listener(first)
            first.close()
            if port > 0:
                raise _make_listen_error(
                    error, _OTHER_FAMILY[host], port, port_flag, host_flag
                ) from error
        else:
            return Listener(first, second)
    raise ListenError(f"can't listen on {format_address(host, port)}: no port is free")


def _listen(host: str, port: int, port_flag: str, host_flag: str) -> socket.socket:
    try:
        return _bind_socket(host, port)
    except OSError as error:
        raise _make_listen_error(error, host, port, port_flag, host_flag) from error


def _bind_socket(host: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host, max(port, 0)), family=family, backlog=MAX_BACKLOG)


def _make_listen_error(
    error: OSError, host: str, port: int, port_flag: str, host_flag: str
) -> ListenError:
    reason = _explain_bind_error(error, port_flag, host_flag)
    return ListenError(f"can't listen on {format_address(host, port)}: {reason}")


def _explain_bind_error(error: OSError, port_flag: str, host_flag: str) -> str:
    """Explain a bind error and its remedy, omitting the address that Python appends."""
    if error.errno == errno.EADDRINUSE:
        advice = "stop the process that uses it, or choose another port"
        return f"address already in use; {advice} with {port_flag}"
    if error.errno == errno.EACCES:
        advice = "ports below 1024 are privileged, so choose another"
        return f"permission denied; {advice} with {port_flag}"
    if error.errno == errno.EADDRNOTAVAIL:
        return f"this machine has no such address; choose another with {host_flag}"
    reason = (error.strerror or str(error)).lower()
    return f"{reason}; choose another address with {host_flag}"


def format_address(host: str, port: int) -> str:
    """Format `host:port` as in a URL, omitting a port that has not been chosen yet."""
    address = f"[{host}]" if ":" in host else host
    return address if port < 0 else f"{address}:{port}"


def is_loopback(host: str) -> bool:
    """Return whether `host` is `localhost` or a loopback address."""
    return host in ("localhost", "::1") or host.startswith("127.")


class Connection(asyncio.Protocol):
    """A client connection that forwards its socket events to the driver."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._conn = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the new connection with the driver."""
        # uvloop's transports implement asyncio.Transport without subclassing it.
        self._transport = cast("asyncio.Transport", transport)
        self._conn = self._driver.on_client_connected(self._transport)

    def data_received(self, data: bytes) -> None:
        """Forward received data to the driver."""
        self._driver.on_client_data(self._conn, data)

    def eof_received(self) -> bool:
        """Close the connection once the current iteration's replies have been written."""
        asyncio.get_running_loop().call_soon(self._transport.close)
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the driver that the connection has closed."""
        self._driver.on_client_closed(self._conn, str(exc) if exc else "Client Closed")


def write_ports_file(
    directory: str, name: str, pid: int, config: NodeConfig, cluster: tuple[str, int] | None = None
) -> Path:
    """Write the server's URLs to a JSON file for scripts to discover, and return its path.

    `cluster` is the host and port for route connections.
    """
    ports = {"nats": [f"nats://{_format_local_address(config.host, config.port)}"]}
    if config.http_port:
        ports["monitoring"] = [
            f"http://{_format_local_address(config.http_host, config.http_port)}"
        ]
    if cluster is not None:
        ports["cluster"] = [f"nats://{_format_local_address(*cluster)}"]
    path = Path(directory) / f"{name}_{pid}.ports"
    temporary = path.with_suffix(".tmp")
    temporary.write_text(json.dumps(ports, separators=(",", ":")), encoding="utf-8")
    temporary.replace(path)
    return path


def _format_local_address(host: str, port: int) -> str:
    """Return an address at which local clients can reach a listener."""
    is_wildcard = host in ("0.0.0.0", "")  # noqa: S104 - only compared
    return format_address("127.0.0.1" if is_wildcard else host, port)
