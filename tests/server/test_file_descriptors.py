"""Connections can't use up the file descriptors that the store needs."""

import asyncio
import errno
import json
import socket
import ssl
import struct
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from kvcore.server.listener import MAX_BACKLOG, Listener, bind
from kvcore.server.main import new_event_loop
from tests.support.raw_client import RawClient
from tests.support.servers import command, running
from tests.support.wait import HANG_S, eventually

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads /proc and TCP_INFO")

CLUSTER = ("--cluster", "nats://127.0.0.1:-1", "--cluster_name", "c", "--cluster_size", "1")
CONNECT = json.dumps({"verbose": False, "headers": True, "no_responders": True})


@pytest.fixture(params=[asyncio.new_event_loop, new_event_loop], ids=["asyncio", "uvloop"])
def run(request):
    with asyncio.Runner(loop_factory=request.param) as runner:
        yield lambda coroutine: runner.run(asyncio.wait_for(coroutine, HANG_S))


class Greeter(asyncio.Protocol):
    def connection_made(self, transport):
        transport.write(b"hello")
        transport.close()


async def read_greeting(port):
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    greeting = await reader.read()
    writer.close()
    await writer.wait_closed()
    return greeting


def find_port(server, log_text):
    return int(server.wait_for(log_text).rpartition(":")[2])


def create_stream(client):
    answer = client.request("$JS.API.STREAM.CREATE.S", b'{"name": "S", "subjects": ["s"]}')
    return b'"config"' in answer.payload


@pytest.mark.slow
def test_server_stores_writes_while_every_port_is_flooded():
    argv = ["sh", "-c", 'ulimit -n 256; exec "$@"', "sh", *command("kvcore")]
    # Idle route connections must not time out before the writes, however slow the machine is.
    config = f"cluster {{ authorization {{ timeout: {HANG_S} }} }}"
    with (
        running("kvcore", *CLUSTER, "-m", "-1", argv=argv, config=config) as server,
        RawClient(server.port, CONNECT) as client,
    ):
        eventually(lambda: create_stream(client))
        http_port = find_port(server, "Starting http monitor")
        with ExitStack() as flood:
            for port in (server.port, find_port(server, "Listening for route"), http_port):
                for _ in range(250):
                    flood.enter_context(socket.create_connection(("127.0.0.1", port)))
            for sequence in range(1, 21):  # enough to need new log files
                assert json.loads(client.request("s", b"x" * 200_000).payload)["seq"] == sequence
            server.wait_for("New connections to port .* must wait.*ulimit -n")
        with socket.create_connection(("127.0.0.1", server.port), HANG_S) as late:
            assert late.recv(5) == b"INFO "
        assert server.stop() == 0


@pytest.mark.parametrize("max_sockets", [None, 10])
def test_accepting_keeps_the_listen_backlog(run, max_sockets):
    async def read_backlog():
        sock = socket.create_server(("127.0.0.1", 0), backlog=MAX_BACKLOG)
        listener = Listener(sock)
        if max_sockets:
            listener.limit(max_sockets, print)
        await listener.accept(Greeter)
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 32)
        listener.close()
        return struct.unpack_from("I", info, 28)[0]  # tcpi_sacked: a listener's backlog

    kernel_limit = int(Path("/proc/sys/net/core/somaxconn").read_text(encoding="utf-8"))
    assert run(read_backlog()) == min(MAX_BACKLOG, kernel_limit)


def test_closed_and_reset_connections_free_their_slots(run):
    async def main():
        listener = bind("127.0.0.1", -1)
        listener.limit(1, print)
        for _ in range(3):
            with socket.create_connection(("127.0.0.1", listener.port)) as reset:
                reset.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        await listener.accept(Greeter)
        greetings = await asyncio.gather(*(read_greeting(listener.port) for _ in range(3)))
        listener.close()
        return greetings

    assert run(main()) == [b"hello"] * 3


def test_failed_tls_handshakes_free_their_slots(run):
    async def main():
        listener = bind("127.0.0.1", -1)
        listener.limit(1, print)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        await listener.accept(Greeter, ssl=context, ssl_handshake_timeout=0.01)
        greetings = [await read_greeting(listener.port) for _ in range(3)]
        listener.close()
        return greetings

    assert run(main()) == [b""] * 3


def test_accept_errors_are_retried_and_logged_once(run, monkeypatch):
    errors = [OSError(errno.EMFILE, "Too many open files") for _ in range(3)]
    warnings = []
    accept = socket.socket.accept

    def fail_then_accept(sock):
        if errors:
            raise errors.pop()
        return accept(sock)

    async def main():
        listener = bind("127.0.0.1", -1)
        listener.limit(10, warnings.append)
        await listener.accept(Greeter)
        greeting = await read_greeting(listener.port)
        listener.close()
        return greeting

    monkeypatch.setattr(socket.socket, "accept", fail_then_accept)
    monkeypatch.setattr("kvcore.server.acceptor._WARNING_INTERVAL_S", HANG_S)
    assert run(main()) == b"hello"
    assert len(warnings) == 1
    assert "Too many open files" in warnings[0]
