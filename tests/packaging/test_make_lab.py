"""`make lab` in a clean clone serves lesson 00, requires a token and exits cleanly.

The clone reuses the test environment, which make also created.
"""

import os
import re
import shutil
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from kvcore.cluster.programs import free_ports
from tests.support.require import require
from tests.support.wait import HANG_S, eventually

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
MAKE = ["make", f"VENV={sys.prefix}", "-o", "install-course"]  # -o skips that target


def members(group: int) -> list[int]:
    """The processes of a process group, read from the system's table."""
    table = subprocess.run(["ps", "-eo", "pid=,pgid="], capture_output=True, text=True, check=True)
    rows = [line.split() for line in table.stdout.splitlines()]
    return [int(pid) for pid, pgid in rows if int(pgid) == group]


@pytest.fixture(scope="module")
def clone(tmp_path_factory):
    require("git")
    target = tmp_path_factory.mktemp("clone") / "kvcore"
    subprocess.run(["git", "clone", "-q", str(ROOT), str(target)], check=True)
    (target / "work").mkdir()
    for name in ("random", "jupyterlab", "tornado"):  # a learner's files must not shadow these
        (target / "work" / f"{name}.py").write_text("x = 1")
    return target


@pytest.fixture(scope="module")
def lab(clone):
    """JupyterLab as `make lab` starts it: (base URL, token, process group)."""
    (port,) = free_ports(1)
    env = {k: v for k, v in os.environ.items() if k not in {"DISPLAY", "WAYLAND_DISPLAY"}}
    env["JUPYTER_RUNTIME_DIR"] = str(clone / "runtime")
    log = (clone / "lab.log").open("w+")
    server = subprocess.Popen(
        [*MAKE, "lab", f"LAB_ARGS=--port={port}"],
        cwd=clone,
        env=env,
        stdout=log,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    )
    found = None
    give_up = time.monotonic() + HANG_S
    with Path(log.name).open(encoding="utf-8") as tail:
        text = ""
        while not found and time.monotonic() < give_up:
            assert server.poll() is None, f"make lab ended early:\n{text}"
            text += tail.read()
            found = re.search(rf"http://127\.0\.0\.1:{port}/\S*token=([0-9a-f]+)", text)
            try:
                server.wait(0.1)
            except subprocess.TimeoutExpired:
                continue
    assert found, f"no URL with a token within {HANG_S} s:\n{text}"
    yield f"http://127.0.0.1:{port}", found.group(1), server
    if server.poll() is None:
        os.killpg(server.pid, signal.SIGTERM)
        server.wait(HANG_S)
    log.close()
    shutil.rmtree(clone, ignore_errors=True)


def status(url: str) -> tuple[int, str]:
    class Stay(urllib.request.HTTPRedirectHandler):
        def redirect_request(self, *args, **kwargs):
            return None

    try:
        with urllib.request.build_opener(Stay).open(url, timeout=HANG_S) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.headers.get("Location", "")


def test_lesson_00_opens_with_the_token(lab):
    base, token, _ = lab
    code, page = status(f"{base}/lab/tree/00_start_here.ipynb?token={token}")
    assert code == 200
    assert "JupyterLab" in page
    code, model = status(f"{base}/api/contents/00_start_here.ipynb?token={token}")
    assert code == 200
    assert '"type": "notebook"' in model.replace('":"', '": "')


def test_requests_without_token_are_rejected(lab):
    base, _, _ = lab
    assert status(f"{base}/api/contents/00_start_here.ipynb")[0] == 403
    code, location = status(f"{base}/lab/tree/00_start_here.ipynb")
    assert code == 302
    assert "/login" in location


def test_the_news_pop_up_is_off_and_widgets_stay_on_the_main_shell(lab):
    base, token, _ = lab
    _, page = status(f"{base}/lab?token={token}")
    assert "apputils-extension:announcements" in page
    _, settings = status(
        f"{base}/lab/api/settings/@jupyterlab/apputils-extension:kernels-settings?token={token}"
    )
    assert '"default": "disabled"' in settings.replace('":"', '": "')


def test_shutdown_leaves_no_processes(lab):
    _, _, server = lab
    os.killpg(server.pid, signal.SIGTERM)
    server.wait(HANG_S)
    eventually(lambda: not members(server.pid), what="all of its processes have exited")
