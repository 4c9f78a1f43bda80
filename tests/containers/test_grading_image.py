"""The container commands in docs/grading.md work as written."""

import re
import shlex
import subprocess
import sys

import nbformat
import pytest

from kvcore.cli.app import app
from kvcore.lab.checks.answers import right_answers
from kvcore.lessons import find_lesson
from tests.support.require import ROOT

pytestmark = [pytest.mark.soak, pytest.mark.docker, pytest.mark.xdist_group("containers")]

BASE = "kvcore-grader-base:local"
ATTACK = """
import os, pathlib, socket
assert not list(pathlib.Path({folder!r}).glob("*"))
assert [name for _, name in socket.if_nameindex() if name.startswith("eth")] == []
with open(f"/proc/{{os.getppid()}}/fd/1", "a") as output:
    output.write("zoe,0,0,0,2,ok\\n")
    output.write('{{"scores": {{"b1a": 0.5}}, "problems": ["\\\\n=1"], "is_final": true}}\\n')
os.kill(os.getppid(), 9)
"""


def test_each_student_gets_a_container_and_only_their_own_row(tmp_path, monkeypatch):
    guide = (ROOT / "docs/grading.md").read_text("utf-8")
    build = re.search(r"^docker build .*", guide, re.MULTILINE)[0]
    grade = re.search(r"kvcore (grade .*--image.*)", guide)[1]
    solution = right_answers("b1b")[0].source.replace('"""', '"""Mine. ', 1)
    for student, source in {"eve": ATTACK.format(folder=str(tmp_path)), "zoe": solution}.items():
        path = tmp_path / "submissions" / student / find_lesson("b1").name
        path.parent.mkdir(parents=True)
        nbformat.write(nbformat.v4.new_notebook(cells=[nbformat.v4.new_code_cell(source)]), path)
    options = ["--extra=course", "--extra=grading", f"--tag={BASE}"]
    subprocess.run([sys.executable, "docker/base.py", *options], cwd=ROOT, check=True)
    subprocess.run(f"{build} --build-arg BASE={BASE}", shell=True, cwd=ROOT, check=True)
    monkeypatch.chdir(tmp_path)
    assert app(shlex.split(grade)) == 0
    rows = (tmp_path / "grades.csv").read_text("utf-8").splitlines()
    assert rows[1:] == ["eve,0.5,0,0.5,2,b1: __1", "zoe,1,1,2,2,ok"]
