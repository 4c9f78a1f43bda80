"""The official CLI prints the same output for kvcore as for nats-server.

Each CLI script runs on a new server of each kind. `differences.py` lists the allowed
differences, and each entry must be used.

nats-server iterates over Go maps, so some listings have a random order. On a mismatch the script is
rerun on nats-server, and kvcore's output must match one of the runs.
"""

import tempfile
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.interop.cli_scripts import CONFIGS, SCRIPTS
from tests.interop.differences import DIFFERENCES
from tests.support.cli_transcript import CliRecorder, Masks, TranscriptEntry, compare
from tests.support.require import require
from tests.support.servers import running

pytestmark = pytest.mark.nats

CONCURRENCY = 4
MAX_RERUNS = 4  # five runs miss one of two orders with probability 1/32


def _record_transcript(script: str, kind: str) -> list[TranscriptEntry]:
    config = CONFIGS.get(script)
    with (
        tempfile.TemporaryDirectory(prefix="kvcore-home-") as home,
        running(kind, config=config) as server,
    ):
        return CliRecorder(server, Path(home)).type(SCRIPTS[script])


class Transcriber:
    """A background runner for CLI scripts. `of` waits for a script's two transcripts."""

    def __init__(self) -> None:
        self._pool = ThreadPoolExecutor(CONCURRENCY)
        slowest_first = sorted(SCRIPTS, key=lambda script: script != "ttl")
        self._sides: dict[
            str, tuple[Future[list[TranscriptEntry]], Future[list[TranscriptEntry]]]
        ] = {
            script: (
                self._pool.submit(_record_transcript, script, "kvcore"),
                self._pool.submit(_record_transcript, script, "nats-server"),
            )
            for script in slowest_first
        }

    def of(self, script: str) -> tuple[list[TranscriptEntry], list[TranscriptEntry]]:
        ours, theirs = self._sides[script]
        return ours.result(), theirs.result()

    def close(self) -> None:
        self._pool.shutdown(wait=True, cancel_futures=True)


@pytest.fixture(scope="module")
def transcriber() -> Iterator[Transcriber]:
    require("go")
    transcriber = Transcriber()
    yield transcriber
    transcriber.close()


@pytest.mark.parametrize("script", SCRIPTS)
@pytest.mark.sweep("article", "create_update")
def test_output_and_exit_codes_match_nats_server(transcriber: Transcriber, script: str) -> None:
    ours, theirs = transcriber.of(script)
    found = compare(ours, theirs, Masks(DIFFERENCES))
    for _ in range(MAX_RERUNS):
        if not found or len(ours) != len(theirs):
            break
        again = _record_transcript(script, "nats-server")
        theirs = _pick_matching(ours, theirs, again)
        found = compare(ours, theirs, Masks(DIFFERENCES))
    assert not found, f"{len(found)} commands differ:\n" + "\n".join(found)


def _pick_matching(
    ours: list[TranscriptEntry], first: list[TranscriptEntry], again: list[TranscriptEntry]
) -> list[TranscriptEntry]:
    """For each command, keep the first nats-server result if it matches ours, else the new one."""
    pairs = zip(ours, first, again, strict=True)
    return [other if _differ(one, known) else known for one, known, other in pairs]


def _differ(one: TranscriptEntry, other: TranscriptEntry) -> list[str]:
    return compare([one], [other], Masks(DIFFERENCES))


@pytest.mark.repeat
def test_every_listed_difference_is_needed(transcriber: Transcriber) -> None:
    unused = set(DIFFERENCES)
    for script in SCRIPTS:
        for side in transcriber.of(script):
            masks = Masks(DIFFERENCES)
            for entry in side:
                masks.entry(entry)
            unused -= set(masks.used)
    assert not unused, f"remove: {[(entry.command, entry.field) for entry in unused]}"
