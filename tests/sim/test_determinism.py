"""The same seed gives the same trace, byte for byte, whatever the process."""

import os
import subprocess
import sys

import pytest

from tests.support.traced_script import SCRIPT


def run(seed: int, hash_seed: str) -> str:
    done = subprocess.run(
        [sys.executable, "-c", SCRIPT, str(seed)],
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stderr == ""
    return done.stdout


@pytest.mark.slow
def test_trace_depends_only_on_seed():
    one, other = run(7, "1"), run(7, "2")
    assert len(one) > 50_000
    assert one == other
    assert run(8, "1") != one
