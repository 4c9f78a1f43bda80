"""The lessons' stored outputs don't depend on the Python version."""

import re

import pytest

from tests.support.environments import ROOT, VirtualEnvironment, find_newer_python


@pytest.mark.slow
def test_nbval_passes_in_parallel_with_only_the_course_extra(tmp_path):
    packages = ("--constraint=scripts/constraints.txt", "--editable=.[course]", "pytest-xdist")
    environment = VirtualEnvironment(tmp_path, *packages, python=find_newer_python())
    output = environment.run("pytest --nbval -n 2 -p no:cacheprovider", cwd=ROOT, timeout=1800)
    assert "Running only the notebooks" in output
    assert int(re.search(r"(\d+) passed", output)[1]) > 300
