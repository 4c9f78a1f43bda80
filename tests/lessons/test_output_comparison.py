"""Which differences from a stored output nbval reports, and how."""

import os
import re
import shutil
import subprocess
import sys

import nbformat
import pytest
from nbformat.v4 import new_code_cell, new_notebook, new_output

from kvcore.lessons import COURSE
from kvcore.viz import call_diagram
from scripts.outputs import clean, execute, find_notebooks
from tests.support.notebook import run

pytestmark = pytest.mark.slow

# Matplotlib starts a timer that reports a font scan after five seconds. Here it fires at once.
IMPORT_WITH_SLOW_FONT_SCAN = """
from unittest.mock import patch

with patch("threading.Timer.start", lambda timer: timer.function()):
    import matplotlib.font_manager
"""
PLOT = """
import matplotlib.pyplot as plt
from kvcore.lab import show_plot

plt.plot([1, 2])
show_plot("A line.")
"""
PRINT_SETTINGS = """
import matplotlib
from kvcore.viz.figure import has_widgets

"not the last expression"
print(matplotlib.rcParams["lines.linewidth"], "started" in globals(), has_widgets())
"""


def run_nbval(folder, *cells, name="lesson.ipynb"):
    (folder / name).parent.mkdir(exist_ok=True)
    nbformat.write(new_notebook(cells=list(cells)), folder / name)
    shutil.copy(COURSE / "conftest.py", folder)
    command = [sys.executable, "-m", "pytest", "--nbval", "--color=no", "-rA"]
    return subprocess.run(command, cwd=folder, capture_output=True, check=False).stdout


def test_changed_diagram_is_reported_as_svg_source(tmp_path):
    stored = call_diagram(["ann"], [], alt="A lane.")
    data = {"text/html": stored.html(), "text/plain": stored.text()}
    cell = new_code_cell(
        "from kvcore.viz import *\nshow(call_diagram(['bo'], [], alt='A lane.'))",
        outputs=[new_output("display_data", data)],
        execution_count=1,
    )
    report = run_nbval(tmp_path, cell)
    assert b">bo</text>" in report
    assert b">ann</text>" in report
    assert b"base64" not in report


@pytest.mark.parametrize(("strict", "failing"), [("", []), ("1", [1, 2, 3, 4])])
def test_only_strict_mode_compares_plots_and_silent_cells(strict, failing, tmp_path, monkeypatch):
    monkeypatch.setenv("KVCORE_STRICT_OUTPUTS", strict)
    (plot,) = clean(run(new_notebook(cells=[new_code_cell(PLOT)]))).cells
    stored = {"outputs": plot.outputs, "execution_count": 1}
    changed = PLOT.replace("[1, 2]", "[2, 1]")
    report = run_nbval(
        tmp_path,
        new_code_cell(changed, metadata={"tags": ["real-servers"]}, **stored),
        new_code_cell(changed, **stored),
        new_code_cell(PLOT.replace("plot([1, 2])", "figure()"), **stored),
        new_code_cell("import warnings; warnings.warn('soon', FutureWarning)"),
        new_code_cell("%missing"),
        new_code_cell("silent = True"),
        plot,
    )
    assert b"PASSED lesson.ipynb::Cell 6" in report
    assert [int(cell) for cell in re.findall(rb"FAILED \S+Cell (\d)", report)] == failing
    for text in (b"make outputs", b"a plot with checksum", b"FutureWarning: soon"):
        assert (text in report) == bool(failing)
    assert plot.outputs[0].data["image/png"][:8].encode() not in report


@pytest.mark.parametrize(
    ("name", "lesson"), [("extras/extra_1_keys.ipynb", "x1"), ("homework_1.ipynb", "homework_1")]
)
def test_changed_output_names_the_command_but_an_error_does_not(name, lesson, tmp_path):
    cells = [new_code_cell(source, execution_count=1) for source in ("print(1)", "1 / 0")]
    report = run_nbval(tmp_path, *cells, name=name).partition(b"short test summary")[0]
    assert re.findall(rb"make outputs LESSON=(\S+)", report) == [lesson.encode()]
    assert find_notebooks(lesson, tmp_path) == [tmp_path / name]


def test_personal_settings_change_no_output(tmp_path, monkeypatch):
    (profile := tmp_path / "profile_default").mkdir()
    files = {
        profile / "ipython_config.py": 'c.InteractiveShell.ast_node_interactivity = "all"',
        tmp_path / "own.rc": "lines.linewidth: 9",
        tmp_path / "startup.py": "started = True",
    }
    for path, content in files.items():
        path.write_text(content, "utf-8")
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path))
    monkeypatch.setenv("MATPLOTLIBRC", str(tmp_path / "own.rc"))
    monkeypatch.setenv("PYTHONSTARTUP", str(tmp_path / "startup.py"))
    monkeypatch.setenv("KVCOURSE_WIDGETS", "0")

    execute(notebook := new_notebook(cells=[new_code_cell(PRINT_SETTINGS)]), tmp_path)
    (cell,) = clean(notebook).cells
    assert cell.outputs == [new_output("stream", text="1.5 False True\n")]
    assert b"PASSED lesson.ipynb::Cell 0" in run_nbval(tmp_path, cell)


def test_make_outputs_removes_only_the_metadata_of_a_run():
    cell = new_code_cell("check(1)", metadata={"slideshow": {}, "execution": {}, "tags": ["own"]})
    notebook = clean(new_notebook(cells=[cell], metadata={"rise": {}, "widgets": {}}))
    assert notebook.metadata.keys() == {"rise", "kernelspec", "language_info"}
    tags = ["nbval-ignore-output", "own"]
    assert notebook.cells[0].metadata == {"slideshow": {}, "tags": tags, "editable": False}


def test_make_outputs_rejects_an_unknown_lesson(tmp_path):
    with pytest.raises(SystemExit, match="no lesson 99"):
        find_notebooks("99", tmp_path)


@pytest.mark.parametrize("is_writable", [True, False], ids=["new home", "unwritable home"])
def test_stderr_fails_a_cell_but_matplotlib_startup_does_not(is_writable, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path) if is_writable else os.devnull)
    for name in ("MPLCONFIGDIR", "XDG_CACHE_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(name, raising=False)
    sources = [IMPORT_WITH_SLOW_FONT_SCAN, "font = matplotlib.font_manager.findfont('missing')"]
    report = run_nbval(tmp_path, *(new_code_cell(each, execution_count=1) for each in sources))
    assert b"PASSED lesson.ipynb::Cell 0" in report
    assert b"FAILED lesson.ipynb::Cell 1" in report
    assert b"Unexpected output fields from running code: {'stderr'}" in report
