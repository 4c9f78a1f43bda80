"""`simulate` in a separate pytest process and in a notebook kernel."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from nbformat.v4 import new_code_cell, new_notebook

from scripts.outputs import create_client
from tests.support.environments import ROOT

pytestmark = pytest.mark.slow

TESTS = """
import asyncio, sys, pytest
from kvcore.testing import simulate

@pytest.fixture
def limit():
    return 3

class TestWorker:
    @pytest.mark.parametrize("label", ["it's $HOME"])
    @simulate(seeds=1, servers=1)
    async def test_ticks(self, sim, limit, label):
        async def tick():
            print(hash(label))
            while sim.seed == 2:
                before = sim.time()
                await asyncio.sleep(0.5)
                assert sim.time() - before < limit
        sim.spawn(tick)
        await sim.inject_faults(20, faults=["app-pause"], duration=(5, 9))
"""
WITHOUT_COURSE = """
import sys
assert not {"kvcore.sim", "kvcore.server"} & sys.modules.keys(), "pytest startup must stay light"
for name in ("kvcore.lab", "IPython", "anywidget", "ipywidgets", "pandas", "matplotlib", "docker"):
    sys.modules[name] = None
"""
CELLS = [
    """
import asyncio
from kvcore.lab import Cluster, player
from kvcore.testing import find_failure, simulate
cluster = Cluster.sim()
kv = await (await cluster.connect()).jetstream().create_key_value(bucket="b")
before = cluster.time()
""",
    """
@simulate(seeds=1, servers=1)
async def test_stays_up(sim):
    [app] = sim.spawn(asyncio.sleep, 100)
    sim.always(lambda: app.status == "up")
    await sim.inject_faults(20, faults=["app-kill"])
failure = find_failure(test_stays_up)
failure
""",
    "player(failure)",
    "test_stays_up()",
    "cluster.time() == before, await kv.put('key', b'value')",
]


def run_failing(command: str, folder: Path) -> str:
    environment = {
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "PYTEST_ADDOPTS": "-W error -p no:nbval -p no:hypothesispytest",
        "PYTHONPATH": str(ROOT),
    }
    done = subprocess.run(
        command,
        shell=True,
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == pytest.ExitCode.TESTS_FAILED, done.stdout + done.stderr
    return done.stdout


def test_command_printed_under_xdist_replays_the_same_run(tmp_path):
    folder = tmp_path / "my tests"
    folder.mkdir()
    (tmp_path / "pytest.ini").touch()
    (folder / "conftest.py").write_text(WITHOUT_COURSE)
    (folder / "test_worker.py").write_text(TESTS)
    report = run_failing("PYTHONHASHSEED=7 python -m pytest -n1 --sim-seeds=3", folder)
    assert re.search(r"> +assert sim.time\(\) - before < limit", report)
    [page] = tmp_path.glob(".pytest_cache/**/*.html")
    assert page.as_uri() in report

    digest, command = re.search(r"digest (\w+).*\nE +(.*)", report).groups()
    assert "python -m pytest" in command
    assert digest in run_failing(command, folder)


def test_timeline_option_prints_passing_and_failing_runs(tmp_path):
    (tmp_path / "test_worker.py").write_text(TESTS)
    report = run_failing("python -m pytest --sim-seeds=3 --sim-timeline", tmp_path)
    assert re.findall(r"Timeline of seed (\d):\n.*app1 +started", report) == ["0", "1", "2"]


def test_notebook_shows_a_stable_report_and_keeps_its_cluster(tmp_path):
    notebook = new_notebook(cells=[new_code_cell(source) for source in [*CELLS, CELLS[1] + " #"]])
    create_client(notebook, allow_errors=True).execute(cwd=tmp_path)
    [report], [shown, _], [raised], [put], [second] = (cell.outputs for cell in notebook.cells[1:])
    assert "app-kill app1" in report.data["text/plain"]
    assert report.data == second.data
    assert "application/vnd.jupyter.widget-view+json" in shown.data
    assert raised.ename == "AssertionError"
    assert "find_failure(test_stays_up" in "".join(raised.traceback)
    assert put.data["text/plain"] == "(True, 1)"
