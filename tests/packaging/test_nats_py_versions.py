"""The base package works with the oldest and the newest nats-py that it accepts."""

import re
import shutil

import pytest

from kvcore.testing import server
from tests.support.environments import ROOT, VirtualEnvironment

pytestmark = pytest.mark.slow

OLDEST = re.search(r'"nats-py>=([\d.]+),<3"', (ROOT / "pyproject.toml").read_text())[1]


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(f"nats-py=={OLDEST}", id="oldest"),
        pytest.param("nats-py", id="newest", marks=pytest.mark.repeat),
    ],
)
def environment(request, tmp_path_factory):
    return VirtualEnvironment(tmp_path_factory.mktemp("env"), ".", "pytest", request.param)


def test_cli_writes_and_reads_a_key(environment, tmp_path):
    with server() as running:
        for command in ("add config", "put config color blue", "history config color"):
            output = environment.run(f"kvcore kv {command} -s {running.url}", cwd=tmp_path)
    assert "blue" in output


def test_simulator_patches_every_clock_and_random_source(environment, tmp_path):
    shutil.copy(ROOT / "tests/sim/test_nats_py_patch.py", tmp_path)
    environment.run("pytest", cwd=tmp_path)


def test_fault_injection_run_passes(environment, tmp_path):
    assert "seed 1: " in environment.run("kvcore sim --seed 1", cwd=tmp_path)


def test_simulated_application_is_deterministic(environment, tmp_path):
    shutil.copytree(ROOT / "tests/testing/third_party", tmp_path, dirs_exist_ok=True)
    output = environment.run("python place_orders.py nats_py_app:main 1 1", cwd=tmp_path)
    first, second = output.splitlines()
    assert first == second
