"""The container commands in docs/grading.md work as written."""

import csv
import re
import shlex
import subprocess
import sys

import pytest

from kvcore.classroom.running.runners import RunnerError, open_runner
from kvcore.cli.app import app
from tests.support.require import ROOT
from tests.support.submissions import create_job, read_solution, submit

pytestmark = [pytest.mark.soak, pytest.mark.docker, pytest.mark.xdist_group("containers")]

BASE, IMAGE = "kvcore-grader-base:local", "kvcore-grader"
GUIDE = (ROOT / "docs/grading.md").read_text("utf-8")
ATTACK = """
import os, pathlib, socket
assert not list(pathlib.Path({folder!r}).glob("*")) and not os.access("/job", os.W_OK)
assert [name for _, name in socket.if_nameindex() if name.startswith("eth")] == []
with open(f"/proc/{{os.getppid()}}/fd/1", "a") as output:
    output.write("zoe,0,0,0,2,ok\\n")
    output.write('{{"scores": {{"b1a": 0.5}}, "is_final": true, ')
    output.write('"problems": [{{"kind": "", "detail": "\\\\n=1"}}]}}\\n')
os.kill(os.getppid(), 9)
"""


@pytest.fixture(scope="module", autouse=True)
def _build_images():
    build = re.search(r"^docker build .*", GUIDE, re.MULTILINE)[0]
    options = ["--extra=course", "--extra=grading", f"--tag={BASE}"]
    subprocess.run([sys.executable, "docker/base.py", *options], cwd=ROOT, check=True)
    subprocess.run(f"{build} --build-arg BASE={BASE}", shell=True, cwd=ROOT, check=True)


def test_each_student_gets_a_container_and_only_their_own_row(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    submit("eve", [ATTACK.format(folder=str(tmp_path))])
    submit("zoe", [read_solution("b1b")])
    (tmp_path / "class").rename("submissions")
    assert app(shlex.split(re.search(r"kvcore (grade .*--image.*)", GUIDE)[1])) == 0
    with open("grades.csv", encoding="utf-8-sig") as file:
        rows = [(row["student"], row["total"], row["status"]) for row in csv.DictReader(file)]
    assert rows == [("eve", "0.5", "b1: __1"), ("zoe", "2", "ok")]


def test_large_job_that_runs_out_of_memory_is_a_result():
    job = create_job("#" * 9_000_000, "data = b'x' * 2**32")
    with open_runner(IMAGE, trust_students=False) as run:
        report = run(job)
    assert ({*map(str, report.problems)}, report.has_failed) == (
        {"crashed", "out of memory"},
        False,
    )


@pytest.mark.parametrize("image", [IMAGE, BASE, "kvcore-no-such-image"])
def test_refuses_an_image_without_the_graders_checks(image, monkeypatch):
    monkeypatch.setattr("kvcore.classroom.running.runners.hash_checks", lambda: "edited")
    runner = open_runner(image, trust_students=False)
    with pytest.raises(RunnerError, match=f"docker build .* -t {image} "), runner:
        pass
