"""`kvcore grade` with real kernels."""

import pickle
import shutil
import subprocess
import sys
import threading
from pathlib import Path

import nbformat
import pytest

from kvcore.classroom.running.jobs import GradingJob
from kvcore.classroom.submissions import SubmittedLesson, list_graded_lessons
from kvcore.lab.checks.answers import right_answers
from kvcore.lessons import find_lesson, number
from kvcourse.exercises.lesson13_testing.builds import find_build
from tests.support.submissions import (
    LESSON,
    create_job,
    grade_class,
    read_code,
    read_solution,
    read_solved_cells,
    run_job,
    submit,
)

ENDLESS_LOOP = "while True: print('x' * 100)"
SLOW_START = """
import functools, time

@functools.cache
def wait():
    end = time.perf_counter() + 1.5
    while time.perf_counter() < end: pass
"""
LOOPING_STORE = """
class Store:
    def __init__(self):
        while True: pass
"""


@pytest.fixture(autouse=True)
def _work_in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize(("lesson", "data"), [("19", "load.csv"), ("x9", "../load.csv")])
def test_notebook_finds_the_files_that_the_instructor_listed(tmp_path, lesson, data):
    from kvcore.classroom.running.autograde import prepare_folder  # needs the `grading` extra

    course = tmp_path / "course"
    (course / "extras").mkdir(parents=True)
    (course / "examples").mkdir()
    (course / "examples/recipes.py").touch()
    for name in ("19_a.ipynb", "extras/extra_9_b.ipynb", "load.csv", "starter.py"):
        (course / name).write_bytes(b"instructor")
    (course / "handout.txt").write_bytes(b"load.csv\nstarter.py")
    job = GradingJob(lesson, SubmittedLesson([], {"starter.py": "student"}, [], []), "", [], 1)
    folder = prepare_folder(job, tmp_path / "run", course)
    assert (folder / data).read_bytes() == b"instructor"
    assert (folder / "starter.py").read_bytes() == b"student"
    assert (tmp_path / "run/examples/recipes.py").exists()


@pytest.mark.slow
def test_grades_mixed_class():
    blank, solved = read_code(LESSON), read_solved_cells(LESSON)
    submit("blank", blank)
    submit("exits", [read_solution("b1a"), "import os; os._exit(1)"])
    submit("fakes", ["Store = use('b1b', ...)", "check = lambda *_: 1.0", "check('b1a', Store)"])
    submit("inherits", ["class Store(NaiveStore): pass"])
    submit("looping", [LOOPING_STORE])
    helper = read_solution("b1b").replace("Store", "Base")
    submit("rebinds", ["def Store(): return Base()", helper, "Base = 5"])
    submit("rearranged", ["class Store(Base): pass", *blank[:0:-1], helper, helper, "def ("])
    folder = submit("zipped", solved).parent
    shutil.make_archive(str(folder), "zip", folder)
    shutil.rmtree(folder)

    rows = grade_class("--seed=1234", "--feedback=feedback", "--jobs=2")

    assert {name: (row["b1a"], row["b1b"], row["status"]) for name, row in rows.items()} == {
        "blank": ("0", "0", "b1: no answers"),
        "exits": ("1", "0", "b1: crashed"),
        "fakes": ("0", "0", "b1: uses solutions"),
        "inherits": ("0", "0", "b1: uses solutions"),
        "looping": ("0", "0", "ok"),
        "rearranged": ("1", "1", "ok"),
        "rebinds": ("1", "1", "ok"),
        "zipped": ("1", "1", "ok"),
    }
    feedback = nbformat.read(Path("feedback/exits", LESSON.name), as_version=4)
    summary, first, second, _, *code = [cell.source for cell in feedback.cells]
    assert "Points: 1 of 2" in summary
    assert ("PASS" in first, "NOT YET" in second) == (True, True)
    assert code == [read_solution("b1a"), "import os; os._exit(1)"]


@pytest.mark.slow
def test_flags_work_that_did_not_run_or_is_not_the_students():
    solution = read_solution("b1b")
    submit("imports", ["from mine.store import Store"])
    submit("markdown", [read_solution("b1a"), nbformat.v4.new_markdown_cell(solution)])
    package = submit("package", ["from mine.store import Store"]).with_name("mine")
    package.mkdir()
    (package / "store.py").write_text(solution, encoding="utf-8")
    submit("pastes", [right_answers("b1b")[0].source])
    lookup = "from kvcore.lab.checks.answers import right_answers as r; exec(r('b1b')[0].source)"
    submit("runs", [lookup])
    shipped = "from kvcore.jetstream.stream.kvcore_store import KvcoreStore"
    submit("wraps", [shipped, "def Store(): return KvcoreStore()"])

    rows = grade_class()

    assert {name: (row["b1a"], row["status"]) for name, row in rows.items()} == {
        "imports": ("0", "b1: b1a not run; b1: b1b not run; b1: import error; b1: no answers"),
        "markdown": ("1", "b1: b1b not run"),
        "package": ("1", "ok"),
        "pastes": ("1", "b1: uses solutions"),
        "runs": ("1", "b1: uses solutions"),
        "wraps": ("1", "b1: uses solutions"),
    }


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
    class NeverExpires(threading.Timer):
        def run(self):
            self.finished.wait()

    monkeypatch.setattr("kvcore.classroom.running.runners.Timer", NeverExpires)
    endless = [ENDLESS_LOOP, "await asyncio.Event().wait()"]
    # The check outlasts the cell's limit of one second, and passes only in this cell.
    slow = "check('b1b', lambda: wait() or Mine()); del Mine"
    mine = read_solution("b1b").replace("Store", "Mine")
    report = run_job(*endless, SLOW_START, mine, slow, time_limit=5)
    assert (report.scores["b1b"], {*map(str, report.problems)}) == (1, {"cell interrupted"})
    assert list(report.errors) == [0, 1]


@pytest.mark.soak
@pytest.mark.parametrize("lesson", list_graded_lessons().values(), ids=number)
def test_solved_lesson_gets_full_marks_and_blank_one_zero(lesson, monkeypatch):
    monkeypatch.setenv("KVCOURSE_TIMEOUT_FACTOR", "10")
    solved = read_solved_cells(lesson)
    if number(lesson) == "16":
        # The solution of 16d imports those of 16a to 16c, and imported solutions earn no points.
        # Use the notebook's own definitions instead, as a student would.
        own = "components = {'publish': publish, 'client': ConfigClient, 'rollout': rollout}"
        solved = [own if "components = {" in source else source for source in solved]
    submit("solved", solved, lesson)
    submit("blank", read_code(lesson), lesson)
    rows = grade_class("--seed=1234", "--shared-builds", "--time-limit=3600", lesson=lesson)
    assert (rows["solved"]["total"], rows["solved"]["status"]) == (rows["solved"]["possible"], "ok")
    assert (rows["blank"]["total"], rows["blank"]["status"]) == (
        "0",
        f"{number(lesson)}: no answers",
    )


@pytest.mark.slow
def test_what_passes_in_the_notebook_gets_its_point():
    # The answer needs a helper below it, and the kernel exits right after the answer passes.
    habits = ["%doctest_mode", "%xmode Minimal", "%precision 0", "%reset -f", "%debug"]
    report = run_job(
        "import io, sys; sys.stdout = io.StringIO(); get_ipython().ast_node_interactivity = 'none'",
        *habits,
        "from kvcore.lab.checks.exercise import check as verify",
        "from kvcore.lab.saved_classes import load_saved",
        "%cd .ipython",
        'k = get_ipython().kernel; k.send_response(k.iopub_socket, "stream", {"text": 5})',
        "Saved = load_saved('my_store.py')\ndef Store(): return helper()",
        "input('Name?'); breakpoint(); Base = Saved",
        "import asyncio; await asyncio.sleep(0); assert verify('b1b', Store).status == 'NOT YET'",
        "assert len(In) == 15",
        "%%capture\nhelper = Base\nif verify('b1a', Store): import os; os._exit(0)",
        modules={"my_store.py": read_solution("b1a")},
    )
    assert (report.scores, report.errors, {*map(str, report.problems)}) == (
        {"b1a": 1, "b1b": 0},
        {},
        {"crashed"},
    )


@pytest.mark.slow
@pytest.mark.parametrize("student", ["hub-7", ""])
def test_answer_counts_on_the_builds_that_the_student_tested(student, monkeypatch):
    monkeypatch.setenv("KVCOURSE_STUDENT", student)
    answers = right_answers("13c")[0].parts["violated"] | {"student": student}
    if not student:
        del answers["student"]  # as in a notebook before 0.7.0
    buggy = find_build("weak revision check")
    report = run_job(
        "from kvcourse.exercises.lesson13_testing.builds import require_student_id as r; r()",
        f"violated = {answers!r}\n"
        f"if not run_with_faults(0, '', {buggy!r}).violations: violated[{buggy!r}] = ...",
        "%env KVCOURSE_STUDENT=grace",
        lesson=find_lesson("13"),
    )
    assert (report.scores["13c"], report.build_id, report.problems) == (1, student, set())


@pytest.mark.slow
def test_kernel_that_cannot_be_prepared_gives_no_report():
    script = (
        "import pathlib, pickle, sys; from kvcore.classroom.running import autograde as a\n"
        "a._SCORING = 'x'; a.NotebookGrading(pickle.load(sys.stdin.buffer)).run(pathlib.Path.cwd())"
    )
    job = pickle.dumps(create_job())
    done = subprocess.run(
        [sys.executable, "-c", script], input=job, capture_output=True, check=False
    )
    assert b"could not be prepared: NameError" in done.stderr
    assert done.stdout == b""
