"""Start one real server process, either kvcore or nats-server.

    with running("kvcore") as server:
        nc = await nats.connect(server.url)

Unlike `Cluster.processes`, this adds no flags for fault injection, and it accepts any command,
configuration file and store directory.
"""

import atexit
import re
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from typing import Any

import psutil
import pytest

from kvcore.cluster.local.server_process import SERVE_COMMAND, ServerProcess
from kvcore.cluster.local.watchdog import Watchdog
from kvcore.server.log import FAILED_REQUEST
from tests.support.require import program
from tests.support.wait import eventually

KINDS = ("kvcore", "nats-server")
# Runs a test once per kind of server. The nats-server run can't detect a regression in kvcore,
# so `repeat` leaves it to `make test-repeats`.
KIND_PARAMS = ("kvcore", pytest.param("nats-server", marks=[pytest.mark.nats, pytest.mark.repeat]))


class ServerFailedError(AssertionError):
    """The server exited before it logged an expected line."""


def command(kind: str) -> list[str]:
    """Return the command that starts a server of this kind with JetStream enabled."""
    return [program("nats-server"), "-js"] if kind == "nats-server" else list(SERVE_COMMAND)


def is_running(pid: int) -> bool:
    """Return whether the process exists and is not a zombie."""
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


@cache
def _get_watchdog() -> Watchdog:
    watchdog = Watchdog(Path(tempfile.mkdtemp(prefix="kvcore-logs-")))
    atexit.register(watchdog.end)
    return watchdog


class ServerUnderTest(ServerProcess):
    """One run of a server. Call `kill` or `stop` in the end, even if it has already exited."""

    def __init__(self, kind: str, store: Path, name: str, port: int) -> None:
        watchdog = _get_watchdog()
        # The log is kept away from the store, because some tests fill the store's disk.
        log_directory = Path(tempfile.mkdtemp(dir=watchdog.directory))
        super().__init__(name, log_directory, (), port, environment=watchdog.environment)
        self.kind, self.store, self.host = kind, store, ""

    @property
    def url(self) -> str:
        return f"nats://{self.host}:{self.port}"

    @property
    def lines(self) -> list[str]:
        """The complete lines that the server has logged so far."""
        return self.read_log().split("\n")[:-1]

    def wait_for(self, pattern: str) -> str:
        """Return the first log line that matches, or raise `ServerFailedError`."""

        def find_line() -> str:
            return next((line for line in self.lines if re.search(pattern, line)), "")

        eventually(
            lambda: find_line() or self.status == "crashed", what=f"{self.name} logs {pattern!r}"
        )
        if line := find_line():
            return line
        raise ServerFailedError("\n".join([f"{self.kind} exited. Its log:", *self.lines[-40:]]))

    def stop(self) -> int:
        """Send SIGTERM and return the exit code."""
        super().stop()
        return self.process.returncode

    def rss(self) -> int:
        """Return the resident memory in bytes."""
        return psutil.Process(self.pid).memory_info().rss


def start(
    kind: str,
    store: Path,
    *flags: str,
    argv: Sequence[str] | None = None,
    config: str | None = None,
    name: str = "interop",
    port: int = -1,
) -> ServerUnderTest:
    """Start a server on `store` and wait until it accepts clients.

    `argv` replaces the server's command. `config` is the text of a configuration file. If it
    contains `%STORE%`, the store directory is substituted there instead of passed as a flag.
    """
    if config is not None:
        path = store.parent / f"{store.name}.conf"
        path.write_text(config.replace("%STORE%", str(store)))
        flags = ("-c", str(path), *flags)
    if config is None or "%STORE%" not in config:
        flags = ("-sd", str(store), *flags)
    server = ServerUnderTest(kind, store, name, port)
    with ExitStack() as on_failure:
        on_failure.callback(server.kill)
        server.spawn(argv or command(kind), flags)
        address = server.wait_for("Listening for client connections on").split()[-1]
        host, _, bound_port = address.rpartition(":")
        server.host, server.port = host, int(bound_port)
        server.wait_for("Server is ready")
        on_failure.pop_all()
    return server


@contextmanager
def running(
    kind: str, *flags: str, store: Path | None = None, **options: Any
) -> Iterator[ServerUnderTest]:
    """Run a server during a `with` block, on a temporary store unless one is given.

    The block fails if the server logged a bug in a request handler.
    """
    with tempfile.TemporaryDirectory(prefix="kvcore-test-") as directory:
        server = start(kind, store or Path(directory) / "store", *flags, **options)
        try:
            yield server
        finally:
            server.kill()
        assert FAILED_REQUEST not in server.read_log(), "\n".join(server.lines[-40:])
