"""Output contains neither a client's control characters nor the user's password."""

import asyncio
import subprocess
import sys

import pytest
from rich.console import Console

from kvcore.cli import cluster
from kvcore.cli.app import app
from kvcore.cli.kv import run_kv
from kvcore.cluster import Cluster
from kvcore.cluster.remote import run_and_close
from kvcore.nats.display import escape_controls
from kvcore.server.log import LogWriter
from kvcore.viz.figure import Picture, Table
from tests.support.raw_client import RawClient
from tests.support.servers import KIND_PARAMS, running
from tests.support.wait import HANG_S

HOSTILE, ESCAPED = "\x1b]0;x\x07[red]:smile:", r"\x1b]0;x\x07[red]:smile:"


def test_escapes_controls_and_invalid_bytes_but_not_other_text():
    assert escape_controls("\r\n\x7f\x9b\u202e\udcff\ud800") == r"\r\n\x7f\x9b\u202e\xff\ud800"
    assert escape_controls("C:\\é 键\u00a0👩\u200d💻") == "C:\\é 键\u00a0👩\u200d💻"


def fill(port):
    with RawClient(port, '{"headers":true,"verbose":false}') as client:
        config = {"subjects": ["$KV.b.>"], "max_msgs_per_subject": 1, "metadata": {"a": HOSTILE}}
        client.api("STREAM.CREATE.KV_b", {"name": "KV_b"} | config)
        client.api(f"STREAM.CREATE.KV_{HOSTILE}", {"name": f"KV_{HOSTILE}", "subjects": ["x"]})
        client.api("STREAM.CREATE.KV_m", {"name": "KV_m", "mirror": {"name": f"KV_{HOSTILE}"}})
        header = f"NATS/1.0\r\nKV-Operation: {HOSTILE}\r\n\r\n"
        client.send(f"HPUB $KV.b.header {len(header)} {len(header)}\r\n{header}\r\n".encode())
        client.send(b"PUB $KV.b.\xff 1\r\nv\r\n")
        client.send(b"HPUB $KV.b.status 18 18\r\nNATS/1.0 200 \xff\r\n\r\n\r\n")
        client.request(f"$KV.b.{HOSTILE}", b"v")


@pytest.fixture(scope="module", params=KIND_PARAMS)
def server(request):
    with running(request.param) as started:
        fill(started.port)
        yield started


@pytest.mark.slow
@pytest.mark.parametrize("line", ["ls", "ls -n", "ls b", "info b", "history b >"])
def test_kv_escapes_names_keys_metadata_and_headers(server, capsys, line):
    assert run_kv(["kv", "-s", server.url, *line.split()]) == 0
    output = capsys.readouterr().out
    assert ESCAPED in output
    assert "\x1b" not in output
    assert (r"\xff" in output) == (line in ("ls b", "history b >"))


@pytest.mark.slow
@pytest.mark.parametrize(("bucket", "message"), [("m", ESCAPED), ("b", r"\xff) is not UTF-8")])
def test_copy_escapes_its_errors(server, tmp_path, capsys, bucket, message):
    assert app(["copy", "--from", server.url, "--to", str(tmp_path / "file"), bucket]) == 1
    assert message in capsys.readouterr().err


@pytest.mark.slow
def test_shell_escapes_what_it_shows_but_output_is_exact(server):
    async def main():
        external = Cluster.nats(server.url)
        external.output(f"nats kv put b value '{HOSTILE}'")
        assert external.shell_output("nats kv get b value --raw") == ESCAPED
        assert external.output("nats kv get b value --raw") == HOSTILE.encode()

    asyncio.run(run_and_close(main))


@pytest.mark.slow
def test_recover_escapes_stream_names(tmp_path, capsys):
    with running("kvcore", store=tmp_path / "old") as server:
        fill(server.port)
    assert app(["recover", str(tmp_path / "old"), "--into", str(tmp_path / "new"), "--yes"]) == 0
    assert ESCAPED in capsys.readouterr().out


@pytest.mark.parametrize("is_terminal", [True, False])
def test_cluster_status_shows_stream_names_literally(monkeypatch, capsys, is_terminal):
    row = {"server": "n1", "url": "", "state": "up", "cut": [], "rejected": {}, "missing": {}}
    row |= {"leads": [HOSTILE], "streams": 1, "messages": 0}
    monkeypatch.setattr(cluster, "send_command", lambda *_: {"servers": [row]})
    monkeypatch.setattr(Console, "is_terminal", is_terminal)
    monkeypatch.setenv("COLUMNS", "200")
    assert app(["cluster", "status"]) == 0
    assert ESCAPED in capsys.readouterr().out


def test_client_cannot_forge_a_log_line(capsys):
    LogWriter().warn(f"{HOSTILE}\n\udcff")
    assert capsys.readouterr().err.endswith(f"{ESCAPED}\\n\\xff\n")


def test_text_form_of_a_picture_is_escaped():
    picture = Picture("", HOSTILE, Table((HOSTILE,), ((HOSTILE,),)))
    assert repr(picture).splitlines() == [ESCAPED] * 3


@pytest.mark.parametrize(
    "address",
    [
        "ann:Secret@host:4222",
        "a:Secret@host",
        "Secret@host:4222",
        "ann:Secret/a@b, Secret@host:4222",
        "nats:/ann:Secret@host:4222",
        "nats://ann:a@Secret/1@host:4222",
    ],
)
def test_malformed_address_does_not_reveal_its_password(address, capsys):
    async def main():
        assert "Secret" not in repr(Cluster.nats(address))

    asyncio.run(run_and_close(main))
    assert app(["copy", "--from", address, "--to", "file", "b"]) == 1
    error = capsys.readouterr().err
    assert "nats://" in error
    assert "Secret" not in error


@pytest.mark.slow
@pytest.mark.parametrize("line", ["", "kv", "copy --from f --to g b", "serve -p", "serve -a"])
@pytest.mark.parametrize("scheme", ["", "nats://"])
def test_misplaced_url_does_not_reveal_its_password(tmp_path, line, scheme):
    command = [sys.executable, "-m", "kvcore.cli.main", *line.split(), f"{scheme}a:secret@host:1"]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, timeout=HANG_S, check=False)
    assert b"host:1" in result.stderr
    assert b"secret" not in result.stderr
