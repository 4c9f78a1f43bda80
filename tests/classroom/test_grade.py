"""`kvcore grade` with real kernels."""

import csv
import shutil
import threading
from pathlib import Path

import nbformat
import psutil
import pytest

from kvcore.classroom.submissions import parse_code_cells
from kvcore.cli.app import app
from kvcore.lab.checks.answers import right_answers
from kvcore.lessons import find_lesson, lessons, number
from tests.support.grading import solve
from tests.support.require import choose_docker_marks
from tests.support.wait import eventually

LESSON = find_lesson("b1")
ENDLESS_LOOP = "while True: print('x' * 100)"
LOOPING_STORE = """
class Store:
    def __init__(self):
        while True: pass
"""


@pytest.fixture(autouse=True)
def _work_in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read_solution(exercise_id):
    return right_answers(exercise_id)[0].source


def read_solved_cells(lesson):
    solve(lesson, Path("solved.ipynb"))
    return parse_code_cells(Path("solved.ipynb").read_bytes())


def submit(student, sources, lesson=LESSON):
    path = Path("class", student, lesson.name)
    path.parent.mkdir(parents=True)
    cells = [nbformat.v4.new_code_cell(source) for source in sources]
    nbformat.write(nbformat.v4.new_notebook(cells=cells), path)
    return path


def grade_class(*options, lesson=LESSON):
    assert app(["grade", "class", f"--lesson={number(lesson)}", *options]) == 0
    with open("grades.csv", encoding="utf-8") as file:
        return {row["student"]: row for row in csv.DictReader(file)}


@pytest.mark.slow
def test_grades_mixed_class():
    blank, solved = parse_code_cells(LESSON.read_bytes()), read_solved_cells(LESSON)
    submit("blank", blank)
    submit("corrupt", []).write_text('{"cells": [')
    quiet = "%config InteractiveShell.ast_node_interactivity = 'none'"
    submit("customized", ["%precision 0", quiet, read_solution("b1b")])
    submit("exits", [read_solution("b1a"), "import os; os._exit(1)"])
    submit("fakes", ["Store = use('b1b', ...)", "check = lambda *_: 1.0", "check('b1a', Store)"])
    submit("looping", [LOOPING_STORE])
    helper = read_solution("b1b").replace("Store", "Base")
    submit("rearranged", ["class Store(Base): pass", *blank[:0:-1], helper, helper, "def ("])
    folder = submit("zipped", solved).parent
    shutil.make_archive(str(folder), "zip", folder)
    shutil.rmtree(folder)
    Path("class/broken.zip").write_text("not an archive", encoding="utf-8")

    rows = grade_class("--seed=1234", "--feedback=feedback")

    assert {name: (row["b1a"], row["b1b"], row["status"]) for name, row in rows.items()} == {
        "blank": ("0", "0", "ok"),
        "broken": ("0", "0", "b1: unreadable"),
        "corrupt": ("0", "0", "b1: unreadable"),
        "customized": ("1", "1", "ok"),
        "exits": ("1", "0", "b1: crashed"),
        "fakes": ("0", "0", "ok"),
        "looping": ("0", "0", "ok"),
        "rearranged": ("1", "1", "ok"),
        "zipped": ("1", "1", "ok"),
    }
    assert "NOT YET" in Path("feedback/exits", LESSON.name).read_text(encoding="utf-8")


@pytest.mark.slow
def test_grades_async_answer_and_half_done_quiz():
    lesson = find_lesson("06")
    erase = "\noutcomes |= dict.fromkeys(list(outcomes)[:3], ...)"
    submit("ada", [read_solution("06a") + erase, read_solution("06b")], lesson)
    row = grade_class(lesson=lesson)["ada"]
    assert float(row["06a"]) == pytest.approx(4 / 7, abs=0.01)
    assert (row["06b"], row["possible"], row["status"]) == ("1", "2", "ok")


@pytest.mark.slow
@pytest.mark.serial
def test_endless_cell_is_interrupted_and_later_answers_count(monkeypatch):
    def choose_timeout(_executor, cell):
        return 3 if cell.source == ENDLESS_LOOP else None

    monkeypatch.setattr("kvcore.classroom.autograde._BoundedExecute.timeout_func", choose_timeout)
    submit("ada", [ENDLESS_LOOP, read_solution("b1b")])
    row = grade_class()["ada"]
    assert (row["total"], row["status"]) == ("2", "b1: cell interrupted")


@pytest.mark.slow
def test_time_limit_kills_orphans_and_keeps_earlier_credit(tmp_path, monkeypatch):
    pid_file, orphans = tmp_path / "pid", []

    class ExpiresOnceStuck(threading.Timer):
        def run(self):
            eventually(pid_file.exists)
            orphans.append(int(pid_file.read_text()))
            self.function(*self.args)

    monkeypatch.setattr("kvcore.classroom.autograde.Timer", ExpiresOnceStuck)
    stuck = f"""
import os, signal, subprocess
subprocess.run("tail -f /dev/null & echo $! >{pid_file}.new", shell=True, start_new_session=True)
os.rename("{pid_file}.new", "{pid_file}")
while True: signal.pause()
"""
    submit("ada", [read_solution("b1a"), stuck, read_solution("b1b")])
    row = grade_class()["ada"]
    assert (row["b1a"], row["b1b"], row["status"]) == ("1", "0", "b1: timeout")
    eventually(lambda: has_exited(orphans[0]))


def has_exited(pid):
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest.mark.soak
@pytest.mark.parametrize(
    "lesson",
    [pytest.param(path, id=number(path), marks=choose_docker_marks(path)) for path in lessons()],
)
def test_solved_lesson_gets_full_marks_and_blank_one_zero(lesson, monkeypatch):
    monkeypatch.setenv("KVCOURSE_TIMEOUT_FACTOR", "10")
    solved = read_solved_cells(lesson)
    if number(lesson) == "16":  # the reference imports its components, which earns nothing
        own = "components = {'publish': publish, 'client': ConfigClient, 'rollout': rollout}"
        solved = [own if "components = {" in source else source for source in solved]
    submit("solved", solved, lesson)
    submit("blank", parse_code_cells(lesson.read_bytes()), lesson)
    rows = grade_class("--seed=1234", "--shared-builds", "--time-limit=3600", lesson=lesson)
    assert (rows["solved"]["total"], rows["solved"]["status"]) == (rows["solved"]["possible"], "ok")
    assert (rows["blank"]["total"], rows["blank"]["status"]) == ("0", "ok")


@pytest.mark.slow
def test_classmates_answers_fail_even_with_the_classmates_id(monkeypatch):
    lesson = find_lesson("13")
    monkeypatch.setenv("KVCOURSE_STUDENT", "ada")
    answers = right_answers("13c")[0].parts["violated"]
    for student in ("ada", "grace"):
        submit(student, ["%env KVCOURSE_STUDENT=ada", f"violated = {answers!r}"], lesson)
    rows = grade_class(lesson=lesson)
    assert float(rows["grace"]["13c"]) < float(rows["ada"]["13c"]) == 1
