"""nats-core, nats-jetstream and nats-key-value get the same results from both servers.

They require Python 3.13 and share the package name `nats` with nats-py, so they are installed in a
separate environment.
"""

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.environments import NEWER_CLIENTS, VirtualEnvironment, find_newer_python
from tests.support.require import require
from tests.support.servers import running
from tests.support.wait import HANG_S

pytestmark = pytest.mark.nats

PROGRAM = Path(__file__).with_name("newer_python.py")


@pytest.fixture(scope="module")
def python(tmp_path_factory) -> str:
    """The interpreter that has the packages."""
    folder = tmp_path_factory.mktemp("newer-clients")
    return str(VirtualEnvironment(folder, *NEWER_CLIENTS, python=find_newer_python()).python)


def run_program(python: str, url: str) -> list[str]:
    """Run the client program against `url` and return its output lines."""
    environment = {k: v for k, v in os.environ.items() if k != "PYTHONPATH"}
    done = subprocess.run(
        [python, "-W", "error", str(PROGRAM), url],
        env=environment,
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, ""), done.stdout + done.stderr
    return done.stdout.splitlines()


def test_newer_python_client_results_match_nats_server(python):
    require("go")
    with running("nats-server") as server:
        theirs = run_program(python, server.url)
    with running("kvcore") as server:
        assert run_program(python, server.url) == theirs
    assert "put after purge: 9" in theirs
    assert "buckets: ['config', 'second']" in theirs
    assert theirs[-1] == "account: 1"
