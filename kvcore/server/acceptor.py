"""Accept connections up to a limit, so that a flood can't take the store's file descriptors.

`loop.create_server` accepts everything in the backlog before a protocol can refuse any of it, and
it hides sockets that are still in a TLS handshake. This accept loop counts every socket from
`accept` to `close`. At the limit, connections wait in the kernel's backlog, which costs the process
no descriptor.
"""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from weakref import WeakSet

_RETRY_S = 0.02
_WARNING_INTERVAL_S = 60.0
_MAX_ACCEPTS = 64  # accepts per event-loop iteration


class Acceptor:
    """The accept loop of one port. It runs from construction until `close`."""

    def __init__(
        self,
        listening: Sequence[socket.socket],
        connect: Callable[[socket.socket], Awaitable[object]],
        max_sockets: int,
        warn: Callable[[str], None],
    ) -> None:
        self._listening = listening
        self._connect = connect
        self._max_sockets = max_sockets
        self._warn = warn
        self._loop = asyncio.get_running_loop()
        self._accepted: WeakSet[socket.socket] = WeakSet()
        self._connecting: set[asyncio.Task[None]] = set()
        self._retry: asyncio.TimerHandle | None = None
        self._next_warning = self._loop.time()
        for sock in listening:
            sock.settimeout(0)
        self._resume()

    def close(self) -> None:
        """Close the listening sockets and end pending handshakes. Other connections stay open."""
        self._pause()
        for task in self._connecting:
            task.cancel()
        for sock in self._listening:
            sock.close()
        self._listening = ()

    def _resume(self) -> None:
        for sock in self._listening:
            self._loop.add_reader(sock.fileno(), self._accept, sock)

    def _pause(self) -> None:
        if self._retry is not None:
            self._retry.cancel()
        for sock in self._listening:
            self._loop.remove_reader(sock.fileno())

    def _accept(self, listening: socket.socket) -> None:
        free_slots = self._count_free_slots()
        if not free_slots:
            self._back_off(f"it uses all {self._max_sockets} of its file descriptors")
        for _ in range(min(free_slots, _MAX_ACCEPTS)):
            try:
                sock, _ = listening.accept()
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError as error:
                self._back_off(str(error.strerror))
                return
            self._accepted.add(sock)
            task = self._loop.create_task(self._set_up(sock))
            self._connecting.add(task)
            task.add_done_callback(self._connecting.discard)

    def _count_free_slots(self) -> int:
        if len(self._accepted) >= self._max_sockets:
            self._accepted -= {sock for sock in self._accepted if sock.fileno() < 0}
        return self._max_sockets - len(self._accepted)

    async def _set_up(self, sock: socket.socket) -> None:
        with suppress(OSError):  # the peer disconnected or failed the TLS handshake
            sock.settimeout(0)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await self._connect(sock)

    def _back_off(self, reason: str) -> None:
        self._pause()
        self._retry = self._loop.call_later(_RETRY_S, self._resume)
        if self._loop.time() >= self._next_warning:
            self._next_warning = self._loop.time() + _WARNING_INTERVAL_S
            port = self._listening[0].getsockname()[1]
            self._warn(
                f"New connections to port {port} must wait: {reason}. "
                "Close idle connections, and check the open file limit (ulimit -n)."
            )
