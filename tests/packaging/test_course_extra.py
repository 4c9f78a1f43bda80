"""A learner can validate a notebook without the test tools."""

import re

import pytest

from tests.support.environments import ROOT, VirtualEnvironment


@pytest.mark.slow
def test_nbval_passes_in_parallel_with_only_the_course_extra(tmp_path):
    packages = ("--constraint=scripts/constraints.txt", "--editable=.[course]", "pytest-xdist")
    environment = VirtualEnvironment(tmp_path, *packages)
    output = environment.run("pytest --nbval -n 2 -p no:cacheprovider -k '00_ or 03_'", cwd=ROOT)
    assert "Running only the notebooks" in output
    assert int(re.search(r"(\d+) passed", output)[1]) > 15
