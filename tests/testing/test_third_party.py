"""Published libraries and frameworks run unmodified in the simulator. See `third_party/`."""

import re
import shutil
from pathlib import Path

import pytest

from kvcore.sim.faults.nemesis import read_faults
from tests.support.environments import NEWER_CLIENTS, VirtualEnvironment, find_newer_python

pytestmark = pytest.mark.slow

KVCORE = (".", "-c", "scripts/constraints.txt")
LIBRARIES = (
    *("nats-kv-lock==0.0.1", "natspy-lock==0.2.0", "faststream[nats]==0.7.8"),
    *("loguru==0.8.0", "structlog==26.1.0", "opentelemetry-sdk==1.46.2"),
)


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    return VirtualEnvironment(tmp_path_factory.mktemp("env"), *KVCORE, "pytest", *LIBRARIES)


@pytest.fixture
def project(tmp_path):
    return shutil.copytree(Path(__file__).with_name("third_party"), tmp_path / "project")


@pytest.mark.parametrize(
    "file", ["kv_lock.py", pytest.param("natspy.py", marks=pytest.mark.repeat)]
)
def test_finds_and_shrinks_endless_wait_for_expired_lock(environment, project, file):
    output = environment.run(f"pytest {file}", cwd=project, exit_code=1)
    assert "bucket is empty: True; a marker wakes the workers: True" in output, output
    assert len(read_faults(re.search(r"--sim-faults='(.*)'", output)[1])) in (1, 2), output
    assert "NondeterminismWarning" not in output


def test_logging_and_tracing_libraries(environment, project):
    environment.run("pytest observability.py", cwd=project)


def assert_deterministic(environment, project, main):
    command = f"python place_orders.py {main}"
    first, other, repeated = environment.run(f"{command} 1 2 1", cwd=project).splitlines()
    assert first == repeated != other
    assert environment.run(f"{command} 2", cwd=project).splitlines() == [other]


def test_faststream_application_is_deterministic(environment, project):
    assert_deterministic(environment, project, "faststream_app:app.run")


def test_nats_core_application_is_deterministic(project, tmp_path):
    python = find_newer_python()
    environment = VirtualEnvironment(tmp_path / "env", *KVCORE, *NEWER_CLIENTS, python=python)
    assert_deterministic(environment, project, "nats_core_app:main")
