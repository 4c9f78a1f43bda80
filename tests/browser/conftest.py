"""Fixtures that run JupyterLab on a free port and open it in Chromium."""

import os
import re
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from kvcore.cluster.programs import free_ports
from tests.support.chromium import FLAGS, SLOW_WIDGET_ERROR
from tests.support.jupyterlab import Lab
from tests.support.require import find, require
from tests.support.wait import HANG_S, PAGE_S, eventually

ROOT = Path(__file__).parents[2]
SCREENSHOTS = Path(os.environ.get("KVCORE_SCREENSHOTS", ROOT / ".pytest_cache" / "screenshots"))
EXPOSE = "--expose-app-in-browser"  # exposes window.jupyterapp to the tests
_SHOWN_CHARACTERS = 3_000


@pytest.fixture(scope="session")
def chromium() -> str:
    require("browser")
    names = ("chromium", "chromium-browser", "google-chrome")
    return next(path for path in map(find, names) if path)


@pytest.fixture(scope="session")
def jupyter(tmp_path_factory):
    """Start JupyterLab on a copy of the course, and yield its base URL and token."""
    home = tmp_path_factory.mktemp("browser")
    command = [sys.executable, "-m", "kvcore.cli.main", "lab", "work"]
    (port,) = free_ports(1)
    env = dict(os.environ)
    for name in ("CONFIG_DIR", "RUNTIME_DIR"):
        env[f"JUPYTER_{name}"] = str(home / name)
    for name in ("SETTINGS_DIR", "WORKSPACES_DIR"):
        env[f"JUPYTERLAB_{name}"] = str(home / name)
    log = home / "lab.log"
    with log.open("w") as out:
        server = subprocess.Popen(
            [*command, f"--port={port}", "--no-browser", EXPOSE],
            cwd=home,
            env=env,
            stdout=out,
            stderr=subprocess.STDOUT,
        )

    def read_token():
        assert server.poll() is None, log.read_text()
        found = re.search(rf"http://127\.0\.0\.1:{port}/\S*token=([0-9a-f]+)", log.read_text())
        return found and found[1]

    try:
        yield f"http://127.0.0.1:{port}", eventually(read_token, what=f"a URL in {log}")
    finally:
        server.terminate()
        server.wait(HANG_S)


@pytest.fixture(scope="module")
def tab(chromium, jupyter):
    """Yield one JupyterLab tab per test module.

    Playwright's event loop occupies the main thread meanwhile, so no other loop can start.
    """
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=FLAGS)
        page = browser.new_page(viewport={"width": 1280, "height": 1000}, reduced_motion="reduce")
        page.set_default_timeout(PAGE_S * 1000)
        lab = Lab(page)
        lab.enter(*jupyter)
        yield lab
        browser.close()


@pytest.fixture
def lab(tab):
    """Yield the tab in the light theme, and close the test's lesson afterward."""
    thrown: list[str] = []

    def note(error):
        thrown.append(str(error))

    tab.page.on("pageerror", note)
    tab.theme("light")
    yield tab
    tab.close()
    tab.page.remove_listener("pageerror", note)
    assert set(thrown) <= {SLOW_WIDGET_ERROR}


@pytest.fixture
def laptop(lab):
    """Yield the tab on a screen of 1366×768."""
    before = lab.page.viewport_size
    lab.page.set_viewport_size({"width": 1366, "height": 768})
    yield lab
    lab.page.set_viewport_size(before)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """On failure, save a screenshot and add the end of the lesson's text to the report."""
    report = yield
    tab = item.funcargs.get("tab")
    if report.when == "call" and report.failed and tab is not None:
        from playwright.sync_api import Error

        with suppress(Error):  # the page may be gone
            SCREENSHOTS.mkdir(parents=True, exist_ok=True)
            tab.page.screenshot(path=SCREENSHOTS / f"failed-{item.name}.png")
            report.sections.append(("the end of the lesson", tab.text()[-_SHOWN_CHARACTERS:]))
    return report


@pytest.fixture(scope="session")
def screenshots():
    """Return the directory where screenshots are saved for manual inspection."""
    SCREENSHOTS.mkdir(parents=True, exist_ok=True)
    return SCREENSHOTS


def pytest_terminal_summary(terminalreporter):
    if any(SCREENSHOTS.glob("lesson-*.png")):
        terminalreporter.write_line(f"screenshots of the lessons, to look at: {SCREENSHOTS}")
