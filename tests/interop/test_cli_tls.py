"""The official CLI prints the same output for both servers over TLS, in both handshake modes."""

from pathlib import Path

import pytest

from tests.interop.differences import DIFFERENCES
from tests.support.certificates import Authority
from tests.support.cli_transcript import CliRecorder, Masks, Run, TranscriptEntry, compare
from tests.support.require import require
from tests.support.servers import running

pytestmark = pytest.mark.nats

STEPS = (
    Run("kv add b --history 2"),
    Run("kv put b k one"),
    Run("kv get b k --raw"),
    Run("kv history b k"),
    Run("kv ls b"),
)


def _record_transcript(kind: str, home: Path, first: bool) -> list[TranscriptEntry]:
    authority = Authority(home)
    pair = authority.pair("server")
    files = f'cert_file: "{pair.cert}", key_file: "{pair.key}"'
    stanza = f"tls {{ {files}, handshake_first: {str(first).lower()} }}"
    with running(kind, config=stanza) as server:
        recorder = CliRecorder(server, home)
        refused = recorder.run("kv ls")
        assert refused.code == 1, "the certificate's authority is unknown"
        recorder.environment["NATS_CA"] = authority.file
        if first:
            return recorder.type([Run(f"{step.command} --tlsfirst") for step in STEPS])
        return recorder.type(STEPS)


@pytest.mark.parametrize("first", [False, True], ids=["the server greets", "TLS first"])
def test_cli_output_over_tls_matches_nats_server(first: bool, tmp_path: Path) -> None:
    require("go")
    entries = {}
    for kind in ("kvcore", "nats-server"):
        home = tmp_path / kind
        home.mkdir()
        entries[kind] = _record_transcript(kind, home, first)
        assert [entry.code for entry in entries[kind]] == [0] * len(STEPS)
    found = compare(entries["kvcore"], entries["nats-server"], Masks(DIFFERENCES))
    assert not found, "\n".join(found)
