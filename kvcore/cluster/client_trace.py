"""Trace the traffic between a notebook's clients and real servers.

Lessons print protocol frames from the simulator's trace. This module captures the same frames on
the client side, in the same format, with one line per chunk of bytes:

    1769... n1 receive conn=2 bytes=81 text='PUB $KV.flags.c …'

"receive" and "send" are the server's view, as in the simulator. The time is this machine's clock,
in nanoseconds. What happens inside a server (syncs, votes) is not recorded.
"""

import re
import time
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any

from nats.aio.client import Client

from kvcore.cluster.recording_client import OperationLog, RecordingClient
from kvcore.trace import Field, Trace

_TEXT_BYTES = 200  # per chunk, as in the simulator
_MAX_LINES = 200_000  # later traffic is not recorded
_SECRET = re.compile(rb'("(?:pass|auth_token|sig|jwt)": ?)"(?:\\.|[^"\\])*"')


class ClientTrace:
    """An ordered trace of the traffic of all of a cluster's clients."""

    def __init__(self) -> None:
        self._lines: list[str] = []
        self._text = ""
        self._count = 0
        self._connections = 0

    def text(self) -> str:
        """Return the trace, one record per line. It is append-only, so offsets stay valid."""
        if self._lines:
            self._text += "".join(self._lines)
            self._lines.clear()
        return self._text

    def create_client(self, operations: OperationLog) -> Client:
        """Create an unconnected nats-py client whose traffic is recorded."""
        return TracedClient(self, operations)

    def next_connection_id(self) -> int:
        """Return the next unused connection ID."""
        self._connections += 1
        return self._connections

    def record_chunk(self, server: str, kind: str, conn: int, data: bytes) -> None:
        """Append one chunk of bytes to the trace."""
        if not data or self._count == _MAX_LINES:
            return
        self._count += 1
        shown = _SECRET.sub(rb'\1"..."', data) if data.startswith(b"CONNECT ") else data
        text = shown[:_TEXT_BYTES].decode("utf-8", "backslashreplace")
        fields: dict[str, Field] = {"conn": conn, "bytes": len(data), "text": text}
        self._lines.append(Trace(time.time_ns(), server, kind, fields).line() + "\n")


class TracedClient(RecordingClient):
    """A nats-py client that wraps each new transport to record its traffic."""

    def __init__(self, trace: ClientTrace, operations: OperationLog) -> None:
        self._trace = trace
        self._tapped: Any = None
        super().__init__(operations)

    @property
    def _transport(self) -> Any:
        return self._tapped

    @_transport.setter
    def _transport(self, transport: Any) -> None:
        self._tapped = transport
        if transport is not None:
            self._tap(transport, self._trace.next_connection_id())

    def _tap(self, transport: Any, conn: int) -> None:
        write, writelines = transport.write, transport.writelines

        def record_chunk(kind: str, data: bytes) -> None:
            self._trace.record_chunk(self._server_info.get("server_name", "?"), kind, conn, data)

        def record_write(payload: bytes) -> None:
            record_chunk("receive", payload)
            write(payload)

        def record_writelines(payloads: Iterable[bytes]) -> None:
            chunks = list(payloads)
            record_chunk("receive", b"".join(chunks))
            writelines(chunks)

        async def record_read(method: Callable[..., Awaitable[bytes]], *args: int) -> bytes:
            data = await method(*args)
            record_chunk("send", data)
            return data

        transport.write, transport.writelines = record_write, record_writelines
        transport.read = partial(record_read, transport.read)
        transport.readline = partial(record_read, transport.readline)
