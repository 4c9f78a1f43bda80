"""Server logging, in nats-server's format because tools parse it.

Scripts that start nats-server wait for `Listening for client connections on H:P` and `Server is
ready`, so kvcore logs the same lines with the same prefix:

    [4711] 2026/01/01 00:00:00.000000 [INF] Server is ready

Passwords are never logged: neither the logged settings nor trace records contain secrets.

There is no size-based rotation. `SIGUSR1` reopens the file, for external log rotation.
"""

import os
import sys
import time
import traceback
from pathlib import Path
from typing import TextIO

from kvcore.limits import MICROSECOND_NS, SECOND_NS
from kvcore.nats.display import escape_controls, redact_credentials
from kvcore.node.routing.clients import ACCOUNT
from kvcore.trace import Trace

FAILED_REQUEST = "a bug in kvcore failed a request"
_FAILED_REQUEST_LENGTH = 300  # the exception may quote the request

_WARNINGS = {
    "disk-latency": "The disk is slow: fsync takes {ms} ms, which delays writes and elections. "
    "Reduce other I/O on this disk, or move the store directory to a faster one.",
    "link-latency": "The link to {server} is slow: a round trip takes {ms} ms, which delays writes "
    "and failover. Check the network and the CPU load of both servers.",
    "peer-oversize": "Dropped a frame of {bytes} bytes for {peer}: it exceeds the size limit.",
}


class LogWriter:
    """A logger that writes whole lines to `path`, or to stderr by default."""

    def __init__(self, path: str = "", *, times: bool = True, debug: bool = False) -> None:
        self._path = path
        self._times = times
        self._debug = debug
        self._prefix = f"[{os.getpid()}] "
        self._out = self._open()
        self._logged_bugs: set[str] = set()

    def info(self, text: str) -> None:
        """Log a routine event."""
        self._write_line("INF", text)

    def warn(self, text: str) -> None:
        """Log a condition that needs an operator's attention."""
        self._write_line("WRN", text)

    def error(self, text: str) -> None:
        """Log a failure that the server survives."""
        self._write_line("ERR", text)

    def fatal(self, text: str) -> None:
        """Log an error that stops the server."""
        self._write_line("FTL", redact_credentials(text))  # it may quote a misplaced URL

    def debug(self, text: str) -> None:
        """Log a message if debug logging (-D) is enabled."""
        if self._debug:
            self._write_line("DBG", text)

    def log_failed_request(self, error: Exception) -> None:
        """Log an exception in a read-only handler, with its traceback the first time."""
        self.error(f"{FAILED_REQUEST}: {error!r}"[:_FAILED_REQUEST_LENGTH])
        frames = "".join(traceback.format_tb(error.__traceback__))
        if frames not in self._logged_bugs:  # a client can repeat the request
            self._logged_bugs.add(frames)
            for line in ("Traceback (please report it):", *frames.splitlines()):
                self.error(line)

    def trace(self, record: Trace) -> None:
        """Log a raw trace record."""
        self._write_line("TRC", record.line())

    def log_event(self, record: Trace) -> None:
        """Log a trace record that matters to operators, such as a leader change or a slow disk."""
        if record.kind == "stream-leader":  # matches nats-server's wording
            stream = record.fields["stream"]
            self.info(f"JetStream cluster new stream leader for '{ACCOUNT} > {stream}'")
            return
        if record.kind in _WARNINGS:
            self.warn(_WARNINGS[record.kind].format_map(record.fields))
            return
        details = ", ".join(f"{name} {value}" for name, value in record.fields.items())
        self._write_line("WRN", f"{record.kind}: {details}")

    def reopen(self) -> None:
        """Reopen the log file after external rotation."""
        if self._path:
            self._out.close()
            self._out = self._open()

    def _open(self) -> TextIO:
        if not self._path:
            return sys.stderr
        return Path(self._path).open("a", encoding="utf-8")

    def _write_line(self, level: str, text: str) -> None:
        stamp = ""
        if self._times:
            seconds, rest = divmod(time.time_ns(), SECOND_NS)
            date_time = time.strftime("%Y/%m/%d %H:%M:%S", time.localtime(seconds))
            stamp = f"{date_time}.{rest // MICROSECOND_NS:06d} "
        self._out.write(f"{self._prefix}{stamp}[{level}] {escape_controls(text)}\n")
        self._out.flush()
