"""What nbval reports when a diagram differs from its stored output."""

import shutil
import subprocess
import sys
from pathlib import Path

import nbformat
import pytest

from kvcore.viz import call_diagram


@pytest.mark.slow
def test_changed_diagram_is_reported_as_svg_source(tmp_path):
    stored = call_diagram(["ann"], [], alt="A lane.")
    data = {"text/html": stored.html(), "text/plain": stored.text()}
    cell = nbformat.v4.new_code_cell(
        "from kvcore.viz import *\nshow(call_diagram(['bo'], [], alt='A lane.'))",
        outputs=[nbformat.v4.new_output("display_data", data)],
        execution_count=1,
    )
    nbformat.write(nbformat.v4.new_notebook(cells=[cell]), tmp_path / "changed.ipynb")
    shutil.copy(Path(__file__).parents[2] / "course" / "conftest.py", tmp_path)
    command = [sys.executable, "-m", "pytest", "--nbval", "--color=no"]
    report = subprocess.run(command, cwd=tmp_path, capture_output=True, check=False).stdout
    assert b">bo</text>" in report
    assert b">ann</text>" in report
    assert b"base64" not in report
