"""Lessons 17 and 18, nbval and the doctor without a usable Docker engine or nats-server."""

import os
import shutil
import subprocess
import sys
from unittest.mock import Mock

import nbformat
import pytest

from kvcore import doctor
from kvcore.cluster.docker.engine import NoEngineError
from kvcore.cluster.local.nats_processes import NoNatsServer
from kvcore.doctor import find_nats_server
from kvcore.lab import Cluster
from kvcore.lab.recorded_results import is_recorded
from kvcore.lessons import find_lesson
from scripts import outputs as outputs_script
from tests.support.kernel import Kernel
from tests.support.notebook import join_outputs, run
from tests.support.require import ROOT
from tests.support.wait import HANG_S

HIDE_TOOLS = """
import os, kvcore.doctor
os.environ["DOCKER_HOST"] = "tcp://127.0.0.1:1"
kvcore.doctor.find_executables = lambda name: iter(())
"""


def read_lesson(number):
    return nbformat.read(find_lesson(number), as_version=4)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("number", "tool", "lab_image", "advice"),
    [
        ("17", "Docker", "", "unset DOCKER_HOST"),
        ("18", "nats-server", "", "Install nats-server"),
        ("17", "Docker", "1", "install the course and Docker on your own machine"),
    ],
)
def test_lesson_advises_once_and_marks_each_recorded_result(number, tool, lab_image, advice):
    notebook = read_lesson(number)
    notebook.cells.insert(0, nbformat.v4.new_code_cell(HIDE_TOOLS))
    cells = run(notebook, KVCOURSE_RECORDED="", KVCORE_LAB_IMAGE=lab_image).cells[1:]
    outputs = [output for cell in cells for output in cell.get("outputs", ())]
    assert not [output for output in outputs if output.output_type == "error"]
    assert join_outputs(outputs).replace("\n", " ").count(advice) == 1
    assert ("run the lesson again" in join_outputs(outputs)) == (not lab_image)
    assert any("<img alt=" in output.get("data", {}).get("text/markdown", "") for output in outputs)
    for stored, cell in zip(read_lesson(number).cells, cells, strict=True):
        label, _, result = join_outputs(cell.get("outputs", ())).partition("\n")
        if is_recorded(cell):
            assert label.startswith("[Recorded]" if stored.outputs else "[Not run]")
            assert tool in label
            assert result == join_outputs(stored.outputs)
            assert "check(" not in cell.source
        else:
            assert "[Recorded]" not in label


@pytest.fixture
def kernel():
    kernel = Kernel(KVCOURSE_RECORDED="")
    kernel.run(HIDE_TOOLS)
    yield kernel
    kernel.stop()


def run_cell(kernel, text, *, edit="", cell_id=None):
    """Run the cell of lesson 18 that contains `text`, and send its ID as JupyterLab does."""
    (cell,) = [cell for cell in read_lesson("18").cells if text in cell.source]
    content = {"code": cell.source + edit, "silent": False, "stop_on_error": False}
    metadata = {"cellId": cell_id or cell.id}
    request = kernel.client.session.msg("execute_request", content, metadata=metadata)
    kernel.client.shell_channel.send(request)
    return kernel.collect(request["msg_id"])


@pytest.mark.slow
@pytest.mark.parametrize("change", [{"edit": "\ninfo"}, {"cell_id": "copy"}], ids=str)
def test_edited_or_added_cell_runs_and_its_error_names_the_tool(kernel, change):
    run_cell(kernel, "check_tools(")
    run_cell(kernel, "check_tools(", cell_id="copied setup")
    assert "[Recorded]" in run_cell(kernel, "cluster fields").stdout
    reply = run_cell(kernel, "cluster fields", **change)
    assert (reply.stdout, reply.error) == ("", "NameError")
    assert reply.traceback.count("nats-server is not available") == 1


@pytest.mark.slow
def test_cell_from_release_0_1_0_is_still_replayed(kernel):
    kernel.run("from kvcore.lab import check_tools; check_tools('18')")
    reply = kernel.run(
        "nats_acks = await record_acks(Cluster.nats_processes(3))\n"
        'outcome("18.failover", nats_acks[10])'
    )
    assert reply.stdout.startswith("[Recorded]")
    assert "under a second: False" in reply.stdout


@pytest.mark.slow
def test_predictions_and_checks_are_the_learners_own(kernel):
    run_cell(kernel, "check_tools(")
    run_cell(kernel, 'predict("18.batch"', edit='\npredict("18.batch", answer="both")')
    assert "predicted  both" in run_cell(kernel, 'outcome("18.batch"').stdout
    kernel.run("def replica_health(reply): return 0, 'new', 0")
    reply = run_cell(kernel, 'check("18a"')
    assert "NOT YET" in reply.stdout + reply.result


@pytest.mark.slow
def test_setup_cell_ends_the_replay_once_the_tool_is_installed(kernel):
    run_cell(kernel, "check_tools(")
    kernel.run("kvcore.doctor.find_nats_server = lambda: 'nats-server'")
    assert run_cell(kernel, "check_tools(").stdout == ""
    reply = run_cell(kernel, "cluster fields")
    assert reply.error == "NameError"
    assert "not available" not in reply.traceback


@pytest.mark.slow
def test_nbval_skips_both_lessons():
    script = f"{HIDE_TOOLS}\nimport pytest\nraise SystemExit(pytest.main())"
    output = subprocess.check_output(
        [sys.executable, "-c", script, "--assert=plain", find_lesson("17"), find_lesson("18")],
        cwd=ROOT,
        env=os.environ | {"KVCORE_REQUIRE": ""},
        text=True,
        timeout=HANG_S,
    )
    assert "skipped" in output.splitlines()[-1]
    assert "passed" not in output.splitlines()[-1]


@pytest.fixture
def install_servers(tmp_path, monkeypatch):
    def install(*versions):
        paths = [tmp_path / version / "nats-server" for version in versions]
        for path in paths:
            path.parent.mkdir()
            path.write_text(f"#!/bin/sh\necho nats-server: v{path.parent.name}\n", encoding="utf-8")
            path.chmod(0o755)
        monkeypatch.setenv("PATH", os.pathsep.join(str(path.parent) for path in paths))
        return paths

    monkeypatch.setenv("DOCKER_HOST", "tcp://127.0.0.1:1")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(doctor, "_TOOLS", tmp_path)
    return install


@pytest.mark.parametrize(
    ("version", "reason"), [("2.9.10", "2.9.10, which is too old"), ("x", "reports no version")]
)
def test_unusable_nats_server_counts_as_missing(install_servers, version, reason):
    install_servers(version)
    with pytest.raises(NoNatsServer, match=reason):
        Cluster.nats_processes(1)
    _, finding = doctor._check_lesson_tools()
    assert finding.verdict == "WARN"
    assert reason in finding.text


def test_old_nats_server_does_not_hide_a_newer_one(install_servers):
    _, newer = install_servers("2.12.0", "2.12.1")
    assert find_nats_server() == str(newer)
    assert ("PASS", "nats-server", str(newer)) in doctor._check_lesson_tools()


def test_engine_for_windows_containers_counts_as_missing(monkeypatch):
    client = Mock(version=lambda: {"Os": "windows"})
    monkeypatch.setattr("docker.from_env", Mock(return_value=client))
    with pytest.raises(NoEngineError, match="Switch it to Linux containers"):
        Cluster.docker(3)
    client.close.assert_called_once()
    finding = next(doctor._check_lesson_tools())
    assert finding.verdict == "WARN"
    assert "Windows containers" in finding.text


def test_make_outputs_keeps_the_rocksdb_result_without_rocksdict(monkeypatch, tmp_path):
    monkeypatch.setitem(sys.modules, "rocksdict", None)
    lesson = shutil.copy(find_lesson("11"), tmp_path / "lesson.ipynb")
    with pytest.raises(SystemExit, match="needs rocksdict"):
        outputs_script.run(lesson)
