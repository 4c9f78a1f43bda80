"""Demonstration that server processes exit when their parent process is killed.

A notebook kernel can die at any time, and must not leave the servers of `Cluster.processes(1)`
running. Lesson 00 opens such a cluster in a second Python process and kills it with SIGKILL, which
bypasses signal handlers and `atexit`:

    parent = SecondPython()
    print(parent)      # second Python: running · its server: running · a plain child: running
    parent.kill()
    print(parent)      # second Python: gone · its server: gone · a plain child: running
    parent.clean_up()  # kills the plain child

The plain child is the control: it doesn't monitor its parent, so it survives. Without `clean_up`,
it exits after a minute.

Windows has no SIGKILL, so it is supported only through WSL 2.
"""

import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from kvcore.cluster.programs import environment

PLAIN_CHILD_PROGRAM = "import threading; threading.Event().wait(60)"
PROGRAM = f"""
import subprocess, sys
from kvcore.lab import Cluster
cluster = Cluster.processes(1)
none = subprocess.DEVNULL
plain = subprocess.Popen([sys.executable, "-P", "-c", {PLAIN_CHILD_PROGRAM!r}], stdin=none, stdout=none, stderr=none)
print(cluster.members[0].pid, plain.pid, flush=True)
input()
"""
_EXIT_TIMEOUT_SECONDS = 10.0
_POLL_SECONDS = 0.01


class SecondPython:
    """A Python subprocess that runs `PROGRAM`. Its repr shows which processes are alive."""

    def __init__(self) -> None:
        self._directory = tempfile.TemporaryDirectory(prefix="kvcore-second-")
        self._python = subprocess.Popen(
            [sys.executable, "-P", "-c", PROGRAM],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=environment(TMPDIR=self._directory.name),
        )
        assert self._python.stdout is not None
        line = self._python.stdout.readline()
        if not line:
            self.kill()
            raise RuntimeError("The second Python process exited before its server started.")
        self._server_pid, self._plain_pid = map(int, line.split())

    @property
    def pids(self) -> str:
        """The three process IDs, comma-separated for `ps -p`."""
        return f"{self._python.pid},{self._server_pid},{self._plain_pid}"

    def __repr__(self) -> str:
        self._python.poll()  # Reap the subprocess if it has exited.
        pid_by_label = {
            "second Python": self._python.pid if self._python.returncode is None else 0,
            "its server": self._server_pid,
            "a plain child": self._plain_pid,
        }
        states = (
            f"{label}: {'running' if is_running(pid) else 'gone'}"
            for label, pid in pid_by_label.items()
        )
        return " · ".join(states)

    def kill(self) -> None:
        """Send SIGKILL, wait up to 10 s for the server to exit, and remove temporary files."""
        self._python.kill()
        self._python.communicate()
        self._wait_for_exit(getattr(self, "_server_pid", 0))
        self._directory.cleanup()

    def clean_up(self) -> None:
        """Kill the plain child, which would otherwise run for a minute."""
        if is_running(self._plain_pid):
            os.kill(self._plain_pid, signal.SIGKILL)
        self._wait_for_exit(self._plain_pid)

    def _wait_for_exit(self, pid: int) -> None:
        deadline, pause = time.monotonic() + _EXIT_TIMEOUT_SECONDS, threading.Event()
        while is_running(pid) and time.monotonic() < deadline:
            pause.wait(_POLL_SECONDS)


def is_running(pid: int) -> bool:
    """Return whether the process exists and is not a zombie."""
    if pid <= 0:
        return False
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True  # Another user's process has reused the PID.
    status = Path(f"/proc/{pid}/stat")
    try:
        return status.read_text(encoding="ascii", errors="replace").rpartition(")")[2][1] != "Z"
    except OSError:
        return not Path("/proc/self").exists()
