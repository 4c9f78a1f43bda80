"""Helpers for starting local servers: environment, free ports and probes."""

import json
import os
import socket
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from random import SystemRandom
from typing import Any
from urllib.parse import urlsplit

_ROOT = Path(__file__).resolve().parents[2]
_CONNECT = {"verbose": False, "headers": True, "no_responders": True, "protocol": 0}
_PORTS = range(12_000, 32_000)  # below the kernel's ephemeral port range
_UNKNOWN_PEER_REASONS = ("peer offline", "miscellaneous issue")  # with and without a route

_allocated_ports: dict[int, None] = {}  # never reused: a killed server needs its port back


def environment(**overrides: str) -> dict[str, str]:
    """Build the environment for a Python subprocess that imports kvcore from any directory.

    It leaves out PYTHONDONTWRITEBYTECODE, which many containers set: with it, a server compiles
    its code at each start, and that takes longer than the rest of the start.

    Start the process with `python -P`, so that files in the learner's folder cannot shadow modules.
    """
    inherited = {
        key: value for key, value in os.environ.items() if key != "PYTHONDONTWRITEBYTECODE"
    }
    path = os.pathsep.join(filter(None, [str(_ROOT), inherited.get("PYTHONPATH")]))
    return inherited | {"PYTHONPATH": path} | overrides


def free_ports(count: int) -> list[int]:
    """Return free loopback ports that this process has not allocated before.

    Raises:
        OSError: There are not enough free ports.
    """
    ports: list[int] = []
    candidates = _shuffle_ports()
    while len(ports) < count:
        port = next(candidates, None)
        if port is None:
            raise OSError(
                f"cannot find {count} free ports between {_PORTS.start} and {_PORTS.stop}"
            )
        with suppress(OSError):
            _reserve_port(port)
            _allocated_ports[port] = None
            ports.append(port)
    return ports


def _reserve_port(port: int) -> None:
    """Leave a free port in TIME_WAIT, so that no other process picks it before the server starts.

    For about a minute, only a socket with SO_REUSEADDR can bind it, as every server's does.
    """
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", port))
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.listen()
        with socket.create_connection(("127.0.0.1", port)):
            listener.accept()[0].close()  # the side that closes first enters TIME_WAIT


def _shuffle_ports() -> Iterator[int]:
    ports = list(_PORTS)
    SystemRandom().shuffle(ports)
    return (port for port in ports if port not in _allocated_ports)


def request(
    url: str, subject: str, body: bytes = b"", *, within: float = 1.0, most: int = 1
) -> list[dict[str, Any]]:
    """Send a blocking NATS request, and return up to `most` JSON replies.

    Wait at most `within` seconds. Replies without a body are skipped.
    """
    deadline = time.monotonic() + within
    replies: list[dict[str, Any]] = []
    server = urlsplit(url)
    options = json.dumps(_CONNECT | {"user": server.username or "", "pass": server.password or ""})

    try:
        with (
            socket.create_connection((server.hostname, server.port or 0), within) as connection,
            connection.makefile("rb") as lines,  # its finalizer would discard a KeyboardInterrupt
        ):
            head = f"CONNECT {options}\r\nSUB _INBOX.ask 1\r\nPUB {subject} _INBOX.ask {len(body)}"
            connection.sendall(b"%s\r\n%s\r\n" % (head.encode(), body))

            while len(replies) < most and (remaining := deadline - time.monotonic()) > 0:
                connection.settimeout(remaining)
                fields = lines.readline().split()
                if not fields or fields[0] == b"-ERR":
                    break
                if fields[0] == b"PING":
                    connection.sendall(b"PONG\r\n")
                elif fields[0] in (b"MSG", b"HMSG"):
                    # The last field is the size of the headers and body, which a CRLF follows. In
                    # HMSG, the previous field is the size of the headers alone.
                    payload = lines.read(int(fields[-1]) + 2)
                    start = int(fields[-2]) if fields[0] == b"HMSG" else 0
                    if payload[start:].strip():
                        replies.append(json.loads(payload[start:]))
                    elif most == 1:
                        break  # a "no responders" status
    except (OSError, ValueError):  # timeout, disconnect or invalid JSON
        pass
    return replies


def can_place_replicas(url: str) -> bool:
    """Return whether nats-server's meta leader considers all its peers for a new stream.

    It skips a peer until that peer's first status report, which can arrive after the election.
    The probe creates nothing: it asks for a tag that no server has, and the error lists the
    reasons why peers were skipped.
    """
    config = {"name": "probe", "placement": {"tags": ["no-such-tag"]}}
    replies = request(url, "$JS.API.STREAM.CREATE.probe", json.dumps(config).encode())
    error = replies[0].get("error", {}) if replies else {}
    reasons = error.get("description", "")
    return error.get("code") == 400 and not any(text in reasons for text in _UNKNOWN_PEER_REASONS)
