"""Kill a cluster's servers and delete their data when the notebook's kernel exits.

A killed kernel cannot clean up, so it registers process IDs with a helper process over a pipe:

    kernel ── "+4711", "-4711", … ──▶ watchdog        end of file: SIGKILL to all that are left

kvcore servers also exit on their own (`--parent-fd`), but nats-server has no such flag. Each server
therefore starts as a shell that waits until it is registered before it executes the server, so
killing the kernel in between leaks nothing. If the watchdog itself is killed, nats-server processes
and their directories remain.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from signal import SIGKILL

from kvcore.cluster.programs import environment

_END_SECONDS = 10.0
_WAIT_THEN_EXEC = 'read -r go && exec "$@" </dev/null'


class Watchdog:
    """A helper process that kills one cluster's servers and removes its directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._process = subprocess.Popen(  # noqa: S603 - our own program
            [sys.executable, "-P", "-m", "kvcore.cluster.local.watchdog", str(directory)],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
            env=environment(),
        )

    def start(
        self, command: Sequence[str], popen: Callable[..., subprocess.Popen[bytes]]
    ) -> subprocess.Popen[bytes]:
        """Start `command` through `popen`, and kill it when the calling process exits."""
        process = popen(["/bin/sh", "-c", _WAIT_THEN_EXEC, "sh", *command], stdin=subprocess.PIPE)
        assert process.stdin is not None
        try:
            self._send_line(f"+{process.pid}")
            process.stdin.write(b"go\n")
        finally:
            process.stdin.close()
        return process

    def forget(self, pid: int) -> None:
        """Stop watching an exited process, whose ID may be reused."""
        self._send_line(f"-{pid}")

    def _send_line(self, line: str) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(line.encode() + b"\n")
        self._process.stdin.flush()

    def end(self) -> None:
        """Kill the watched processes, remove the directory, and wait for the watchdog to exit."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        try:
            self._process.wait(_END_SECONDS)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()


def run_watchdog(directory: str) -> None:
    """Track process IDs from standard input; at end of file, kill them and remove `directory`."""
    alive: dict[int, None] = {}
    for line in sys.stdin:
        pid = int(line[1:])
        if line[0] == "+":
            alive[pid] = None
        else:
            alive.pop(pid, None)
    for pid in alive:
        try:
            os.kill(pid, SIGKILL)
        except ProcessLookupError:
            continue
    shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    run_watchdog(sys.argv[1])
