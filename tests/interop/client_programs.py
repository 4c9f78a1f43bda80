"""Run the nats.go and @nats-io/kv client programs.

Each program calls its library's entire key-value API and prints `case: call -> result` for each
call.
"""

import os
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.interop.client_program_differences import GO_DIFFERENCES, NODE_DIFFERENCES
from tests.support.cli_transcript import Difference, TranscriptEntry
from tests.support.client_builds import build_go, build_node
from tests.support.require import require
from tests.support.wait import HANG_S

HERE = Path(__file__).parent


@dataclass(frozen=True)
class Program:
    """A program that exercises one client library's key-value API."""

    name: str
    needs: tuple[str, ...]
    home: Path
    build: Callable[[], list[str]]
    differences: tuple[Difference, ...]

    def require(self) -> None:
        """Skip or fail the test where the program can't be built."""
        for need in self.needs:
            require(need)

    def run(
        self, url: str, *flags: str, env: dict[str, str] | None = None
    ) -> list[TranscriptEntry]:
        """Run the program against `url`, and return one entry per output line."""
        done = subprocess.run(
            [*self.build(), *flags, f"--url={url}"],
            capture_output=True,
            text=True,
            timeout=2 * HANG_S,
            check=False,
            env={**os.environ, **(env or {})},
        )
        assert done.returncode == 0, f"{self.name} ended with {done.returncode}: {done.stderr}"
        assert not done.stderr, done.stderr
        return [entry(line) for line in done.stdout.splitlines()]


def entry(line: str) -> TranscriptEntry:
    """Parse a `case: call -> result` line into a transcript entry."""
    call, arrow, result = line.partition(" -> ")
    assert arrow, f"no result in {line!r}"
    return TranscriptEntry(call, 0, (result,), ())


def case_of(one: TranscriptEntry) -> str:
    """The case that an entry belongs to."""
    return one.command.partition(":")[0]


GO = Program("nats.go", ("go", "compiler"), HERE / "go", build_go, GO_DIFFERENCES)
NODE = Program("@nats-io/kv", ("go", "node"), HERE / "node", build_node, NODE_DIFFERENCES)
