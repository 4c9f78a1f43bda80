"""The admin port, through which a server's owner injects network partitions.

To partition real processes on one machine, the server itself drops traffic to and from the given
peers and clients. It closes no connections, so both ends see silence, as with a failed switch.

The port is opened only with `--admin`, on an ephemeral loopback port. Each request must include a
token from a file that only the server's owner can read. Requests and replies are one line of JSON:

    {"token": …, "do": "cut", "peers": ["n2"], "clients": ["*"]}       ──▶  {"ok": true, …}
    {"token": …, "do": "heal"}      {"token": …, "do": "status"}

`cut` replaces any earlier partition. Peers are identified by name, and clients by `host:port`, or
`*` for all.
"""

import asyncio
import hmac
import json
import os
import secrets
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

from kvcore import limits
from kvcore.limits import SECOND_NS
from kvcore.nats.json_text import loads
from kvcore.server.clients import Clients
from kvcore.server.listener import Listener
from kvcore.server.mesh import Mesh
from kvcore.storage.files import write_private_file

_REPLY_TIMEOUT_S = 2.0  # enough for any server that is not paused


class AdminError(Exception):
    """The server rejected an admin command or did not reply."""


class Admin:
    """A server's admin port. `open` creates its token file, and `close` removes it."""

    def __init__(self, server: str, clients: Clients, mesh: Mesh | None) -> None:
        self._server = server
        self._clients = clients
        self._mesh = mesh
        self._token = secrets.token_hex(32)
        self._listener: Listener | None = None
        self._path: Path | None = None
        self._handlers: dict[asyncio.Task[None], None] = {}

    async def open(self, directory: str, warn: Callable[[str], None]) -> Path:
        """Start listening, write the port and token to a file in `directory`, and return its path.

        Raises:
            OSError: The port cannot be opened or the file cannot be written.
        """
        self._listener = Listener(socket.create_server(("127.0.0.1", 0)))
        self._listener.limit(limits.MAX_ADMIN_CONNECTIONS, warn)
        await self._listener.accept(self._make_protocol)
        port = self._listener.port
        self._path = Path(directory) / f"kvcore_{os.getpid()}.admin"
        write_private_file(self._path, json.dumps({"port": port, "token": self._token}))
        return self._path

    def close(self) -> None:
        """Stop listening, remove the token file and cancel pending requests."""
        if self._listener is not None:
            self._listener.close()
        if self._path is not None:
            self._path.unlink(missing_ok=True)
        for task in list(self._handlers):
            task.cancel()

    def _make_protocol(self) -> asyncio.BaseProtocol:
        reader = asyncio.StreamReader(limit=limits.MAX_ADMIN_LINE_BYTES)
        return asyncio.StreamReaderProtocol(reader, self._handle_connection)

    async def _handle_connection(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._handlers[task] = None
        try:
            async with asyncio.timeout(limits.ADMIN_TIMEOUT_NS / SECOND_NS):
                reply = self.handle_command(await reader.readline())
                writer.write(json.dumps(reply).encode() + b"\n")
                await writer.drain()
        except (OSError, ValueError):  # includes timeouts and overlong lines
            pass
        finally:
            writer.close()
            del self._handlers[task]

    def handle_command(self, line: bytes) -> dict[str, Any]:
        """Authenticate and execute one JSON admin command, and return the reply."""
        try:
            command = loads(line)
        except ValueError:
            return {"error": "invalid JSON"}
        if not isinstance(command, dict):
            return {"error": "expected a JSON object"}

        # A constant-time comparison keeps the response time from revealing part of the token.
        token = command.get("token")
        if not isinstance(token, str) or not hmac.compare_digest(
            token.encode("utf-8", "replace"), self._token.encode()
        ):
            return {"error": "wrong token"}

        match command.get("do"):
            case "cut":
                peers, clients = (
                    _parse_names(command.get("peers")),
                    _parse_names(command.get("clients")),
                )
                if peers is None or clients is None:
                    return {"error": "peers and clients must be lists of names"}
                if peers and self._mesh is None:
                    return {"error": "a standalone server has no peers"}
                if self._mesh is not None:
                    self._mesh.cut(peers)
                self._clients.cut(clients)
            case "heal":
                if self._mesh is not None:
                    self._mesh.heal()
                self._clients.heal()
            case "status":
                pass
            case _:
                return {"error": "'do' must be cut, heal or status"}

        peers = self._mesh.peers if self._mesh is not None else ()
        return {"ok": True, "server": self._server, "peers": list(peers)}


def _parse_names(value: object) -> tuple[str, ...] | None:
    if value is None:
        return ()
    if not isinstance(value, list) or not all(isinstance(name, str) for name in value):
        return None
    return tuple(value)


def send_admin_command(file: Path, do: str, **fields: Any) -> dict[str, Any]:
    """Send the command `do` to the server that wrote the admin `file`, and return its reply.

    Raises:
        AdminError: The server is unreachable or rejects the command.
    """
    try:
        endpoint = json.loads(file.read_text(encoding="utf-8"))
        address = ("127.0.0.1", int(endpoint["port"]))
        with socket.create_connection(address, timeout=_REPLY_TIMEOUT_S) as connection:
            line = json.dumps({"token": endpoint["token"], "do": do, **fields})
            connection.sendall(line.encode() + b"\n")
            with connection.makefile("rb") as lines:
                reply_line = lines.readline()
    except (OSError, ValueError, KeyError) as error:
        raise AdminError(f"{file.name}: the server is not responding ({error})") from error
    reply = json.loads(reply_line) if reply_line else {"error": "the server closed the connection"}
    if "error" in reply:
        raise AdminError(f"{file.name}: {reply['error']}")
    return dict(reply)
