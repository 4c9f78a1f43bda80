"""Manage one `kvcore serve` child process.

The server watches a pipe from this process (`--parent-fd`) and exits when it closes, however this
process ends. It runs in its own session, so interrupting a cell does not interrupt it.

The server reports each log's synced length to a file (`--synced-fd`), so that a power cut can
truncate the log at a random point after it. It also accepts admin commands (`--admin`), such as
dropping a peer's traffic.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from random import Random
from signal import SIGCONT, SIGKILL, SIGSTOP, Signals
from typing import Any

from kvcore.cluster.local.watchdog import Watchdog
from kvcore.cluster.programs import environment
from kvcore.server.admin import AdminError, send_admin_command
from kvcore.server.sync_report import truncate_unsynced

SERVE_COMMAND = (sys.executable, "-P", "-m", "kvcore.cli.main", "serve")
_STOP_SECONDS = 60.0  # after this, the server is considered hung
_FREEZE_SECONDS = 10.0


class ServerProcess:
    """A restartable server process, with its data directory and client port."""

    def __init__(
        self,
        name: str,
        directory: Path,
        flags: Sequence[str],
        port: int = -1,
        *,
        watchdog: Watchdog | None = None,
    ) -> None:
        self.name = name
        self.port = port
        self.paused = False
        self.directory = directory
        self._flags = flags
        self._watchdog = watchdog
        self.process: subprocess.Popen[bytes] | None = None
        self._lifeline = -1

    @property
    def status(self) -> str:
        """The process status: "up", "paused" or "crashed"."""
        if self.process is None or self.process.poll() is not None:
            return "crashed"
        return "paused" if self.paused else "up"

    @property
    def pid(self) -> int:
        """The process ID, or 0 if the server was never started."""
        return self.process.pid if self.process is not None else 0

    def start(self) -> None:
        """Start the process without waiting; poll `ready` until it accepts clients."""
        assert self.status == "crashed", f"{self.name} is already running"
        self.directory.mkdir(exist_ok=True, mode=0o700)
        store = self.directory / "store"
        self._launch(["-sd", str(store), "--ports_file_dir", str(self.directory), *self._flags])

    def _launch(self, flags: Sequence[str]) -> None:
        if self._lifeline >= 0:
            os.close(self._lifeline)
        parent_fd, self._lifeline = os.pipe()
        synced_fd = os.open(self.directory / "synced", os.O_RDWR | os.O_CREAT, 0o600)
        control_flags = ["--parent-fd", str(parent_fd), "--synced-fd", str(synced_fd), "--admin"]
        try:
            self.spawn(SERVE_COMMAND, [*control_flags, *flags], (parent_fd, synced_fd))
        finally:
            os.close(parent_fd)
            os.close(synced_fd)

    def spawn(
        self, command: Sequence[str], flags: Sequence[str], pass_fds: Sequence[int] = ()
    ) -> None:
        """Run `command` with this server's address and name, followed by `flags`."""
        argv = [*command, "-a", "127.0.0.1", "-p", str(self.port), "-n", self.name, *flags]
        with (self.directory / "log").open("ab") as log:
            popen: Callable[..., subprocess.Popen[Any]] = partial(
                subprocess.Popen,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=pass_fds,
                start_new_session=True,
                env=environment(),
            )
            self.process = self._watchdog.start(argv, popen) if self._watchdog else popen(argv)

    def read_log(self) -> str:
        """Return everything that the server has written to stdout and stderr."""
        return (self.directory / "log").read_text(encoding="utf-8", errors="replace")

    def ready(self) -> bool:
        """Return whether the server is listening; raise RuntimeError if it has exited."""
        assert self.process is not None
        if self.process.poll() is not None:
            raise RuntimeError(f"{self.name} did not start:\n{self.read_log()[-2000:]}")
        ports = self.directory / f"nats-server_{self.process.pid}.ports"
        if not ports.exists():
            return False
        try:
            url = json.loads(ports.read_text(encoding="utf-8"))["nats"][0]
        except json.JSONDecodeError:
            return False  # nats-server is writing it
        self.port = int(url.rpartition(":")[2])
        return True

    def signal(self, number: Signals) -> None:
        """Send a signal to the process if it is running."""
        if self.process is not None and self.process.poll() is None:
            self.process.send_signal(number)

    def freeze(self) -> None:
        """Send SIGSTOP and, where `waitid` is available, wait until every thread has stopped."""
        self.signal(SIGSTOP)
        self.paused = True
        deadline = time.monotonic() + _FREEZE_SECONDS
        wait_flags = getattr(os, "WSTOPPED", 0) | getattr(os, "WNOWAIT", 0) | os.WNOHANG
        while hasattr(os, "waitid") and self.pid and time.monotonic() < deadline:
            try:
                if os.waitid(os.P_PID, self.pid, wait_flags) is not None:
                    return
            except ChildProcessError:
                return
            time.sleep(0.0005)

    def resume(self) -> None:
        """Continue a frozen process with SIGCONT."""
        self.signal(SIGCONT)
        self.paused = False

    def end(self, number: Signals) -> None:
        """Stop the process with a signal, falling back to SIGKILL after 60 seconds."""
        if self.process is None:
            return
        self.signal(number)
        if self.paused:
            self.resume()
        try:
            self.process.wait(_STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        if self._watchdog is not None:
            self._watchdog.forget(self.process.pid)
        for leftover in self.directory.glob(f"*_{self.process.pid}.*"):
            leftover.unlink(missing_ok=True)  # a killed server cannot clean up
        if self._lifeline >= 0:
            os.close(self._lifeline)
            self._lifeline = -1

    def power_cut(self, rng: Random) -> int:
        """Kill the server, truncate each log after its last fsync, and return the bytes lost."""
        self.end(SIGKILL)
        return truncate_unsynced(self.directory / "store", self.directory / "synced", rng)

    def cut_off(self, peers: Sequence[str], clients: Sequence[str]) -> None:
        """Drop all traffic to and from these peers and clients; empty lists heal the network.

        Raises:
            AdminError: The admin command failed.
        """
        file = self.directory / f"kvcore_{self.pid}.admin"
        if peers or clients:
            send_admin_command(file, "cut", peers=list(peers), clients=list(clients))
        else:
            send_admin_command(file, "heal")


__all__ = ["SERVE_COMMAND", "AdminError", "ServerProcess"]
