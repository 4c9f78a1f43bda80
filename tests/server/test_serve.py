"""End-to-end tests of a `kvcore serve` process, from startup to shutdown."""

import json
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack
from itertools import takewhile

import pytest

from kvcore.cluster.local.server_process import SERVE_COMMAND
from tests.support.raw_client import Delivery, RawClient
from tests.support.require import ROOT, program, require
from tests.support.servers import running, start
from tests.support.wait import HANG_S, eventually

pytestmark = pytest.mark.slow

CONNECT = '{"verbose":false,"protocol":1,"headers":true,"no_responders":true}'
BUCKET = {"name": "KV_b", "subjects": ["$KV.b.>"], "max_msgs_per_subject": 1}


def start_expecting_failure(*flags: str, **options) -> str:
    """Run `kvcore serve`, expect it to fail, and return its stderr."""
    done = subprocess.run(
        [*SERVE_COMMAND, *flags],
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
        **options,
    )
    assert done.returncode == 1, done.stderr
    return done.stderr


def put(wire: RawClient, key: str, value: bytes) -> int:
    ack = json.loads(wire.request(f"$KV.b.{key}", value).payload)
    assert "error" not in ack, ack
    return int(ack["seq"])


def get(wire: RawClient, key: str) -> bytes:
    return wire.request("$JS.API.STREAM.MSG.GET.KV_b", {"last_by_subj": f"$KV.b.{key}"}).payload


@pytest.fixture
def server(tmp_path):
    with running("kvcore", store=tmp_path / "store") as running_server:
        yield running_server


def test_official_cli_can_add_put_and_get(server):
    require("go")
    nats = [program("nats"), "-s", server.url]

    def run(*words: str, stdin: str = "") -> str:
        done = subprocess.run(
            [*nats, *words],
            input=stdin,
            capture_output=True,
            text=True,
            timeout=HANG_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    assert "Bucket Name: my_kv_store" in run("kv", "add", "my_kv_store")
    put_line = run("kv", "put", "my_kv_store", "greeting", "hello world", stdin="hello world\n")
    assert put_line == "hello world\n"
    assert "\nhello world\n" in run("kv", "get", "my_kv_store", "greeting")


def test_startup_log_lines_match_nats_server(server):
    text = "\n".join(server.lines)
    assert f"[INF] Listening for client connections on 127.0.0.1:{server.port}" in text
    assert "[INF] Server is ready" in text
    assert str(server.store) in text


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_acked_values_survive_a_restart_and_a_kill(tmp_path, end):
    store = tmp_path / "store"
    server = start("kvcore", store)
    try:
        with RawClient(server.port, CONNECT) as wire:
            wire.api("STREAM.CREATE.KV_b", BUCKET)
            revisions = [put(wire, f"k{n}", b"v%d" % n) for n in range(20)]
        getattr(server, end)()
        assert server.process.returncode == (0 if end == "stop" else -signal.SIGKILL)
        server = start("kvcore", store)
        with RawClient(server.port, CONNECT) as wire:
            for n in range(20):
                assert b'"seq":%d,' % revisions[n] in get(wire, f"k{n}")
            assert put(wire, "next", b"v") == revisions[-1] + 1
    finally:
        server.kill()


def test_sigterm_exits_with_0_and_removes_ports_and_pid_files(tmp_path):
    ports, pid_file = tmp_path / "ports", tmp_path / "pid"
    ports.mkdir()
    flags = ["--ports_file_dir", str(ports), "-P", str(pid_file)]
    with running("kvcore", *flags) as server:
        path = ports / f"nats-server_{server.pid}.ports"
        assert json.loads(path.read_text()) == {"nats": [server.url]}
        assert pid_file.read_text() == str(server.pid)
        assert server.stop() == 0
        assert not path.exists()
        assert not pid_file.exists()


def test_reports_port_in_use_without_creating_store(server, tmp_path):
    error_output = start_expecting_failure("-p", str(server.port), "-sd", str(tmp_path / "other"))
    reason = (
        "address already in use; stop the process that uses it, or choose another port with -p\n"
    )
    assert f"can't listen on 127.0.0.1:{server.port}: {reason}" in error_output
    assert not (tmp_path / "other").exists()


def test_reports_non_local_listen_address(tmp_path):
    error_output = start_expecting_failure(
        "-a", "192.0.2.1", "-p", "-1", "-sd", str(tmp_path / "store")
    )
    assert "can't listen on 192.0.2.1: this machine has no such address; choose" in error_output


@pytest.mark.parametrize(
    ("flag", "message"),
    [
        ("-P", "can't write the process ID to "),
        ("--ports_file_dir", "can't write the ports file to "),
    ],
)
def test_reports_unwritable_pid_or_ports_file(tmp_path, flag, message):
    where = str(tmp_path / "none" / "such")
    error_output = start_expecting_failure("-p", "-1", "-sd", str(tmp_path / "store"), flag, where)
    assert f"{message}{where}: No such file or directory\n" in error_output
    assert "Errno" not in error_output


def test_checking_a_configuration_shows_its_warnings_too(tmp_path):
    path = tmp_path / "a.conf"
    path.write_text("websocket { port: 80 }\n")
    done = subprocess.run(
        [*SERVE_COMMAND, "-t", "-c", str(path)],
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=True,
    )
    assert done.stderr.splitlines() == [
        f"kvcore: {path}:1: websocket is ignored: kvcore opens no port or connection for it",
        "kvcore: configuration is valid",
    ]


def test_rejects_store_in_use_without_affecting_its_server(server):
    with RawClient(server.port, CONNECT) as wire:
        wire.api("STREAM.CREATE.KV_b", BUCKET)
        put(wire, "k", b"v")
        error_output = start_expecting_failure("-p", "-1", "-sd", str(server.store))
        assert "in use by another server" in error_output
        assert error_output.endswith("stop it, or give a new server its own directory with -sd\n")
        put(wire, "k", b"w")


def test_reports_unwritable_store_directory(tmp_path):
    (tmp_path / "file").write_text("no directory")
    error_output = start_expecting_failure("-p", "-1", "-sd", str(tmp_path / "file" / "store"))
    assert "can't create the store directory" in error_output
    assert "Traceback" not in error_output


def test_cluster_with_client_authentication_requires_a_route_secret():
    cluster = ("-n", "n1", "--cluster", "127.0.0.1:-1", "--cluster_name=c", "--cluster_size=1")
    assert "requires a route secret" in start_expecting_failure(*cluster, "--auth", "token")


def test_bad_flags_and_files_end_with_code_1(tmp_path):
    assert start_expecting_failure("--bogus").count("\n") == 1
    (tmp_path / "c").write_text("bogus: 1")
    assert 'unknown field "bogus"' in start_expecting_failure("-c", str(tmp_path / "c"))


def test_password_is_required_and_never_logged(tmp_path):
    flags = ["--user", "me", "--pass", "hush-hush", "-DV"]
    with running("kvcore", *flags) as server:
        with RawClient(server.port) as unauthenticated:
            unauthenticated.send(
                b'CONNECT {"verbose":false,"user":"me","pass":"wrong"}\r\nPING\r\n'
            )
            unauthenticated.until("-ERR 'Authorization Violation'")
        with RawClient(server.port, '{"verbose":false,"user":"me","pass":"hush-hush"}'):
            pass
        server.stop()
        eventually(lambda: any("Exiting" in line for line in server.lines))
        assert "hush-hush" not in "\n".join(server.lines)


def test_warns_about_public_address_without_auth(tmp_path):
    process = subprocess.Popen(
        [*SERVE_COMMAND, "-a", "0.0.0.0", "-p", "-1", "-sd", str(tmp_path / "s")],
        stderr=subprocess.PIPE,
        text=True,
    )
    assert process.stderr is not None
    lines = []
    for line in process.stderr:
        lines.append(line)
        if "Server is ready" in line:
            break
    process.terminate()
    process.communicate(timeout=HANG_S)
    assert any("ANYONE who can reach 0.0.0.0" in line for line in lines)


def test_sigterm_sends_shutdown_status_to_pending_pulls(server):
    with RawClient(server.port, CONNECT) as wire:
        wire.api("STREAM.CREATE.KV_b", BUCKET)
        consumer = {"name": "c", "ack_policy": "explicit"}
        wire.api("CONSUMER.CREATE.KV_b.c", {"stream_name": "KV_b", "config": consumer})
        request = json.dumps({"batch": 3}).encode()
        head = f"PUB $JS.API.CONSUMER.MSG.NEXT.KV_b.c _INBOX.p {len(request)}\r\n".encode()
        wire.send(b"SUB _INBOX.p 9\r\n" + head + request + b"\r\n")
        eventually(lambda: wire.api("CONSUMER.INFO.KV_b.c")["num_waiting"] == 1)
        server.process.terminate()
        notice = wire.frame()
        assert isinstance(notice, Delivery), notice
        assert notice.header.startswith(b"NATS/1.0 409 Server Shutdown\r\n"), notice
        assert wire.frame() is None


def test_lame_duck_notifies_clients_and_exits(tmp_path):
    config = "lame_duck_duration: 300ms\nlame_duck_grace_period: 50ms\n"
    with running("kvcore", config=config) as server, RawClient(server.port, CONNECT) as wire:
        done = subprocess.run(
            [*SERVE_COMMAND, "--signal", f"ldm={server.pid}"],
            capture_output=True,
            check=False,
            timeout=30,
        )
        assert done.returncode == 0
        frames = []
        while (frame := wire.frame()) is not None:
            frames.append(frame)
        assert any(isinstance(f, str) and '"ldm":true' in f for f in frames)
        assert server.process.wait(HANG_S) == 0
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", server.port), 1)


def test_signal_flag_requires_pid_and_known_signal():
    assert "needs a process" in start_expecting_failure("--signal", "ldm")
    assert "must be one of ldm" in start_expecting_failure("--signal", "dance=1")
    assert "no process ID" in start_expecting_failure("--signal", f"ldm={10**30}")


def test_server_exits_with_parent_process(tmp_path):
    parent = subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE)
    process = subprocess.Popen(
        [*SERVE_COMMAND, "-p", "-1", "-sd", str(tmp_path / "s"), "--parent-pid", str(parent.pid)],
        stderr=subprocess.PIPE,
        text=True,
    )
    assert process.stderr is not None
    for line in process.stderr:
        if "Server is ready" in line:
            break
    parent.communicate(b"\n")
    _, rest = process.communicate(timeout=HANG_S)
    assert process.returncode == 0
    assert "started this server has exited" in rest


def test_nats_server_alias_enables_jetstream_only_with_flag(tmp_path):
    link = tmp_path / "nats-server"
    link.write_text("from kvcore.cli.main import main\nmain()\n")
    for flags, on in (([], False), (["-js"], True)):
        with (
            running("kvcore", *flags, argv=[sys.executable, str(link)]) as server,
            RawClient(server.port, CONNECT) as wire,
        ):
            answer = wire.request("$JS.API.INFO")
            assert (b"503" not in answer.header) is on
        server.kill()


HEAVY = ("typer", "rich", "nats", "IPython", "jupyterlab", "hypothesis")


def test_a_server_loads_neither_the_cli_nor_the_course(tmp_path):
    """Patch the SIGUSR1 handler so that the running server logs `sys.modules`."""
    script = tmp_path / "probe.py"
    script.write_text(
        "import signal, sys\n"
        "from kvcore.cli.main import run\n"
        "from kvcore.server import log\n"
        "log.LogWriter.reopen = lambda self: "
        "self.info('MODULES ' + ' '.join(sorted(sys.modules)))\n"
        "sys.exit(run('kvcore', ['serve', *sys.argv[1:]]))\n"
    )
    with running("kvcore", argv=[sys.executable, str(script)]) as server:
        with RawClient(server.port, CONNECT) as wire:
            wire.api("STREAM.CREATE.KV_b", BUCKET)
            put(wire, "k", b"v")
        server.process.send_signal(signal.SIGUSR1)
        loaded = server.wait_for("MODULES ").split("MODULES ")[1].split()
    tops = {name.split(".")[0] for name in loaded}
    assert not tops & set(HEAVY)
    own = {".".join(name.split(".")[:2]) for name in loaded if name.startswith("kvcore.")}
    assert not own & {"kvcore.lab", "kvcore.viz", "kvcore.sim", "kvcore.verify"}


def on_bad_disk(error, file):
    return [sys.executable, str(ROOT / "tests/support/serve_on_bad_disk.py"), error, str(file)]


def test_disk_failure_stops_server_without_ack(tmp_path):
    broken = tmp_path / "broken"
    with (
        running("kvcore", argv=on_bad_disk("EIO", broken)) as server,
        RawClient(server.port, CONNECT) as wire,
    ):
        wire.api("STREAM.CREATE.KV_b", BUCKET)
        put(wire, "k", b"v")
        broken.touch()
        wire.send(b"PUB $KV.b.k r 1\r\nx\r\n")
        assert wire.frame() is None
        assert server.process.wait(HANG_S) == 1
        eventually(lambda: any("[FTL]" in line and "error" in line for line in server.lines))


@pytest.mark.parametrize(
    ("way", "logged"),
    [("free space", "Startup waits for a write"), ("sigterm", "disk: status full")],
)
def test_startup_on_full_disk_waits_for_space_or_sigterm(tmp_path, way, logged):
    store, full = tmp_path / "store", tmp_path / "full"
    with running("kvcore", store=store):
        pass
    full.touch()
    command = [*on_bad_disk("ENOSPC", full), "-a", "127.0.0.1", "-p", "-1", "-sd", str(store)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        lines = iter(process.stderr)
        earlier_lines = list(takewhile(lambda line: logged not in line, lines))
        assert not any("Server is ready" in line for line in earlier_lines)
        if way == "free space":
            full.unlink()
            assert any("Server is ready" in line for line in lines)
        process.send_signal(signal.SIGTERM)
        rest = list(lines)
        assert process.wait(HANG_S) == 0, rest


def test_kvcore_serve_help_and_version_need_no_server():
    for flag, expected in (("--help", "usage: kvcore serve"), ("-v", "kvcore 0.")):
        done = subprocess.run(
            [*SERVE_COMMAND, flag], capture_output=True, text=True, check=True, timeout=30
        )
        assert expected in done.stdout


def test_slow_consumer_is_disconnected_with_bounded_memory(server):
    with RawClient(server.port, CONNECT) as stalled, RawClient(server.port, CONNECT) as busy:
        stalled.send(b"SUB flood 1\r\nPING\r\n")
        stalled.until("PONG")
        body = b"x" * (1 << 20)
        before = server.rss()
        for _ in range(90):
            busy.send(b"PUB flood %d\r\n%s\r\nPING\r\n" % (len(body), body))
            busy.until("PONG")
        assert server.rss() - before < 300 << 20
        got_error = False
        while (frame := stalled.frame()) is not None:
            got_error = got_error or frame == "-ERR 'Slow Consumer'"
        assert got_error
        busy.send(b"PING\r\n")
        busy.until("PONG")


def test_connection_limit_reserves_file_descriptors_for_store(tmp_path):
    few = ["sh", "-c", 'ulimit -n 256; exec "$@"', "sh", *SERVE_COMMAND]
    with (
        running("kvcore", argv=few, store=tmp_path / "store") as server,
        RawClient(server.port, CONNECT) as client,
        ExitStack() as crowd,
    ):
        client.request("$JS.API.STREAM.CREATE.KV_b", json.dumps(BUCKET).encode())
        for _ in range(300):
            crowd.enter_context(socket.create_connection(("127.0.0.1", server.port)))
        for number in range(8):  # enough to need new log files
            put(client, f"k{number}", b"x" * 500_000)
        with RawClient(server.port) as late:
            frames = [late.frame(), late.frame(), late.frame()]
        assert frames[1:] == ["-ERR 'maximum connections exceeded'", None]
