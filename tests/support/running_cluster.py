"""`kvcore cluster up` as a process, and its other commands."""

import os
import re
import signal
import subprocess
import sys
import threading
from pathlib import Path

from tests.support.require import ROOT
from tests.support.wait import HANG_S, eventually

KVCORE = [sys.executable, "-m", "kvcore.cli.main", "cluster"]
ENV = {**os.environ, "PYTHONPATH": str(ROOT), "NO_COLOR": "1", "COLUMNS": "200"}


def kvcore(directory: Path, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*KVCORE, words[0], "--dir", str(directory), *words[1:]],
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
        env=ENV,
    )


class ClusterUpProcess:
    """`kvcore cluster up`, and what it has printed."""

    def __init__(self, directory: Path, *words: str) -> None:
        self.process = subprocess.Popen(
            [*KVCORE, "up", "--dir", str(directory), "--port", "-1", *words],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env=ENV,
        )
        self.text = ""
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        with self.process.stdout as lines:
            for line in lines:
                self.text += line

    def wait_for_output(self, pattern: str) -> re.Match[str]:
        return eventually(lambda: re.search(pattern, self.text), what=pattern)

    def end(self) -> None:
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
        self.process.wait(HANG_S)
        self._reader.join(HANG_S)
