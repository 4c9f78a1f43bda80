"""A learner, or a fork's CI job, can validate a notebook without the test tools."""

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
    job = (ROOT / ".github/workflows/notebooks.yml").read_text("utf-8")
    last_step = job.rpartition("python -m ")[2].strip()
    assert "1 passed" in environment.run(f"{last_step} -k 03_ -p no:cacheprovider", cwd=ROOT)
