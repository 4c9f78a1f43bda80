"""`kvcore lab`: its arguments and errors, and the kernel that it gives learners."""

import errno
import json
import os
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace

import pytest
from traitlets.config import PyFileConfigLoader

from kvcore.cli.app import app
from kvcore.lessons import COURSE
from tests.support.kernel import Kernel
from tests.support.wait import HANG_S

FIRST_LESSON = "00_start_here.ipynb"
SHADOWED_MODULES = (
    "random",
    "json",
    "pathlib",
    "signal",
    "kvcourse",
    "nats",
    "kvcore",
    "ipykernel",
)


@pytest.fixture
def launch(tmp_path, monkeypatch):
    """Record how JupyterLab would be started, instead of starting it."""
    recorded = SimpleNamespace(command=None, environment=None)

    def record(_program, command, environment):
        recorded.command, recorded.environment = command, environment

    monkeypatch.setattr(os, "execve", record)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    return recorded


@pytest.mark.parametrize(("arguments", "folder"), [([], "kvcore-course"), (["a/b"], "a/b")])
def test_opens_the_learners_folder_and_passes_options_on(launch, tmp_path, arguments, folder):
    assert app(["lab", *arguments, "--port", "9999"]) == 0
    assert (tmp_path / folder / FIRST_LESSON).exists()
    assert "--LabApp.default_url=/lab/tree/index.ipynb" in launch.command
    assert f"--ServerApp.root_dir={tmp_path / folder}" in launch.command
    assert launch.command[-2:] == ["--port", "9999"]


def test_opens_on_a_full_disk(launch, monkeypatch, capsys):
    def is_full(*_arguments):
        raise OSError(errno.ENOSPC, "No space left on device")

    assert app(["lab", "mine", "--copy-only"]) == 0
    Path("mine", FIRST_LESSON).unlink()
    monkeypatch.setattr(Path, "write_bytes", is_full)
    assert app(["lab", "mine"]) == 0
    assert "cannot update the lessons: No space" in capsys.readouterr().err
    assert launch.command


def test_edit_opens_the_original(launch):
    assert app(["lab", "--edit", "0"]) == 0
    assert f"--LabApp.default_url=/lab/tree/{FIRST_LESSON}" in launch.command
    assert f"--ServerApp.root_dir={COURSE}" in launch.command


def test_fresh_resets_a_lesson_without_opening_jupyterlab(launch, monkeypatch, capsys):
    monkeypatch.delenv("KVCOURSE_PROGRESS", raising=False)
    assert app(["lab", "mine", "--copy-only"]) == 0
    lesson = Path("mine", FIRST_LESSON)
    original = lesson.read_bytes()
    lesson.write_text("my answer", encoding="utf-8")
    progress = Path("mine/.progress.json")
    kept = {"version": 1, "exercises": {"00a": {"attempts": 2}}, "predictions": {"01.bytes": "a"}}
    predictions = {"00.leader": "hello", "00.timeout": "bye", "01.bytes": "a"}
    progress.write_text(json.dumps(kept | {"predictions": predictions}), encoding="utf-8")

    assert app(["lab", "mine", "--fresh", "00"]) == 0
    assert json.loads(progress.read_bytes()) == kept
    assert "Reload Notebook from Disk" in capsys.readouterr().out
    assert lesson.read_bytes() == original
    assert lesson.with_suffix(".old-1.ipynb").read_text() == "my answer"
    assert launch.command is None

    progress.unlink()
    progress.mkdir()  # unreadable
    assert app(["lab", "mine", "--fresh", "00"]) == 0
    assert "could not clear its predictions" in capsys.readouterr().out


def test_fresh_changes_nothing_if_the_original_has_a_conflict(launch, monkeypatch, capsys):
    (original := Path(FIRST_LESSON)).write_text("<<<<<<< ours", encoding="utf-8")
    monkeypatch.setattr("kvcore.cli.lab.find_lesson", lambda _: original)
    assert app(["lab", "mine", "--fresh", "00"]) == 1
    assert f"{FIRST_LESSON} is not a valid notebook" in capsys.readouterr().err
    assert not Path("mine").exists()


@pytest.mark.parametrize("user_id", [0, 1000])
def test_only_root_gets_allow_root(launch, monkeypatch, capsys, user_id):
    monkeypatch.setattr(os, "geteuid", lambda: user_id)
    app(["lab", "--edit", "0"])
    assert ("--allow-root" in launch.command) == (user_id == 0)
    assert ("Warning" in capsys.readouterr().out) == (user_id == 0)


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        (["/dev/null/work"], "kvcore lab DIR"),
        ([str(COURSE)], "--edit"),
        (["--fresh", "99"], "00, 01"),
        (["--fresh", ""], "00, 01"),
        (["--edit", "start"], "00, 01"),
        (["--edit", "01", "--fresh", "01"], "--fresh"),
        (["--hub"], "spawner"),
        (["--hub", "--copy-only"], "combined"),
        (["one", "two", "--copy-only"], "two"),
    ],
)
def test_bad_arguments_are_rejected(launch, tmp_path, capsys, arguments, advice):
    assert app(["lab", *arguments]) == 1
    assert advice in capsys.readouterr().err
    assert (launch.command, list(tmp_path.iterdir())) == (None, [])


@pytest.fixture
def _on_hub(launch, monkeypatch):
    variables = {
        "JUPYTERHUB_SERVICE_URL": "http://127.0.0.1:0/user/ada/",
        "JUPYTERHUB_USER": "ada",
        "JUPYTERHUB_HOST": "https://hub.test",
        "JUPYTERHUB_PUBLIC_URL": "https://ada.hub.test/user/ada/",
        "JUPYTERHUB_COOKIE_HOST_PREFIX_ENABLED": "1",
    }
    monkeypatch.setattr(os, "environ", os.environ | variables)
    monkeypatch.setattr("kvcore.cli.lab.find_spec", lambda name: name)


@pytest.mark.usefixtures("_on_hub")
@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("COOKIE_HOST_PREFIX_ENABLED", "0"),
        ("PUBLIC_URL", ""),
        ("PUBLIC_URL", "https://hub.test/user/ada/"),
    ],
)
def test_unsafe_hub_serves_only_the_reason_unless_tried_alone(launch, monkeypatch, name, value):
    def serve_one_page(server):
        with closing(HTTPConnection(*server.server_address, timeout=HANG_S)) as browser:
            browser.request("GET", "/user/ada/lab")
            server.handle_request()
            pages.append(browser.getresponse().read())

    pages = []
    monkeypatch.setattr("http.server.ThreadingHTTPServer.serve_forever", serve_one_page)
    monkeypatch.setenv(f"JUPYTERHUB_{name}", value)
    assert (app(["lab", "--hub"]), launch.command) == (1, None)
    assert b"subdomain_host" in pages[0]
    assert app(["lab", "--hub", "--trying-alone"]) == 0
    assert "jupyterhub.singleuser" in launch.command


@pytest.mark.usefixtures("_on_hub")
def test_hub_server_opens_the_pulled_handout_as_the_student(launch, tmp_path):
    (tmp_path / "kvcore-course/week 1").mkdir(parents=True)
    (tmp_path / "kvcore-course/week 1/.handout").touch()
    assert app(["lab", "--hub", "--debug"]) == 0
    assert (launch.command[3], launch.command[-1]) == ("jupyterhub.singleuser", "--debug")
    assert launch.environment["JUPYTERHUB_ROOT_DIR"] == str(tmp_path / "kvcore-course")
    assert launch.environment["JUPYTERHUB_DEFAULT_URL"] == "/lab/tree/week%201/index.ipynb"
    assert launch.environment["KVCOURSE_STUDENT"] == "ada"


def load_kernel_settings():
    loader = PyFileConfigLoader("jupyter_server_config.py", str(COURSE / "jupyter"))
    return loader.load_config().MappingKernelManager


def test_only_a_hub_culls_kernels(monkeypatch):
    assert "cull_idle_timeout" not in load_kernel_settings()
    monkeypatch.setenv("JUPYTERHUB_SERVICE_URL", "http://127.0.0.1:1")
    settings = load_kernel_settings()
    assert (settings.cull_idle_timeout, settings.cull_connected) == (3600, True)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("zmq.has", lambda _: False),
        ("ipykernel.version_info", (7, 2, 0)),
        ("jupyter_client.version_info", (8, 9, 0)),
        ("jupyter_server.services.kernels.kernelmanager.MappingKernelManager", object),
    ],
)
def test_encryption_is_off_if_a_package_lacks_it(monkeypatch, name, value):
    monkeypatch.setattr(name, value)
    assert "transport_encryption" not in load_kernel_settings()


def test_missing_course_extra_is_reported(launch, monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "jupyterlab", None)
    assert app(["lab"]) == 1
    assert ".[course]" in capsys.readouterr().err


@pytest.fixture
def run_cell(launch, tmp_path, monkeypatch):
    """Run cells for a learner who has a stale kernelspec and files named like modules."""
    stale = tmp_path / "jupyter/kernels/python3/kernel.json"
    stale.parent.mkdir(parents=True)
    stale.write_text(json.dumps({"argv": ["/gone/python"], "display_name": "old"}))
    monkeypatch.setenv("JUPYTER_DATA_DIR", str(tmp_path / "jupyter"))
    monkeypatch.setenv("JUPYTER_PREFER_ENV_PATH", "0")  # the default in another user's environment
    monkeypatch.delenv("KVCOURSE_PROGRESS", raising=False)
    assert app(["lab", "Zoë"]) == 0
    for name in SHADOWED_MODULES:
        Path(f"{name}.py").write_text(
            f"raise RuntimeError('{name}.py was imported')", encoding="utf-8"
        )
    Path("helper.py").write_text("ANSWER = 42", encoding="utf-8")
    monkeypatch.setenv("JUPYTER_PATH", launch.environment["JUPYTER_PATH"])
    kernel = Kernel(**launch.environment)

    def run(code: str) -> str:
        reply = kernel.run(code)
        assert not reply.error, reply.traceback
        return reply.result

    yield run
    kernel.stop()


@pytest.mark.slow
def test_learner_files_shadow_nothing_in_the_kernel_or_its_subprocesses(run_cell):
    assert run_cell("import helper; helper.ANSWER") == "42"
    run_cell("from kvcore.lab import Cluster, hint; hint('00a')")
    run_cell("cluster = Cluster.processes(1)")
    run_cell("from kvcore.cluster import terminal; terminal.official_cli = lambda: None")
    run_cell("cluster.shell('nats kv add b'); cluster.shell('nats kv put b key value')")
    run_cell("kv = await (await cluster.connect()).jetstream().key_value('b')")
    assert run_cell("(await kv.get('key')).value") == "b'value'"
    run_cell("cluster.close()")


@pytest.mark.slow
def test_progress_and_archive_stay_in_the_learners_folder_after_cd(run_cell, tmp_path):
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    run_cell(f"%cd {elsewhere}")
    run_cell("from kvcore.lab import hint, pack_work; hint('00a'); pack_work()")
    assert "00a" in json.loads((tmp_path / "Zoë/.progress.json").read_text())["exercises"]
    assert (tmp_path / "Zoë/work.zip").exists()
    assert list(elsewhere.iterdir()) == []
