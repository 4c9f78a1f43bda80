"""Soak tests that belong to no single package. Run them with `make soak`."""

import subprocess
import sys
from pathlib import Path

import nbformat
import pytest

from tests.support.lesson_files import LESSONS
from tests.support.notebook import differences, run
from tests.support.require import require

ROOT = Path(__file__).parent.parent
RUNS = {
    "10,000 random scripts": "tests.differential --seed 1000 --scripts 10000",
    "what a client sees": "tests.interop.client_view --check nats-server kvcore",
}

pytestmark = pytest.mark.soak


@pytest.mark.parametrize("words", RUNS.values(), ids=RUNS)
def test_long_comparison_with_nats_server_passes(words):
    require("go")
    command = [sys.executable, "-m", *words.split()]
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    assert done.returncode == 0, done.stdout[-20_000:]


@pytest.mark.parametrize("lesson", LESSONS, ids=lambda p: p.stem)
@pytest.mark.parametrize("hash_seed", range(20))
def test_lesson_output_is_independent_of_hash_seed(lesson, hash_seed):
    stored = nbformat.read(lesson, as_version=4)
    after = run(nbformat.read(lesson, as_version=4), PYTHONHASHSEED=str(hash_seed))
    assert differences(stored, after) == []
