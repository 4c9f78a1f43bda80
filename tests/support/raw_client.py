"""A NATS client that sends any bytes, also those that a correct client never sends.

with RawClient(server.port, "{}") as client:
    client.send(b"SUB x 1\r\n")
    client.until("PONG")
"""

import json
import re
import socket
import time
from dataclasses import dataclass
from secrets import token_hex
from typing import Self

from tests.support.wait import HANG_S

_MSG = re.compile(rb"(MSG|HMSG)[ \t]+([^\r\n]*)\r\n", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Delivery:
    """One MSG or HMSG frame."""

    subject: str
    sid: str
    reply: str
    header: bytes
    payload: bytes


Frame = Delivery | str  # a str is any other line: PONG, +OK, -ERR …, INFO …


class RawClient:
    """One connection. With `connect`, the options of CONNECT as JSON, it logs in first."""

    def __init__(self, port: int, connect: str | None = None, host: str = "127.0.0.1") -> None:
        self.socket = socket.create_connection((host, port), HANG_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.buffer = bytearray()
        self.closed = False
        self._requests = 0
        if connect is not None:
            self.send(f"CONNECT {connect}\r\nPING\r\n".encode())
            self.until("PONG")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def frame(self, within: float = HANG_S) -> Frame | None:
        """Return the next frame, or None at EOF. Raise TimeoutError after `within` seconds."""
        deadline = time.monotonic() + within
        while True:
            frame = self._take()
            if frame is not None:
                return frame
            if self.closed:
                return None
            left = deadline - time.monotonic()
            if left <= 0:
                raise TimeoutError(f"no frame within {within} s; have {bytes(self.buffer[:200])!r}")
            self.socket.settimeout(left)
            try:
                data = self.socket.recv(1 << 18)
            except ConnectionResetError:
                data = b""
            if not data:
                self.closed = True
            self.buffer += data

    def until(self, line: str, within: float = HANG_S) -> list[Frame]:
        """Return the frames before the one that starts with `line`. Fail at EOF."""
        deadline = time.monotonic() + within
        frames: list[Frame] = []
        while True:
            frame = self.frame(max(0.001, deadline - time.monotonic()))
            assert frame is not None, f"closed before {line!r}; got {frames[-5:]}"
            if isinstance(frame, str) and frame.startswith(line):
                return frames
            frames.append(frame)

    def request(
        self, subject: str, body: object = b"", header: bytes = b"", within: float = HANG_S
    ) -> Delivery:
        """Send a request and return the reply, or raise TimeoutError or ConnectionError."""
        deadline = time.monotonic() + within
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        self._requests += 1
        sid = b"%d" % (10_000 + self._requests)
        inbox = f"_INBOX.wire.{self._requests}.{token_hex(7)}"
        to = b"%s %s" % (subject.encode(), inbox.encode())
        control_line = b"PUB %s %d\r\n" % (to, len(data))
        if header:
            control_line = b"HPUB %s %d %d\r\n" % (to, len(header), len(header) + len(data))
        self.send(b"SUB %s %s\r\n" % (inbox.encode(), sid) + control_line + header + data + b"\r\n")
        while True:
            frame = self.frame(deadline - time.monotonic())
            if frame is None:
                raise ConnectionError("the server closed the connection before it replied")
            if isinstance(frame, Delivery) and frame.subject == inbox:
                self.send(b"UNSUB %s\r\n" % sid)
                return frame

    def api(self, name: str, body: object = b"") -> dict[str, object]:
        """Send a request to `$JS.API.<name>` and return the parsed reply."""
        answer: dict[str, object] = json.loads(self.request(f"$JS.API.{name}", body).payload)
        return answer

    def _take(self) -> Frame | None:
        end = self.buffer.find(b"\n")
        if end < 0:
            return None
        match = _MSG.match(self.buffer)
        if match is None:
            line = bytes(self.buffer[:end]).rstrip(b"\r").decode("utf-8", "replace")
            del self.buffer[: end + 1]
            return line
        words = match[2].split()
        has_headers = match[1].upper() == b"HMSG"
        total = int(words[-1])
        length = int(words[-2]) if has_headers else 0
        start = match.end()
        if len(self.buffer) < start + total + 2:
            return None
        header = bytes(self.buffer[start : start + length])
        payload = bytes(self.buffer[start + length : start + total])
        del self.buffer[: start + total + 2]
        args = words[: -2 if has_headers else -1]
        reply = args[2].decode() if len(args) > 2 else ""
        return Delivery(args[0].decode(), args[1].decode(), reply, header, payload)
