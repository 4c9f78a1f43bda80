"""A class on the JupyterHub of docs/hosting.md, from the login to the grades."""

import os
import re
import subprocess

import pytest

from kvcore.cli.app import app
from kvcore.lab.checks.answers import right_answers
from kvcore.lessons import find_lesson
from tests.support.chromium import FLAGS
from tests.support.hub import GUIDE, NETWORK, install_hub, run_hub, serve_repository
from tests.support.jupyterlab import Lab
from tests.support.require import find, require
from tests.support.wait import PAGE_S, eventually

pytestmark = [pytest.mark.repeat, pytest.mark.docker, pytest.mark.serial]

LESSON = find_lesson("00").name
CULL_SOON = [f"--MappingKernelManager.cull_{name}" for name in ("idle_timeout=30", "interval=1")]
SERVE_PAGES = ["--ServerApp.extra_static_paths=/tmp"]  # any student can configure this


@pytest.fixture
def browser():
    from playwright.sync_api import sync_playwright

    require("browser")
    program = find("chromium") or find("chromium-browser") or find("google-chrome")
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=program, args=FLAGS)


def log_in(browser, hub, student):
    page = browser.new_page(ignore_https_errors=True)
    page.set_default_timeout(PAGE_S * 1000)
    page.goto(hub.url)
    page.fill("[name=username]", student)
    page.fill("[name=password]", hub.secret)
    page.click("#login_submit")
    return Lab(page)


def wait_for_notebook(lab, path):
    script = "path => window.jupyterapp?.shell.currentWidget?.context?.path === path"
    lab.page.wait_for_function(script, arg=path)
    lab.js("await app.restored;")


def publish_handout(folder):
    assert app(["handout", str(folder)]) == 0
    git = ["git", "-C", folder, "-c", "user.name=test", "-c", "user.email=test@example.org"]
    for words in (["init", "-q"], ["add", "."], ["commit", "-qm", "Publish"]):
        subprocess.run([*git, *words], check=True)


def solve_lesson(lab, folder, student):
    wait_for_notebook(lab, f"{folder}index.ipynb")
    lab.open(folder + LESSON)
    lab.run_all()
    assert lab.errors() == []
    assert "PASS" in lab.run(right_answers("00a")[0].source + "check('00a', after_crash)")
    assert lab.run("import os; print(os.environ['KVCOURSE_STUDENT'])") == f"{student}\n"
    assert lab.run("print(bool(get_ipython().kernel.parent.curve_secretkey))") == "True\n"
    lab.js("await lesson.context.save();")
    lab.page.close()


def assert_isolated(container, classmate):
    assert [mount["Destination"] for mount in container.attrs["Mounts"]] == ["/home/kvcore"]
    address = classmate.attrs["NetworkSettings"]["Networks"][NETWORK]["IPAddress"]
    connect = ["python", "-c", f"import socket; socket.create_connection(({address!r}, 8888), 2)"]
    assert classmate.exec_run(connect).exit_code == 0
    assert container.exec_run(connect).exit_code == 1


def assert_page_cannot_read_server(lab, hub):
    """Ada opens a page that Grace serves, and its script opens Ada's JupyterLab."""
    from playwright.sync_api import Error

    lab.page.wait_for_selector("#jupyter-config-data", state="attached")
    cookies = {cookie["name"] for cookie in lab.page.context.cookies()}
    assert {"__Host-jupyterhub-hub-login", "__Host-jupyterhub-user-ada"} <= cookies
    assert lab.page.goto(hub.find_server("grace") + "static/trap.html").ok
    with lab.page.expect_popup() as popup:
        lab.page.evaluate("url => { window.victim = open(url); }", hub.find_server("ada"))
    popup.value.wait_for_selector("#jupyter-config-data", state="attached")
    with pytest.raises(Error, match="SecurityError"):
        lab.page.evaluate("victim.document.getElementById('jupyter-config-data').textContent")
    lab.page.context.close()


def assert_idle_cluster_is_culled(lab, container):
    def count_processes():
        return len(container.top()["Processes"])

    lab.run("from kvcore.lab import Cluster; cluster = Cluster.processes(3)")
    assert count_processes() >= 6
    eventually(lambda: count_processes() == 2, what="only init and the server remain", pause=0.5)


def test_two_students_work_restart_and_are_graded(browser, tmp_path, monkeypatch):
    require("node")
    require("git")
    # Only root can give a home folder to another user.
    own_user = {"user": f"{os.getuid()}:{os.getgid()}"} if os.getuid() else {}
    other_user = own_user or {"user": "54321:100"}
    install_hub(tmp_path)
    publish_handout(tmp_path / "class")
    with run_hub(tmp_path) as hub, serve_repository(tmp_path / "class", hub) as repository:
        ada = hub.start_server("ada", **own_user)
        grace = hub.start_server("grace", args=SERVE_PAGES, **other_user)
        assert_isolated(ada, grace)
        log_in(browser, hub, "eve").page.wait_for_selector(".login_error")
        solve_lesson(log_in(browser, hub, "ada"), "", "ada")
        assert b"idle durations > 3600 seconds" in ada.logs()
        assert ada.exec_run(["sh", "-c", ada.attrs["Config"]["Healthcheck"]["Test"][1]])[0] == 0
        grace.exec_run(["sh", "-c", "echo Click here >/tmp/trap.html"])
        assert_page_cannot_read_server(log_in(browser, hub, "ada"), hub)

        lab = log_in(browser, hub, "grace")
        wait_for_notebook(lab, "index.ipynb")
        link = re.search(r"https://HUB(/\S+)", GUIDE)[1]
        lab.page.goto(hub.url + link.replace("REPOSITORY", repository))
        solve_lesson(lab, "handout/", "grace")

        hub.stop_server("grace")
        grace = hub.start_server("grace", args=CULL_SOON, **other_user)
        progress = grace.exec_run(["cat", "kvcore-course/handout/.progress.json"]).output
        assert re.search(rb'"passed": "\d', progress)
        lab = log_in(browser, hub, "grace")
        wait_for_notebook(lab, "handout/index.ipynb")
        lab.open("handout/playground.ipynb")
        assert_idle_cluster_is_culled(lab, grace)

    monkeypatch.chdir(tmp_path)
    for _ in range(2):
        subprocess.run(re.search(r".*cp -RP.*", GUIDE)[0], shell=True, check=True)
    _, submissions = tmp_path.glob("submissions-*")
    assert submissions.stat().st_mode & 0o077 == 0
    assert app(["grade", submissions.name, "--lesson=00", "--jobs=2", "--trust-students"]) == 0
    rows = (tmp_path / "grades.csv").read_text("utf-8").splitlines()
    assert rows[1:] == ["ada,1,1,1,ok", "grace,1,1,1,ok"]
