"""Tests for `kvcore kv`, including a line-by-line comparison with the official CLI."""

import asyncio
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import nats
import pytest

from kvcore.cli.status import find_abandoned, format_abandoned
from tests.support.require import program, require
from tests.support.servers import ServerUnderTest, running
from tests.support.wait import HANG_S

pytestmark = pytest.mark.slow

OURS = [sys.executable, "-m", "kvcore.cli.main", "nats"]

# Fields that may differ: timestamps, ages and the generated server name.
MASKS = (
    (re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d"), "TIME"),
    (re.compile(r"│ +[0-9.]+m?s +│$", re.MULTILINE), "│ AGE │"),
    (re.compile(r"Leader: .*"), "Leader: NAME"),
    (re.compile(r" \(stored uncompressed\)"), ""),  # only kvcore's CLI prints this note
)


@pytest.fixture(scope="module")
def server() -> Iterator[ServerUnderTest]:
    with running("kvcore") as started:
        yield started


@pytest.fixture(scope="module")
def other() -> Iterator[ServerUnderTest]:
    """Start a second server, so that both CLIs begin from the same state."""
    with running("kvcore") as started:
        yield started


def run(
    program_words: Sequence[str], server: ServerUnderTest, *words: str, stdin: bytes = b""
) -> tuple[int, str, str]:
    done = subprocess.run(
        [*program_words, *words],
        input=stdin,
        capture_output=True,
        timeout=HANG_S,
        check=False,
        env={**os.environ, "NATS_URL": server.url, "COLUMNS": "80"},
    )
    return done.returncode, done.stdout.decode("utf-8", "replace"), done.stderr.decode()


def run_kvcore_cli(
    server: ServerUnderTest, *words: str, stdin: bytes = b""
) -> tuple[int, str, str]:
    return run(OURS, server, *words, stdin=stdin)


def masked(text: str) -> str:
    for pattern, mask in MASKS:
        text = pattern.sub(mask, text)
    return text


# Command lines, each with its standard input; run in this order on both sides.
COMMON_COMMANDS: tuple[tuple[str, bytes], ...] = (
    ("kv add b --history 3", b""),
    ("kv put b greeting hello", b""),
    ("kv create b greeting other", b""),
    ("kv update b greeting new 1", b""),
    ("kv get b greeting", b""),
    ("kv get b nokey", b""),
    ("kv history b greeting", b""),
    ("kv ls", b""),
    ("kv status b", b""),
    ("kv del b greeting -f", b""),
    ("kv ls b", b""),
)
ALL_COMMANDS: tuple[tuple[str, bytes], ...] = (
    ("kv ls", b""),
    ("kv add my_kv_store", b""),
    ("kv add my_kv_store", b""),
    ("kv add my_kv_store --history 3", b""),
    ("kv add E --history 2 --ttl 1h --metadata a:b", b""),
    ("kv edit E --description changed --history 5", b""),
    ("kv edit E --ttl 2h --max-value-size 1KB --max-bucket-size 1MB", b""),
    ("kv edit E --metadata c:d --compress", b""),
    ("kv edit E --no-compress", b""),
    ("kv edit E --marker-ttl 10s", b""),
    ("kv edit E --republish-source > --republish-destination told.>", b""),
    ("kv edit E", b""),
    ("kv edit E --history 65", b""),
    ("kv edit E --replicas 3", b""),
    ("kv edit NO --history 2", b""),
    ("kv info E", b""),
    ("kv del E -f", b""),
    ("kv add bad.name", b""),
    ("kv add H --history 65", b""),
    ("kv add H --history 0", b""),
    ("kv add H --storage rocksdb", b""),
    ("kv add H --ttl abc", b""),
    ("kv add H --max-value-size x", b""),
    ("kv add H --metadata ab", b""),
    ("kv add R --replicas 6", b""),
    ("kv add H --history 5 --ttl 36h --marker-ttl 30s --storage memory --compress", b""),
    ("kv add I --max-value-size 1KB --max-bucket-size 10M --description d --metadata a=b", b""),
    ("kv put my_kv_store greeting hello", b"ignored\n"),
    ("kv get my_kv_store greeting", b""),
    ("kv get my_kv_store greeting --raw", b""),
    ("kv put my_kv_store piped", b"from stdin\n"),
    ("kv get my_kv_store piped --raw", b""),
    ("kv get my_kv_store piped", b""),
    ("kv put my_kv_store bytes", b"\x00\x01\xff"),
    ("kv get my_kv_store bytes", b""),
    ("kv del my_kv_store bytes -f", b""),  # binary values aren't stable in table output
    ("kv put my_kv_store long", b"x" * 300),
    ("kv get my_kv_store long", b""),
    ("kv history my_kv_store long", b""),
    ("kv put my_kv_store .bad v", b""),
    ("kv put my_kv_store a.* v", b""),
    ("kv put nobucket k v", b""),
    ("kv get nobucket k", b""),
    ("kv get my_kv_store nokey", b""),
    ("kv get my_kv_store greeting --revision 1", b""),
    ("kv get my_kv_store greeting --revision 99", b""),
    ("kv create my_kv_store greeting other", b""),
    ("kv create my_kv_store fresh other", b""),
    ("kv create my_kv_store t v --ttl 30s", b""),
    ("kv create H t v --ttl 30s", b""),
    ("kv update my_kv_store greeting new 1", b""),
    ("kv update my_kv_store greeting newer 1", b""),
    ("kv update my_kv_store greeting newer abc", b""),
    ("kv put H a 1", b""),
    ("kv put H a 2", b""),
    ("kv history H a", b""),
    ("kv revert H a 2 --force", b""),
    ("kv del H a -f", b""),
    ("kv create H a again", b""),
    ("kv del H a", b""),
    ("kv purge H a -f", b""),
    ("kv history H a", b""),
    ("kv history H nokey", b""),
    ("kv history nobucket a", b""),
    ("kv ls", b""),
    ("kv ls -n", b""),
    ("kv ls my_kv_store", b""),
    ("kv ls my_kv_store -v", b""),
    ("kv ls my_kv_store -v --display-value", b""),
    ("kv ls my_kv_store fresh -v", b""),
    ("kv ls my_kv_store nokey", b""),
    ("kv ls nobucket", b""),
    ("kv status H", b""),
    ("kv info nobucket", b""),
    ("kv info", b""),
    ("kv compact H -f", b""),
    ("kv compact H", b""),
    ("kv compact nobucket -f", b""),
    ("kv get H a --timeout 1", b""),
    ("kv put", b""),
    ("kv put H", b""),
    ("kv get H", b""),
    ("kv update H a v", b""),
    ("kv del --help-me", b""),
    ("kv put H neg -1", b""),
    ("kv put H neg -- -1", b""),
    ("kv rm H -f", b""),
    ("kv del H -f", b""),
)  # fmt: skip


@pytest.mark.nats
@pytest.mark.parametrize(
    "lines",
    [COMMON_COMMANDS, pytest.param(ALL_COMMANDS, marks=pytest.mark.soak)],
    ids=["everyday", "all"],
)
def test_output_and_exit_codes_match_official_cli(server, other, lines):
    require("go")
    official = [program("nats")]
    with ThreadPoolExecutor(2) as both:
        for line, stdin in lines:
            words = line.split()
            mine = both.submit(run_kvcore_cli, server, *words, stdin=stdin)
            theirs = both.submit(run, official, other, *words, stdin=stdin)
            assert [masked(str(part)) for part in mine.result()] == [
                masked(str(part)) for part in theirs.result()
            ], line


def test_put_prefers_argument_and_keeps_stdin_newline(server):
    run_kvcore_cli(server, "kv", "add", "inputs")
    assert (
        run_kvcore_cli(server, "kv", "put", "inputs", "a", "given", stdin=b"piped\n")[1]
        == "given\n"
    )
    assert run_kvcore_cli(server, "kv", "get", "inputs", "a", "--raw")[1] == "given"
    assert run_kvcore_cli(server, "kv", "put", "inputs", "a", stdin=b"piped\n")[1] == "\n"
    assert run_kvcore_cli(server, "kv", "get", "inputs", "a", "--raw")[1] == "piped\n"


def test_put_without_value_on_terminal_stores_empty_value(server):
    run_kvcore_cli(server, "kv", "add", "typed")
    keyboard, terminal = os.openpty()
    try:
        done = subprocess.run(
            [*OURS, "kv", "put", "typed", "a"],
            stdin=terminal,
            capture_output=True,
            timeout=HANG_S,
            check=False,
            env={**os.environ, "NATS_URL": server.url},
        )
    finally:
        os.close(keyboard)
        os.close(terminal)
    assert (done.returncode, done.stdout, done.stderr) == (0, b"\n", b"")
    assert "typed > a revision: 1 " in run_kvcore_cli(server, "kv", "get", "typed", "a")[1]
    assert run_kvcore_cli(server, "kv", "get", "typed", "a", "--raw")[1] == ""


def read_watch_output(server: ServerUnderTest, *words: str, lines: int) -> list[str]:
    """Return the first lines that `kv watch` prints, then interrupt it."""
    process = subprocess.Popen(
        [*OURS, "kv", "watch", *words],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, "NATS_URL": server.url},
    )
    assert process.stdout is not None
    found = [re.sub(r"^\[.*?\] ", "", process.stdout.readline().rstrip()) for _ in range(lines)]
    process.send_signal(signal.SIGINT)
    process.communicate(timeout=HANG_S)
    assert process.returncode == 130
    return found


def test_watch_prints_stored_entries_and_keeps_running(server):
    run_kvcore_cli(server, "kv", "add", "seen", "--history", "5")
    for words in (("put", "seen", "a", "1"), ("put", "seen", "a", "2"), ("put", "seen", "b", "3")):
        run_kvcore_cli(server, "kv", *words)
    run_kvcore_cli(server, "kv", "del", "seen", "b", "-f")
    assert read_watch_output(server, "seen", lines=2) == ["PUT seen > a: 2", "DELETE seen > b"]
    assert read_watch_output(server, "seen", "a", lines=1) == ["PUT seen > a: 2"]
    assert read_watch_output(server, "seen", "--history", lines=4) == [
        "PUT seen > a: 1",
        "PUT seen > a: 2",
        "PUT seen > b: 3",
        "DELETE seen > b",
    ]
    assert read_watch_output(server, "seen", "--no-deletes", "--revision", "2", lines=2) == [
        "PUT seen > a: 2",
        "PUT seen > b: 3",
    ]


def test_no_command_leaves_a_consumer_behind(server):
    run_kvcore_cli(server, "kv", "add", "left", "--history", "5")
    run_kvcore_cli(server, "kv", "put", "left", "a", "1")
    for words in (("history", "left", "a"), ("ls", "left"), ("compact", "left", "-f")):
        assert run_kvcore_cli(server, "kv", *words)[0] == 0
    read_watch_output(server, "left", lines=1)
    assert "Abandoned" not in run_kvcore_cli(server, "kv", "status", "left")[1]


def test_reports_unreachable_server():
    done = subprocess.run(
        [*OURS, "-s", "nats://127.0.0.1:1", "kv", "ls"],
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    assert done.returncode == 1
    assert done.stderr == "nats: error: nats: no servers available for connection\n"


def test_authenticates_with_credential_flags():
    with running("kvcore", "--user", "me", "--pass", "secret") as server:
        code, _, stderr_text = run_kvcore_cli(server, "kv", "ls")
        assert (code, stderr_text) == (1, "nats: error: nats: Authorization Violation\n")
        assert run_kvcore_cli(server, "kv", "ls", "--user", "me", "--password", "secret")[0] == 0
        assert run_kvcore_cli(server, "--user", "me", "--password=secret", "kv", "ls")[0] == 0


def test_watch_exits_with_error_when_server_stops():
    with running("kvcore") as server:
        run_kvcore_cli(server, "kv", "add", "b")
        run_kvcore_cli(server, "kv", "put", "b", "k", "v")
        watch = subprocess.Popen(
            [*OURS, "kv", "watch", "b"],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env={**os.environ, "NATS_URL": server.url},
        )
        assert watch.stdout is not None
        assert b"PUT b > k: v" in watch.stdout.readline()
        server.stop()
        _, stderr_text = watch.communicate(timeout=HANG_S)
    assert stderr_text == b"nats: error: nats: connection closed: the server is gone\n"
    assert watch.returncode == 1


def test_nats_subcommand_prints_help(server):
    for words in ((), ("--help",), ("-h",)):
        code, shown, stderr_text = run_kvcore_cli(server, *words)
        assert (code, stderr_text) == (0, "")
        assert "kv put      Puts a value into a key" in shown


def test_kvcore_kv_and_nats_alias_are_equivalent(server, tmp_path):
    run_kvcore_cli(server, "kv", "add", "names")
    direct = [sys.executable, "-m", "kvcore.cli.main", "kv"]
    assert "names\n" in run(direct, server, "ls", "-n")[1]
    link = tmp_path / "nats"
    link.write_text("from kvcore.cli.main import main\nmain()\n")
    assert "names\n" in run([sys.executable, str(link)], server, "kv", "ls", "-n")[1]


def test_rejects_unsupported_nats_commands(server):
    code, _, stderr_text = run_kvcore_cli(server, "stream", "ls")
    assert code == 1
    assert "only `kv` is supported: use the official NATS CLI for 'stream'" in stderr_text


def test_kv_commands_do_not_import_typer(server):
    script = (
        "import sys\nfrom kvcore.cli.main import run\n"
        "code = run('nats', ['kv', 'ls', '-n'])\n"
        "assert 'typer' not in sys.modules and 'rich' not in sys.modules\nsys.exit(code)\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", script],
        env={**os.environ, "NATS_URL": server.url},
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr


def test_status_lists_abandoned_watches_with_expiry(server: ServerUnderTest) -> None:
    assert run_kvcore_cli(server, "kv", "add", "LEFT")[0] == 0

    async def leave() -> None:
        nc = await nats.connect(server.url)
        kv = await nc.jetstream().key_value("LEFT")
        await kv.watchall()
        await nc.jetstream().pull_subscribe("$KV.LEFT.>", "worker")
        await nc.close()

    asyncio.run(leave())
    _, out, _ = run_kvcore_cli(server, "kv", "info", "LEFT")
    assert "Abandoned: 1 consumer without a client" in out
    assert "deleted after 5m0s of inactivity" in out
    assert "worker" not in out, "a pull consumer may pause between two requests"
    require("go")
    (name,) = re.findall(r"(\S+): deleted after", out)
    _, report, _ = run([program("nats")], server, "consumer", "report", "KV_LEFT")
    assert name in report
    assert "worker" in report


def test_status_notes_that_compressed_bucket_is_stored_uncompressed(
    server: ServerUnderTest,
) -> None:
    assert run_kvcore_cli(server, "kv", "add", "PRESSED", "--compress")[0] == 0
    assert (
        "Compressed: true (stored uncompressed)"
        in run_kvcore_cli(server, "kv", "info", "PRESSED")[1]
    )


def consumer(name: str, **more: object) -> dict:
    return {"name": name, "created": "2026-01-01T00:00:00.5Z", "delivered": {}, "ack_floor": {},
            "num_waiting": 0, "config": {}, **more}  # fmt: skip


def test_pull_consumer_is_abandoned_after_30_idle_seconds() -> None:
    at = datetime(2026, 1, 1, 0, 1, 0, tzinfo=UTC)
    worked = {"last_active": "2026-01-01T00:00:45Z"}
    found = find_abandoned(
        [
            consumer("never used"),
            consumer("waiting", num_waiting=1),
            consumer("delivered", delivered=worked),
            consumer("acknowledged", ack_floor=worked),
            consumer("heard", config={"deliver_subject": "d"}, push_bound=True),
            consumer("unheard", config={"deliver_subject": "d"}),
        ],
        at,
    )
    assert [each["name"] for each in found] == ["never used", "unheard"]


def test_a_consumer_without_a_threshold_stays_until_it_is_deleted() -> None:
    text = format_abandoned(
        [consumer("c"), consumer("d", config={"inactive_threshold": 5 * 10**9})]
    )
    assert "2 consumers" in text
    assert "c: stays until it is deleted" in text
    assert "d: deleted after 5s of inactivity" in text
