"""The container commands in docs/grading.md work as written."""

import re
import subprocess
import sys

import pytest

from kvcore.lessons import find_lesson
from tests.support.grading import solve
from tests.support.require import ROOT

pytestmark = [pytest.mark.soak, pytest.mark.docker, pytest.mark.xdist_group("containers")]

BASE = "kvcore-grader-base:local"


def test_grades_in_locked_down_container(tmp_path):
    guide = (ROOT / "docs/grading.md").read_text()
    build, run = re.search(r"(docker build .*)\n(docker run [^`]*)", guide).groups()
    lesson = find_lesson("b1")
    (tmp_path / "submissions/ada").mkdir(parents=True)
    solve(lesson, tmp_path / "submissions/ada" / lesson.name)
    options = ["--extra=course", "--extra=grading", f"--tag={BASE}"]
    subprocess.run([sys.executable, "docker/base.py", *options], cwd=ROOT, check=True)
    subprocess.run(f"{build} --build-arg BASE={BASE}", shell=True, cwd=ROOT, check=True)
    subprocess.run(run, shell=True, cwd=tmp_path, check=True)
    assert (tmp_path / "grades.csv").read_text().splitlines()[1:] == ["ada,1,1,2,2,ok"]
