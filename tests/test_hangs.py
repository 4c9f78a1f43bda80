"""A hanging test fails once, with its name and stack."""

import subprocess
import sys

import pytest

from tests.support.require import ROOT
from tests.support.wait import HANG_S

SPINNING_TEST = """
def spin():
    while True: pass

def test_spins():
    spin()
"""


@pytest.mark.slow
def test_hanging_test_is_reported_and_not_retried(tmp_path):
    file = tmp_path / "test_example.py"
    file.write_text(SPINNING_TEST, encoding="utf-8")
    options = "-c pyproject.toml -p tests.conftest -p no:cacheprovider -n 1 --dist loadgroup"
    command = [sys.executable, "-m", "pytest", *options.split(), "-ofaulthandler_timeout=3", file]
    result = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=HANG_S, check=False
    )
    assert result.returncode == pytest.ExitCode.TESTS_FAILED
    assert "::test_spins" in result.stdout
    assert " 1 failed" in result.stdout
    assert "line 3 in spin" in result.stderr
