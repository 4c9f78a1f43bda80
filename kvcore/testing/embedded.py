"""An in-process NATS server for tests that starts in milliseconds.

It behaves like `kvcore serve`. Its connections, port and files are closed when the `with` block
exits, even after an exception. To inject faults such as power cuts, use `kvcore.lab.Cluster.sim`.
"""

import asyncio
import logging
import os
import threading
import weakref
from collections.abc import Callable, Coroutine
from contextlib import suppress
from pathlib import Path
from random import Random
from types import TracebackType
from typing import Self

from kvcore.limits import Nanos
from kvcore.node.io import Effects, Event
from kvcore.node.node import Node
from kvcore.portable import keep_wakeup_fd
from kvcore.server.config.flags import FlagValue
from kvcore.server.config.node_config import build_node_config
from kvcore.server.config.settings import Settings, read
from kvcore.server.driver import Driver, DriverOptions, SystemClock
from kvcore.server.listener import Connection, bind
from kvcore.server.secrets import require_libraries
from kvcore.server.tls import TlsAcceptor
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Storage, StorageError
from kvcore.storage.files import OsFileSystem
from kvcore.storage.memory import MemoryStorage

_POLL_SECONDS = 0.001
_MAX_POLLS = 200  # limits the wait for clients to read their final replies


class ServerFailedError(Exception):
    """The embedded server failed, for example because of a storage error.

    Example:
        >>> try:
        ...     with kvcore.testing.server("data") as server:
        ...         run_my_client(server.url)
        ... except kvcore.testing.ServerFailedError as error:
        ...     print(error)
    """


def server(
    store: str | Path | None = None,
    *,
    port: int = 0,
    jetstream: bool = True,
    user: str = "",
    password: str = "",
    token: str = "",
    config: str | Path | None = None,
) -> "EmbeddedServer":
    """Create a server that runs for the duration of a `with` or `async with` block.

    Args:
        store: A data directory, created if missing. Writes are then acknowledged after fsync and
            survive a restart. By default, all streams are kept in memory.
        port: The client port, or 0 for any free port.
        jetstream: Whether to enable JetStream.
        user: The user name that clients must provide.
        password: The password for `user`.
        token: The token that clients must provide.
        config: A configuration file for users, permissions, TLS and limits. Its port and store
            directory are ignored.

    Raises:
        SettingsError: The settings are invalid.
        ListenError: On entering the block, the port cannot be bound.
        StorageError: On entering the block, the store cannot be opened.

    Example:
        >>> async with kvcore.testing.server() as server:
        ...     nc = await nats.connect(server.url)
        ...     await nc.close()
    """
    flags: dict[str, FlagValue] = {"host": "127.0.0.1", "port": port or -1}
    if user:
        flags |= {"user": user, "password": password}
    if token:
        flags["token"] = token
    if config is not None:
        flags["config"] = str(config)
    if not jetstream:
        flags["no_jetstream"] = True
    flags["store_dir"] = str(store) if store is not None else ""
    settings = read(flags, "kvcore", os.environ)
    require_libraries(settings.users, settings.nkeys, settings.token)
    return EmbeddedServer(settings, is_durable=store is not None and settings.jetstream)


class EmbeddedServer:
    """A single-use context manager that runs a server. Create one with `server`.

    `async with` runs it on the caller's event loop, and `with` on a background thread.

    Example:
        >>> with kvcore.testing.server() as server:
        ...     print(server.url)
    """

    def __init__(self, settings: Settings, *, is_durable: bool) -> None:
        self._settings = settings
        self._is_durable = is_durable
        self._running: _Running | None = None
        self._thread: threading.Thread | None = None
        self._loop: asyncio.AbstractEventLoop | None = None

    @property
    def port(self) -> int:
        """The client port on 127.0.0.1, or 0 before the server starts."""
        return self._running.port if self._running is not None else 0

    @property
    def url(self) -> str:
        """The URL for clients."""
        scheme = "tls" if self._settings.tls is not None else "nats"
        return f"{scheme}://127.0.0.1:{self.port}"

    def __repr__(self) -> str:
        return f"<kvcore.testing.EmbeddedServer {self.url}>"

    # On the caller's loop.

    async def __aenter__(self) -> Self:
        if self._running is not None:
            raise RuntimeError("a server can be entered only once; create a new one")
        self._running = running = _Running(self._settings)
        # Closes port and files even if the block is never left, as when the test's loop was closed.
        self._release_resources = weakref.finalize(self, running.release)
        try:
            await running.start(is_durable=self._is_durable)
        except BaseException:
            self._release_resources()
            raise
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        assert self._running is not None
        try:
            await self._running.shut_down()
        finally:
            self._release_resources()
        if self._running.failures:
            raise ServerFailedError(self._running.failures[0]) from error

    # On a background thread.

    def __enter__(self) -> Self:
        with keep_wakeup_fd():
            self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="kvcore", daemon=True)
        self._thread.start()
        try:
            self._wait_for(self.__aenter__())
        except BaseException:
            self._stop_thread()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        try:
            self._wait_for(self.__aexit__(kind, error, trace))
        finally:
            self._stop_thread()

    def _wait_for(self, coroutine: Coroutine[object, object, object]) -> None:
        assert self._loop is not None
        asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    def _stop_thread(self) -> None:
        assert self._loop is not None
        assert self._thread is not None
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        with keep_wakeup_fd():
            self._loop.close()


class _Running:
    """The port, files and tasks of a running server.

    It has no reference to `EmbeddedServer`, so that an abandoned `EmbeddedServer` is collected
    and releases them.
    """

    def __init__(self, settings: Settings) -> None:
        self.failures: list[str] = []
        self._settings = settings
        self._loop = asyncio.get_running_loop()
        self._listener = bind(settings.host, settings.port)
        self.port: int = self._listener.port
        self._stores: dict[str, Storage] = {"file": MemoryStorage(), "memory": MemoryStorage()}
        self._driver: Driver | None = None
        self._tls_acceptor: TlsAcceptor | None = None

    async def start(self, *, is_durable: bool) -> None:
        """Recover the store and start accepting clients."""
        settings, clock = self._settings, SystemClock()
        if is_durable:
            self._stores["file"] = AppendFile(OsFileSystem(settings.store_dir))
        seed = int.from_bytes(os.urandom(8), "big")
        node = Node(build_node_config(settings, self.port), self._stores, Random(seed), clock())
        core = _FailFastNode(node)
        self._driver = driver = Driver(
            self._loop,
            core,
            self._stores,
            clock,
            self.failures.append,
            options=DriverOptions(settings.sync if is_durable else "never", settings.sync_interval),
        )
        core.on_failure = driver.fail

        try:
            await driver.wait_until_synced(settings.store_dir, logging.getLogger(__name__).warning)
        except asyncio.CancelledError:
            if self.failures:
                raise ServerFailedError(self.failures[0]) from None
            raise

        if settings.tls is None:
            await self._listener.accept(lambda: Connection(driver))
        else:
            self._tls_acceptor = TlsAcceptor(driver, settings.tls, lambda _note: None)
            await self._tls_acceptor.open(self._listener)

    async def shut_down(self) -> None:
        """Stop accepting clients, fsync, send the final replies and close the connections."""
        if self._loop.is_closed():
            return  # a graceful shutdown needs the event loop
        assert self._driver is not None
        self._listener.close()
        if self._tls_acceptor is not None:
            self._tls_acceptor.close()
        self._driver.finish()
        for _ in range(_MAX_POLLS):
            if self._driver.connections == 0:
                return
            await asyncio.sleep(_POLL_SECONDS)
        self._driver.abort()
        await asyncio.sleep(0)

    def release(self) -> None:
        """Close the port and files. This is idempotent and needs no event loop."""
        self._listener.release()
        if self._driver is not None:
            self._driver.stop_disk()
        for store in self._stores.values():
            with suppress(StorageError, OSError):  # its failure was reported before
                store.close()


class _FailFastNode:
    """A node wrapper that stops the server on an exception, so clients need not time out."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.on_failure: Callable[[str], object] = str  # set once there is a driver to stop

    def handle(self, event: Event, now: Nanos) -> None:
        try:
            self._node.handle(event, now)
        except Exception as error:
            self.on_failure(f"a bug in kvcore: {error!r}")
            raise

    def effects(self) -> Effects:
        try:
            return self._node.effects()
        except Exception as error:
            self.on_failure(f"a bug in kvcore: {error!r}")
            raise

    def deadline(self) -> Nanos | None:
        return self._node.deadline()
