"""A minimal HTTP server for monitoring endpoints such as `/varz` and `/healthz`.

The standard library has no asyncio HTTP server, and little is needed: one request per connection,
with size and time limits. A slow or surplus client costs only a small buffer until it times out.
`node/monitor/request.py` validates queries and `node/monitor/monitor.py` answers them. Paths are
looked up in a table, so path traversal is impossible.

    GET /connz?subs=1 HTTP/1.1 ──▶ MonitorQuery("connz", …) ──▶ run_query ──▶ Report ──▶ 200, JSON

As with nats-server, anyone who can reach the port can read it, but web pages cannot. Responses
allow no cross-origin access. On a loopback address, the Host header must be `localhost` or an IP
address, which prevents DNS rebinding.

Large documents are encoded incrementally, so that they do not block NATS clients.

HTTPS, authentication and keep-alive are not supported; a proxy can add them.
"""

import asyncio
import json
from collections.abc import Callable, Iterator
from http import HTTPStatus
from ipaddress import ip_address
from itertools import islice
from typing import cast
from urllib.parse import parse_qsl

from kvcore import limits
from kvcore.jetstream.api.error_boundary import FAIL_FAST, INTERNAL_ERROR_TEXT, ErrorBoundary
from kvcore.limits import SECOND_NS
from kvcore.node.monitor.request import MonitorQuery, MonitorQueryError, Report, from_url
from kvcore.structs import FrozenStruct

QueryHandler = Callable[[MonitorQuery], Report]

PATHS = {
    **{f"/{name}": name for name in ("varz", "jsz", "connz", "routez", "subsz", "healthz")},
    **{f"/{name}": name for name in ("accountz", "accstatz", "gatewayz", "leafz", "raftz")},
    "/subscriptionsz": "subsz",
}
_INDEX = "".join(f"{path}\n" for path in PATHS)
_TEXT, _JSON = "text/plain; charset=utf-8", "application/json"
_MAX_QUERY_PARAMETERS = 32
_FRAGMENTS_PER_ITERATION = 4000  # JSON fragments; takes 1 to 2 ms


class HttpRequestError(Exception):
    """A monitoring request was rejected with an HTTP error `status`."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


class HttpRequest(FrozenStruct):
    """A parsed HTTP request. `path` is not URL-decoded, because no known path needs escaping."""

    is_head: bool
    path: str
    options: list[tuple[str, str]]


def parse(head: bytes, *, is_private: bool) -> HttpRequest:
    """Parse an HTTP request line and headers.

    With `is_private` (a loopback listener), the Host header must be `localhost` or an IP address.

    Raises:
        HttpRequestError: The request is malformed, unsupported or forbidden.
    """
    lines = head.decode("latin-1").split("\r\n")
    words = lines[0].split(" ")
    if len(words) != 3:
        raise HttpRequestError(400, "malformed request line: expected METHOD PATH VERSION")
    method, target, version = words
    if version not in ("HTTP/1.0", "HTTP/1.1"):
        raise HttpRequestError(505, "only HTTP/1.0 and HTTP/1.1 are supported")
    if method not in ("GET", "HEAD"):
        raise HttpRequestError(405, "only GET and HEAD are allowed")

    hosts = []
    for line in lines[1:]:
        name, colon, value = line.partition(":")
        if not colon or not name or name != name.strip():
            raise HttpRequestError(400, "malformed header: expected NAME: VALUE")
        if name.lower() == "host":
            hosts.append(value.strip())
    if len(hosts) > 1 or (not hosts and version == "HTTP/1.1"):
        raise HttpRequestError(400, "exactly one Host header is required")
    if is_private and hosts and not _is_localhost_or_ip(hosts[0]):
        raise HttpRequestError(403, "the Host header must be localhost or an IP address")

    path, _, query = target.partition("?")
    try:
        options = parse_qsl(query, max_num_fields=_MAX_QUERY_PARAMETERS)
    except ValueError as error:
        raise HttpRequestError(400, "too many query parameters") from error
    return HttpRequest(method == "HEAD", path, options)


def _is_localhost_or_ip(host: str) -> bool:
    name = host[1:].partition("]")[0] if host.startswith("[") else host.partition(":")[0]
    if name.lower() == "localhost":
        return True
    try:
        ip_address(name)
    except ValueError:
        return False
    return True


def handle_request(request: HttpRequest, run_query: QueryHandler) -> tuple[int, str, Iterator[str]]:
    """Return the status, content type and body fragments for a monitoring request.

    Raises:
        HttpRequestError: The path is unknown or a query parameter is invalid.
    """
    if request.path == "/":
        return 200, _TEXT, iter((_INDEX,))
    endpoint = PATHS.get(request.path)
    if endpoint is None:
        raise HttpRequestError(404, "404 page not found")
    try:
        report = run_query(from_url(endpoint, request.options))
    except MonitorQueryError as error:
        raise HttpRequestError(error.code, str(error)) from error
    indent = None if endpoint == "healthz" else 2
    separators = (",", ":" if indent is None else ": ")
    encoder = json.JSONEncoder(ensure_ascii=False, indent=indent, separators=separators)
    return report.status, _JSON, encoder.iterencode(report.document)


def encode_response(status: int, content_type: str, body: bytes, *, is_head: bool = False) -> bytes:
    """Encode a complete HTTP response, omitting the body for a HEAD request."""
    lines = [
        f"HTTP/1.1 {status} {HTTPStatus(status).phrase}",
        f"Content-Type: {content_type}",
        f"Content-Length: {len(body)}",
        "Cache-Control: no-store",
        "X-Content-Type-Options: nosniff",
        "Cross-Origin-Resource-Policy: same-origin",
        "Connection: close",
    ]
    if status == 405:
        lines.append("Allow: GET, HEAD")
    head = "\r\n".join((*lines, "", "")).encode("ascii")
    return head if is_head else head + body


class Monitoring:
    """The state shared by all monitoring connections. See `parse` for `is_private`."""

    def __init__(
        self, run_query: QueryHandler, *, is_private: bool, boundary: ErrorBoundary = FAIL_FAST
    ) -> None:
        self.boundary = boundary
        self.run_query = run_query
        self.is_private = is_private
        self.connections: dict[MonitoringConnection, None] = {}

    def make_protocol(self) -> "MonitoringConnection":
        """Create the protocol for a new HTTP connection."""
        return MonitoringConnection(self)

    def close(self) -> None:
        """Abort all open monitoring connections."""
        for connection in list(self.connections):
            connection.abort()


class MonitoringConnection(asyncio.Protocol):
    """An HTTP connection that serves one request and then closes."""

    def __init__(self, monitoring: Monitoring) -> None:
        self._monitoring = monitoring
        self._head = b""
        self._is_answered = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the request timeout, and reply with 503 if there are too many connections."""
        self._transport = cast("asyncio.Transport", transport)
        self._loop = asyncio.get_running_loop()
        timeout = limits.HTTP_TIMEOUT_NS / SECOND_NS
        self._timer = self._loop.call_later(timeout, self._transport.abort)
        is_full = len(self._monitoring.connections) >= limits.MAX_HTTP_CONNECTIONS
        self._monitoring.connections[self] = None
        if is_full:
            self._reject(HttpRequestError(503, "too many connections"))

    def data_received(self, data: bytes) -> None:
        """Buffer data until the headers are complete, then respond. Later data is ignored."""
        if self._is_answered:
            return
        self._head += data
        head, end, _ = self._head.partition(b"\r\n\r\n")
        if len(head) > limits.MAX_HTTP_HEAD_BYTES:
            is_line = b"\r\n" not in head[: limits.MAX_HTTP_HEAD_BYTES]
            part, status = ("request line", 414) if is_line else ("header", 431)
            self._reject(HttpRequestError(status, f"{part} too long"))
        elif end:
            self._run_guarded(lambda: self._respond(head))

    def eof_received(self) -> bool:
        """Keep a half-closed connection open only if a response is in progress."""
        if not self._is_answered:
            self._transport.close()
        return True

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002  # asyncio's signature
        """Cancel the timeout and stop tracking the connection."""
        self._timer.cancel()
        self._monitoring.connections.pop(self, None)

    def abort(self) -> None:
        """Close the connection immediately."""
        self._transport.abort()

    def _run_guarded(self, step: Callable[[], None]) -> None:
        with self._monitoring.boundary:
            step()
            return
        # Reached only if the error boundary reported and suppressed an exception.
        self._reject(HttpRequestError(500, INTERNAL_ERROR_TEXT))

    def _respond(self, head: bytes) -> None:
        self._is_answered = True
        try:
            request = parse(head, is_private=self._monitoring.is_private)
            status, content_type, text = handle_request(request, self._monitoring.run_query)
        except HttpRequestError as rejection:
            self._reject(rejection)
            return
        self._encode_body(status, content_type, text, [], is_head=request.is_head)

    def _encode_body(
        self,
        status: int,
        content_type: str,
        text: Iterator[str],
        chunks: list[bytes],
        *,
        is_head: bool,
    ) -> None:
        """Encode the next part of the body, and send the response once its length is known."""
        if self._transport.is_closing():
            return
        # Lone surrogates in names become backslash escapes, which are valid JSON.
        chunk = "".join(islice(text, _FRAGMENTS_PER_ITERATION)).encode("utf-8", "backslashreplace")
        chunks.append(chunk)
        if chunk:
            self._loop.call_soon(
                self._run_guarded,
                lambda: self._encode_body(status, content_type, text, chunks, is_head=is_head),
            )
        else:
            self._send(encode_response(status, content_type, b"".join(chunks), is_head=is_head))

    def _reject(self, rejection: HttpRequestError) -> None:
        self._is_answered = True
        self._send(encode_response(rejection.status, _TEXT, f"{rejection}\n".encode()))

    def _send(self, data: bytes) -> None:
        self._transport.write(data)
        self._transport.close()
