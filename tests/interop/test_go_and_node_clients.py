"""nats.go and @nats-io/kv get the same results from kvcore as from nats-server.

Each program calls its library's entire key-value API on both servers, and the output is compared.
`client_program_differences.py` lists the allowed differences, and each entry must be used.
"""

import json
from concurrent.futures import Future, ThreadPoolExecutor
from functools import cache
from pathlib import Path

import pytest

from tests.interop.client_programs import GO, NODE, Program, case_of
from tests.support.certificates import Authority
from tests.support.cli_transcript import Masks, TranscriptEntry, compare
from tests.support.servers import running

pytestmark = pytest.mark.nats

PROGRAMS = {program.name: program for program in (GO, NODE)}


def _run(program: Program, kind: str) -> list[TranscriptEntry]:
    with running(kind) as server:
        return program.run(server.url)


@cache
def _record_transcripts(program: Program) -> tuple[list[TranscriptEntry], list[TranscriptEntry]]:
    """Return the program's cached transcripts for kvcore and nats-server."""
    program.build()
    with ThreadPoolExecutor(2) as pool:
        sides: list[Future[list[TranscriptEntry]]] = [
            pool.submit(_run, program, kind) for kind in ("kvcore", "nats-server")
        ]
        return sides[0].result(), sides[1].result()


@pytest.fixture(params=PROGRAMS)
def program(request: pytest.FixtureRequest) -> Program:
    found = PROGRAMS[request.param]
    found.require()
    return found


def test_client_results_match_nats_server(program: Program) -> None:
    ours, theirs = _record_transcripts(program)
    assert len(theirs) > 400
    found = compare(ours, theirs, Masks(program.differences))
    assert not found, f"{len(found)} calls differ:\n" + "\n".join(found)


def test_every_case_runs_to_completion(program: Program) -> None:
    for side in _record_transcripts(program):
        lines = [entry.text() for entry in side]
        for trouble in ("ended early", "did not end", "nothing more came", "it did not end"):
            assert not [line for line in lines if trouble in line]


def test_the_lock_files_name_no_registry() -> None:
    lock = json.loads((NODE.home / "package-lock.json").read_text())
    packages = [one for name, one in lock["packages"].items() if name]
    assert packages
    assert all(one["integrity"].startswith("sha512-") for one in packages)
    assert not [one for one in packages if "resolved" in one]


def test_results_are_identical_over_tls(program: Program, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.pair("server")
    stanza = f'tls {{ cert_file: "{pair.cert}", key_file: "{pair.key}" }}'
    with running("kvcore", config=stanza) as server:
        tls_entries = program.run(server.url, "--case=values", f"--ca={authority.file}")
        refused = program.run(server.url, "--case=values")
    assert tls_entries == [
        entry for entry in _record_transcripts(program)[0] if case_of(entry) == "values"
    ]
    assert [entry.command for entry in refused] == ["values: connect"]
    assert "error" in refused[0].out[0]


def test_every_listed_difference_is_needed(program: Program) -> None:
    masks = Masks(program.differences)
    ours, theirs = _record_transcripts(program)
    for side in (ours, theirs):
        for entry in side:
            masks.entry(entry)
    unused = set(program.differences) - set(masks.used)
    assert not unused, f"remove: {[(entry.command, entry.field) for entry in unused]}"
    for one in program.differences:
        rest = Masks([other for other in program.differences if other != one])
        assert compare(ours, theirs, rest), f"nothing differs there: {one.field}"
