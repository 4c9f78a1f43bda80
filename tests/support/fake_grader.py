"""Run `kvcore grade` on notebooks that state their own reports.

As a program, it takes a number and the command's arguments, and dies at that many calls that store
something, as if it were killed.
"""

import csv
import io
import json
import os
import subprocess
import sys
import zipfile
from contextlib import nullcontext
from itertools import count
from pathlib import Path

import msgspec

from kvcore.classroom import submissions
from kvcore.classroom.gradebook.book import Gradebook
from kvcore.classroom.running import runners
from kvcore.classroom.running.jobs import GradingReport
from kvcore.cli.app import app
from kvcore.lab.exercise_modules import list_exercise_ids
from kvcore.lessons import find_lesson
from tests.support.require import ROOT

KILLED = 9
REMOVED = "REMOVED_EXERCISE"  # an environment variable, so that it reaches `start_grader`
STORING_CALLS = ("execute", "write", "replace", "unlink")
NAME = "build_1_store.ipynb"
BLANK = find_lesson("b1").read_bytes()
SOLVED = json.dumps({"cells": [{"cell_type": "code", "source": ["from mine import Store"]}]})
DRAFT = SOLVED.replace("mine", "draft")


def build_notebook(**report):
    return json.dumps({"cells": [{"cell_type": "code", "source": json.dumps(report)}]})


def run_job(job):
    source = job.submitted.cells[0].source
    if source.startswith("{"):
        return msgspec.json.decode(source, type=GradingReport)
    is_solved = source == "from mine import Store"
    return GradingReport({"b1a": is_solved, "b1b": is_solved, "other": 1})


def open_runner(*_, **__):
    return nullcontext(run_job)


def list_remaining_exercises():
    return [it for it in list_exercise_ids() if it != os.environ.get(REMOVED)]


def pack(files, method=zipfile.ZIP_DEFLATED):
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", method) as archive:
        for name, text in files.items():
            archive.writestr(zipfile.ZipInfo(name), text, method)
    return content.getvalue()


WORK = pack({NAME: SOLVED, "progress.json": "{}"})
HALF = pack({NAME: build_notebook(scores={"b1a": 1})})


def write(files, folder="class"):
    for name, content in files.items():
        path = Path(folder, name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)


def read_table(*columns):
    with open("grades.csv", encoding="utf-8") as file:
        return [tuple(row[column] for column in columns) for row in csv.DictReader(file)]


def grade(path="class", *options):
    assert app(["grade", path, "--lesson=b1", *options]) == 0
    return read_table("student", "total", "status")


def interrupt_after(monkeypatch, students):
    """Press Ctrl-C once this many students have been recorded."""
    calls, record = count(), Gradebook.record

    def record_or_interrupt(*arguments):
        if next(calls) == students:
            raise KeyboardInterrupt
        record(*arguments)

    monkeypatch.setattr(Gradebook, "record", record_or_interrupt)


def start_grader(*arguments, die_at=0):
    command = [sys.executable, "-m", "tests.support.fake_grader", str(die_at), *arguments]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join([str(ROOT), str(ROOT / "course")])}
    return subprocess.run(command, env=environment, capture_output=True, check=False)


def read_files():
    return {path: path.read_bytes() for path in Path().rglob("*") if path.is_file()}


def refuse(capsys, path="class", *options):
    """Return the message of a run that must stop without changing any file."""
    before = read_files()
    capsys.readouterr()
    assert app(["grade", path, "--lesson=b1", *options]) == 1
    assert read_files() == before
    return capsys.readouterr().err


if __name__ == "__main__":
    calls = count(1)

    def die_on_schedule(_frame, event, function):
        if event != "c_call" or isinstance(
            function.__self__, str | bytes | io.BytesIO | io.StringIO
        ):
            return
        if function.__name__ in STORING_CALLS and next(calls) == int(sys.argv[1]):
            os._exit(KILLED)

    runners.open_runner, submissions.list_exercise_ids = open_runner, list_remaining_exercises
    import kvcore.classroom.grading  # noqa: F401 - or imports would count as calls

    sys.setprofile(die_on_schedule)
    sys.exit(app(["grade", *sys.argv[2:]]))
