"""Security tests for HTTP monitoring: access control and resource limits."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from http.client import HTTPConnection
from pathlib import Path

import pytest

from kvcore import limits
from kvcore.limits import MILLISECOND_NS
from kvcore.node.monitor.request import MonitorQuery, Report
from kvcore.server.config import flags
from kvcore.server.config.settings import Settings, read
from kvcore.server.listener import is_loopback
from kvcore.server.log import LogWriter
from kvcore.server.main import Server
from kvcore.server.monitoring import PATHS, HttpRequestError, Monitoring, parse
from tests.support.raw_client import RawClient
from tests.support.servers import running
from tests.support.wait import HANG_S

OK = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@pytest.fixture
def run_with_monitoring() -> Callable[..., None]:
    """Return a function that runs a scenario against a monitoring port.

    The scenario receives a `connect` function, whose `connections` holds the open connections.
    """

    def run(scenario: Callable[[Callable[[], Awaitable[Streams]]], Awaitable[None]], size: int = 2):
        def ask(_question: MonitorQuery) -> Report:
            return Report(200, {"text": "x" * size})

        async def main() -> None:
            loop = asyncio.get_running_loop()
            monitoring = Monitoring(ask, is_private=True)
            server = await loop.create_server(monitoring.make_protocol, "127.0.0.1", 0)
            port = server.sockets[0].getsockname()[1]
            async with asyncio.timeout(HANG_S):

                async def connect() -> Streams:
                    return await asyncio.open_connection("127.0.0.1", port)

                connect.connections = monitoring.connections  # type: ignore[attr-defined]
                await scenario(connect)
                server.close()
                monitoring.close()
                while monitoring.connections:
                    await asyncio.sleep(0)

        asyncio.run(main())

    return run


async def read_until_eof(streams: Streams) -> bytes:
    """Read until the server closes the connection."""
    reader, writer = streams
    try:
        return await reader.read()
    except ConnectionResetError:
        return b""
    finally:
        writer.close()


# bind


def test_monitoring_is_off_by_default_and_binds_to_loopback() -> None:
    assert Settings().http_port == 0
    assert is_loopback(read(flags.parse(["-m", "8222"]), "nats-server", {}).http_host)


def test_warns_about_public_monitoring_address(capfd: pytest.CaptureFixture[str]) -> None:
    def warned(host: str) -> bool:
        settings = Settings(port=-1, host="127.0.0.1", http_host=host, http_port=-1)
        server = Server(settings, "kvcore", LogWriter("", times=False, debug=False))
        try:
            server._warn_if_monitoring_public()
        finally:
            server._loop.close()
        return "anyone who can reach" in capfd.readouterr().err

    assert warned("0.0.0.0")
    assert not warned("127.0.0.1")


# Monitoring has no authentication, so it must expose no secrets.


@pytest.mark.slow
def test_monitoring_endpoints_expose_no_secrets(tmp_path: Path) -> None:
    words = ("hush-pass", "hush-token")
    text = "authorization { token: hush-token, users: [{user: me, password: hush-pass}] }\nhttp: -1"
    login = '{"user":"me","pass":"hush-pass"}'  # gives /connz a client to describe
    with running("kvcore", config=text) as server, RawClient(server.port, login):
        port = int(server.wait_for("Starting http monitor").rpartition(":")[2])
        for path in PATHS:
            connection = HTTPConnection("127.0.0.1", port, timeout=HANG_S)
            connection.request("GET", f"{path}?subs=1&auth=1&config=1&streams=1")
            response = connection.getresponse().read().decode()
            connection.close()
            assert not any(word in response for word in words), path


# sizes


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (b"GET /" + b"a" * 100_000, 414),
        (b"GET /varz?" + b"a" * limits.MAX_HTTP_HEAD_BYTES + b" HTTP/1.1\r\n\r\n", 414),
        (b"GET /varz HTTP/1.1\r\n" + b"A: b\r\n" * 10_000, 431),
        (b"GET /varz HTTP/1.1\r\nHost: " + b"h" * 100_000, 431),
    ],
)
def test_rejects_oversized_request(run_with_monitoring, data: bytes, status: int) -> None:
    async def scenario(connect) -> None:
        reader, writer = await connect()
        writer.write(data)  # must fit macOS's 128 KiB send buffer, or a reset can hide the reply
        line = await reader.readline()
        assert line.startswith(b"HTTP/1.1 %d " % status)
        writer.close()

    run_with_monitoring(scenario)


def test_connection_limit_rejects_only_new_connections(run_with_monitoring, monkeypatch) -> None:
    monkeypatch.setattr(limits, "MAX_HTTP_CONNECTIONS", 3)

    async def scenario(connect) -> None:
        waiting = [await connect() for _ in range(3)]
        assert b" 503 " in await read_until_eof(await connect())
        for _, writer in waiting:
            writer.write(OK)
        assert [b" 200 " in await read_until_eof(each) for each in waiting] == [True] * 3
        after = await connect()
        after[1].write(OK)
        assert b" 200 " in await read_until_eof(after)

    run_with_monitoring(scenario)


def test_large_response_is_sent_completely(run_with_monitoring) -> None:
    many = 50_000

    async def scenario(connect) -> None:
        streams = await connect()
        streams[1].write(OK)
        assert len(await read_until_eof(streams)) > many

    run_with_monitoring(scenario, size=many)


# slow_consumer


@pytest.mark.parametrize("data", [b"", b"GET /varz HTTP/1.1\r\n", b"\r"])
def test_incomplete_request_times_out(run_with_monitoring, monkeypatch, data: bytes) -> None:
    monkeypatch.setattr(limits, "HTTP_TIMEOUT_NS", 50 * MILLISECOND_NS)

    async def scenario(connect) -> None:
        streams = await connect()
        streams[1].write(data)
        assert await read_until_eof(streams) == b""

    run_with_monitoring(scenario)


@pytest.mark.slow
def test_client_that_never_reads_is_disconnected(run_with_monitoring, monkeypatch) -> None:
    monkeypatch.setattr(limits, "HTTP_TIMEOUT_NS", 500 * MILLISECOND_NS)
    size = 64 * limits.MIB  # more than the sockets' buffers hold

    async def scenario(connect) -> None:
        reader, writer = await connect()
        writer.transport.pause_reading()
        writer.write(OK)
        while not connect.connections:
            await asyncio.sleep(0)
        while connect.connections:
            await asyncio.sleep(0)
        writer.transport.resume_reading()
        total = 0
        try:
            while chunk := await reader.read(1 << 20):
                total += len(chunk)
        except ConnectionResetError:
            pass
        assert total < size
        writer.close()

    run_with_monitoring(scenario, size=size)


# path_traversal


@pytest.mark.parametrize(
    "path",
    [
        "/../etc/passwd",
        "/varz/../../etc/passwd",
        "/%2e%2e/etc/passwd",
        "/%76arz",
        "//varz",
        "/varz%00",
        "\\varz",
        "http://localhost/varz",
        "*",
        "varz",
    ],
)
def test_path_traversal_returns_404(run_with_monitoring, path: str) -> None:
    async def scenario(connect) -> None:
        streams = await connect()
        streams[1].write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        response = await read_until_eof(streams)
        assert b" 404 " in response
        assert b"root:" not in response

    run_with_monitoring(scenario)


# Web pages must not be able to read monitoring data.


def test_cross_origin_access_is_not_allowed(run_with_monitoring) -> None:
    async def scenario(connect) -> None:
        for method, status in ((b"GET", 200), (b"OPTIONS", 405)):
            streams = await connect()
            streams[1].write(
                method + b" /varz?callback=steal HTTP/1.1\r\nHost: localhost\r\n"
                b"Origin: http://evil.example\r\nAccess-Control-Request-Method: GET\r\n\r\n"
            )
            head, _, body = (await read_until_eof(streams)).partition(b"\r\n\r\n")
            assert head.startswith(b"HTTP/1.1 %d " % status)
            assert b"access-control" not in head.lower()
            assert b"X-Content-Type-Options: nosniff" in head
            assert b"Cross-Origin-Resource-Policy: same-origin" in head
            assert b"steal" not in body

    run_with_monitoring(scenario)


@pytest.mark.parametrize(
    ("host", "is_known"),
    [
        ("localhost", True),
        ("LocalHost:8222", True),
        ("127.0.0.1:8222", True),
        ("[::1]:8222", True),
        ("evil.example", False),
        ("evil.example:8222", False),
        ("localhost.evil.example", False),
        ("127.0.0.1.evil.example", False),
        ("[evil]", False),
        ("", False),
    ],
)
def test_host_check_prevents_dns_rebinding(host: str, is_known: bool) -> None:
    head = f"GET /varz HTTP/1.1\r\nHost: {host}".encode()
    if is_known:
        assert parse(head, is_private=True).path == "/varz"
    else:
        with pytest.raises(HttpRequestError) as caught:
            parse(head, is_private=True)
        assert caught.value.status == 403
    assert parse(head, is_private=False).path == "/varz"


# fuzz


def test_malformed_request_gets_http_response_or_disconnect(run_with_monitoring) -> None:
    chunks = [
        b"GET",
        b" ",
        b"/varz",
        b"\r\n",
        b"\r\n\r\n",
        b"\x00\xff",
        b"HTTP/1.1",
        b"Host: a",
        b"?",
    ]
    strings = [b"".join(some) for some in itertools.permutations(chunks, 3)][::7]

    async def scenario(connect) -> None:
        for data in strings:
            streams = await connect()
            streams[1].write(data)
            streams[1].write_eof()
            response = await read_until_eof(streams)
            assert not response or response.startswith(b"HTTP/1.1 ")
            if b"\r\n\r\n" in data:
                assert response, "a complete request must be answered"

    run_with_monitoring(scenario)
