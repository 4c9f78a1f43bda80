"""A learner restarts the kernel in JupyterLab and resumes in the middle of a lesson."""

import nbformat
import pytest

from kvcore.lessons import COURSE
from tests.support.sections import SETUP, split_sections

pytestmark = [pytest.mark.browser, pytest.mark.xdist_group("browser")]  # one JupyterLab

LESSON = "00_start_here.ipynb"


def test_section_and_exercise_run_after_restart_and_setup(lab):
    sections = split_sections(nbformat.read(COURSE / LESSON, as_version=4))

    def run_sections(*prefixes):
        for title, cells in sections.items():
            if title.startswith(prefixes):
                for cell in cells:
                    lab.run_again(cell.source)

    lab.open(LESSON)
    run_sections(SETUP, "Experiment 1")
    assert lab.run("print('kv' in globals())") == "True\n"
    lab.js(
        """await lesson.sessionContext.restartKernel();
        await lesson.sessionContext.session.kernel.requestKernelInfo();"""
    )
    assert lab.run("print('kv' in globals())") == "False\n"

    run_sections(SETUP, "Experiment 2", "(a)")

    assert lab.errors() == []
    assert lab.run("print(entry.value, entry.revision)") == "b'bye' 2\n"
    assert "NOT ATTEMPTED" in lab.text()
