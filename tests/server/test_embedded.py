"""Tests for `kvcore.testing`, the in-process server for users' test suites."""

import asyncio
import gc
import json
import os
import socket
import subprocess
import sys
import threading
import time
import tomllib
from contextlib import suppress
from pathlib import Path

import nats
import pytest
from nats.js.api import ConsumerConfig

from kvcore import testing
from kvcore.limits import SECOND_NS
from kvcore.node.node import Node
from kvcore.server.config.settings import SettingsError
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import StorageError
from kvcore.storage.files import OsFileSystem
from tests.support.wait import HANG_S, eventually

ROOT = Path(__file__).resolve().parents[2]


async def put_greeting(url: str, **options: object) -> None:
    """Put and get a value, asserting that the server started empty."""
    nc = await nats.connect(url, allow_reconnect=False, **options)
    kv = await nc.jetstream().create_key_value(bucket="config")
    assert await kv.put("greeting", b"hello") == 1
    assert (await kv.get("greeting")).value == b"hello"
    await nc.close()


async def read_greeting(url: str) -> bytes | None:
    nc = await nats.connect(url, allow_reconnect=False)
    entry = await (await nc.jetstream().key_value("config")).get("greeting")
    await nc.close()
    return entry.value


def is_free(port: int) -> bool:
    with socket.socket() as trial:
        trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            trial.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


def server_threads() -> list[str]:
    return [t.name for t in threading.enumerate() if t.name in ("kvcore", "disk")]


# Starting.


def test_async_server_runs_on_caller_loop_and_cleans_up():
    async def main() -> int:
        async with testing.server() as server:
            assert server_threads() == []
            assert server.url == f"nats://127.0.0.1:{server.port}"
            await put_greeting(server.url)
        assert len(asyncio.all_tasks()) == 1
        return server.port

    assert is_free(asyncio.run(main(), debug=True))
    assert server_threads() == []


def test_a_server_on_its_own_thread_serves_a_synchronous_test():
    with testing.server() as server:
        assert server_threads() == ["kvcore"]
        asyncio.run(put_greeting(server.url))
    assert is_free(server.port)
    assert server_threads() == []


async def test_servers_in_one_process_are_isolated():
    servers = [testing.server() for _ in range(10)]
    for server in servers:
        await server.__aenter__()
    assert len({server.port for server in servers}) == 10
    await asyncio.gather(*(put_greeting(server.url) for server in servers))
    for server in servers:
        await server.__aexit__(None, None, None)


def test_store_directory_persists_across_servers(tmp_path):
    store = tmp_path / "new"
    with testing.server(store) as server:
        asyncio.run(put_greeting(server.url))
    with testing.server(str(store), port=server.port) as again:
        assert again.port == server.port
        assert asyncio.run(read_greeting(again.url)) == b"hello"


def test_a_server_in_memory_leaves_nothing_on_the_disk(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with testing.server() as server:
        asyncio.run(put_greeting(server.url))
    assert list(tmp_path.iterdir()) == []


def test_jetstream_can_be_disabled():
    async def main(url: str) -> None:
        nc = await nats.connect(url, allow_reconnect=False)
        with pytest.raises(nats.js.errors.ServiceUnavailableError):
            await nc.jetstream().account_info()
        await nc.close()

    with testing.server(jetstream=False) as server:
        asyncio.run(main(server.url))


@pytest.mark.parametrize(
    "options", [{"user": "ann", "password": "apple"}, {"token": "cherry"}], ids=["user", "token"]
)
def test_rejects_client_without_credentials(options):
    with testing.server(**options) as server:
        with socket.create_connection(
            ("127.0.0.1", server.port), timeout=HANG_S
        ) as unauthenticated:
            unauthenticated.sendall(b'CONNECT {"verbose":false}\r\nPING\r\n')
            received = unauthenticated.makefile("rb").read()
        assert received.endswith(b"-ERR 'Authorization Violation'\r\n")
        asyncio.run(put_greeting(server.url, **options))


def test_config_file_applies_except_for_port_and_store(tmp_path):
    config = tmp_path / "server.conf"
    config.write_text(
        f'port: 4222\nserver_name: "mine"\njetstream {{ store_dir: "{tmp_path}/no" }}\n'
    )

    async def name(url: str) -> str:
        nc = await nats.connect(url, allow_reconnect=False)
        await nc.close()
        return nc._server_info["server_name"]

    with testing.server(config=config) as server:
        assert server.port != 4222
        assert asyncio.run(name(server.url)) == "mine"
    assert not (tmp_path / "no").exists()


def test_invalid_settings_raise_before_startup():
    with pytest.raises(SettingsError, match="port 70000"):
        testing.server(port=70000)
    with pytest.raises(SettingsError, match="can't read configuration file"):
        testing.server(config="nowhere.conf")


def test_server_cannot_be_reused():
    server = testing.server()
    with server:
        pass
    with pytest.raises(RuntimeError, match="only once"), server:
        pass
    assert server_threads() == []


def test_rejects_directory_in_use_and_releases_port(tmp_path):
    second = testing.server(tmp_path)
    with (
        testing.server(tmp_path),
        pytest.raises(StorageError, match="in use by another server"),
        second,
    ):
        pass
    assert is_free(second.port)
    assert server_threads() == []


# Shutdown.


@pytest.mark.parametrize("store", [False, True], ids=["memory", "directory"])
def test_exception_in_test_releases_resources(tmp_path, store):
    server = testing.server(tmp_path if store else None)
    with pytest.raises(ZeroDivisionError), server:  # noqa: PT012
        asyncio.run(put_greeting(server.url))
        raise ZeroDivisionError
    assert is_free(server.port)
    assert server_threads() == []
    OsFileSystem(tmp_path).lock()


def test_shutdown_closes_open_clients():
    async def main() -> bytes:
        async with testing.server() as server:
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            assert (await reader.readline()).startswith(b"INFO ")
        rest = await reader.read()
        writer.close()
        return rest

    assert asyncio.run(main()) == b""


def test_garbage_collection_releases_resources_after_loop_closes(tmp_path):
    loop = asyncio.new_event_loop()
    server = testing.server(tmp_path)
    loop.run_until_complete(server.__aenter__())
    port = server.port
    loop.close()
    assert server_threads() == ["disk"]
    del server, loop
    eventually(lambda: gc.collect() >= 0 and is_free(port), what="the port is free")
    assert server_threads() == []
    AppendFile(OsFileSystem(tmp_path)).close()


def test_exit_releases_resources_after_loop_closes(tmp_path):
    loop = asyncio.new_event_loop()
    server = testing.server(tmp_path)
    loop.run_until_complete(server.__aenter__())
    loop.close()
    asyncio.run(server.__aexit__(None, None, None))
    assert is_free(server.port)
    assert server_threads() == []
    AppendFile(OsFileSystem(tmp_path)).close()


def raise_injected_error(*_args: object) -> None:
    raise KeyError("injected")


def test_server_exception_stops_server_and_fails_test(monkeypatch, caplog):
    server = testing.server()
    with pytest.raises(testing.ServerFailedError, match="injected"), server:  # noqa: PT012
        monkeypatch.setattr(Node, "handle", raise_injected_error)
        client = socket.create_connection(("127.0.0.1", server.port), timeout=HANG_S)
        with client, suppress(ConnectionResetError):
            assert client.recv(1) == b""
    assert "injected" in caplog.text
    assert is_free(server.port)
    assert server_threads() == []


def test_startup_exception_is_propagated(monkeypatch, caplog):
    monkeypatch.setattr(Node, "handle", raise_injected_error)
    with pytest.raises(testing.ServerFailedError, match="injected"), testing.server():
        pytest.fail("it must not start")
    assert "injected" in caplog.text
    assert server_threads() == []


# The pytest fixture, as used by another project.


# Disable unrelated plugins that are slow to load.
PYTEST = [sys.executable, "-m", "pytest", "-q", "-W", "error", "-p", "no:cacheprovider"]
PYTEST += ["-p", "no:nbval", "-p", "no:hypothesispytest", "-p", "no:xdist"]


def run_pytest(project: Path, *flags: str) -> tuple[int, str]:
    """Run pytest in `project`, with the plugin's entry point from pyproject.toml."""
    points = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["entry-points"]
    installed = project / "installed" / "kvcore_checkout-0.dist-info"
    installed.mkdir(parents=True)
    (installed / "METADATA").write_text(
        "Metadata-Version: 2.1\nName: kvcore-checkout\nVersion: 0\n"
    )
    lines = [f"{name} = {where}" for name, where in points["pytest11"].items()]
    (installed / "entry_points.txt").write_text("\n".join(["[pytest11]", *lines, ""]))
    path = os.pathsep.join([str(installed.parent), str(ROOT)])
    done = subprocess.run(
        [*PYTEST, *flags],
        cwd=project,
        env={**os.environ, "PYTHONPATH": path},
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    return done.returncode, done.stdout + done.stderr


@pytest.mark.slow
def test_fixture_provides_fresh_server_even_after_failure(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "import asyncio, nats, pytest, threading\n"
        "async def use(url):\n"
        "    nc = await nats.connect(url)\n"
        "    kv = await nc.jetstream().create_key_value(bucket='b')\n"
        "    assert await kv.put('k', b'v') == 1\n"
        "    await nc.close()\n"
        "@pytest.mark.parametrize('n', range(3))\n"
        "def test_fresh(kvcore_server, n):\n"
        "    asyncio.run(use(kvcore_server.url))\n"
        "    assert n != 1\n"
        "def test_nothing_runs():\n"
        "    assert [t.name for t in threading.enumerate()] == ['MainThread']\n"
    )
    code, output = run_pytest(tmp_path)
    assert (code, "1 failed, 3 passed" in output) == (1, True), output


@pytest.mark.slow
def test_plugin_imports_server_lazily(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "import sys\ndef test_it():\n"
        "    found = sorted(m for m in sys.modules if m.startswith('kvcore.'))\n"
        "    assert found == ['kvcore.pytest_plugin', 'kvcore.testing',\n"
        "                     'kvcore.testing.invocation']\n"
    )
    code, output = run_pytest(tmp_path)
    assert code == 0, output


def test_a_server_needs_only_msgspec_and_the_standard_library():
    script = (
        "import sys\nbefore = set(sys.modules)\n"
        "from kvcore import testing\n"
        "with testing.server() as server: pass\n"
        "import json\n"
        "tops = {m.partition('.')[0] for m in set(sys.modules) - before}\n"
        "print(json.dumps(sorted(tops - sys.stdlib_module_names)))\n"
    )
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", script],
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=True,
    )
    # msgspec also takes typing_extensions, where that is installed. The other module is part of
    # Python 3.15, which omits it from `sys.stdlib_module_names`.
    ignored = {"typing_extensions", "_missing_stdlib_info"}
    assert set(json.loads(done.stdout)) - ignored == {"kvcore", "msgspec"}


async def test_redelivery_works_after_clock_is_set_back(monkeypatch):
    date = time.time_ns
    async with testing.server() as server:
        nc = await nats.connect(server.url, allow_reconnect=False)
        js = nc.jetstream()
        await js.add_stream(name="S", subjects=["t"])
        config = ConsumerConfig(ack_wait=1)
        subscription = await js.pull_subscribe("t", durable="d", config=config)
        await js.publish("t", b"work")
        await subscription.fetch(1)
        monkeypatch.setattr("time.time_ns", lambda: date() - 3600 * SECOND_NS)
        (again,) = await subscription.fetch(1, timeout=HANG_S)
        assert again.data == b"work"
        await nc.close()
