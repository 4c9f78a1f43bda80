"""The store of results, the files that are generated from it, and the import of older tables."""

import _thread
import json
import os
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from threading import Event

import pytest

from kvcore.classroom.gradebook import store
from kvcore.classroom.gradebook.results import GradingStage, LessonResult
from kvcore.classroom.gradebook.tables import format_status
from kvcore.classroom.problems import parse_problem
from kvcore.classroom.running import runners
from kvcore.cli.app import app
from kvcore.lessons import find_lesson
from tests.support import fake_grader
from tests.support.fake_grader import (
    BLANK,
    HALF,
    NAME,
    SOLVED,
    WORK,
    build_notebook,
    grade,
    pack,
    read_files,
    read_table,
    refuse,
    start_grader,
    write,
)

pytestmark = pytest.mark.usefixtures("fake_runner")

FEEDBACK = Path("feedback/ada", NAME)
NO_ANSWERS = build_notebook(problems=[{"kind": "no answers"}])
EARLIER = """student,03a,b1a,b1b,total,possible,status,platform_number,oral
0012,0.667,1,0,1.667,3,unreadable (a.pdf); b1: timeout,,A
li,0,0,0,0,3,03: missing; b1: unedited,#1,
li,1,1,1,2.5,3,ok,#2,B
"""
RESAVED = """\ufeffLab 1;;;;;;;;\r
Student;03a;b1a;b1b;total;possible;status;platform_number;oral\r
0012;0,667;1;0;1,667;3;"unreadable (a.pdf); b1: timeout";;A\r
;;;;;;;;\r
li;0;0;0;0;3;"03: missing; b1: unedited";#1;\r
li;1;1;1;2,5;3;ok;#2;B\r
"""


def test_lessons_are_added_week_by_week():
    write({"ada.zip": WORK})
    write({f"bob/{find_lesson('03').name}": build_notebook(scores={"03a": 2 / 3})}, "week2")
    grade()
    assert app(["grade", "week2"]) == app(["grade", "week2", "--lesson=03"]) == 0
    assert Path("grades.csv").read_text("utf-8").splitlines() == [
        "student,03a,b1a,b1b,total,possible,status",
        "ada,0,1,1,2,3,03: missing",
        "bob,0.667,0,0,0.667,3,b1: missing",
    ]


def test_older_work_replaces_a_result_only_for_a_stated_student(capsys):
    write({"class/ada.zip": HALF, "late/ada.zip": WORK}, ".")
    grade()
    assert grade("late") == [("ada", "2", "ok")]
    assert grade() == [("ada", "2", "b1: other work not counted (superseded)")]
    messages = capsys.readouterr().err
    assert "b1b: 0 -> 1" in messages
    assert "kept the earlier result, because later work has superseded this" in messages
    assert grade("class", "--student=ada") == [("ada", "1", "ok")]
    assert "b1b: 1 -> 0" in capsys.readouterr().err
    assert grade("late") == [("ada", "1", "b1: other work not counted (superseded)")]


def test_work_that_was_graded_as_the_wrong_students_can_be_forgotten(capsys):
    write({"class/ada.zip": pack({NAME: BLANK}), "class/bob.zip": HALF, "mail.zip": WORK}, ".")
    assert app(["grade", "class", "--lesson=b1", "--lesson=03"]) == 0
    grade("mail.zip", "--student=ada", "--feedback=feedback")
    assert "without SUBMISSIONS" in refuse(capsys, "class", "--forget=ada")
    assert "no such results" in refuse(capsys, "--forget=eve")
    assert grade("--forget=ada") == [("ada", "0", "b1: missing"), ("bob", "1", "ok")]
    messages = capsys.readouterr().err
    assert "b1a: 1 -> none" in messages
    assert f"{FEEDBACK} is outdated" in messages
    assert app(["grade", "--forget=ada"]) == 0
    assert read_table("student", "total") == [("bob", "1")]


def test_regrade_updates_the_feedback_unless_it_was_edited(capsys):
    write({"class/ada.zip": HALF, "late/ada.zip": WORK}, ".")
    grade("class", "--feedback=feedback")
    grade("late")
    assert "Points: 2 of 2" in FEEDBACK.read_text("utf-8")
    edited = FEEDBACK.read_bytes().replace(b"Points: 2", b"Well done: 2")
    write({FEEDBACK: edited}, ".")
    grade("class", "--student=ada")
    assert f"{FEEDBACK} is outdated" in capsys.readouterr().err
    assert FEEDBACK.read_bytes() == edited


def test_canvass_file_ids_tell_which_work_is_later():
    for folder, content in (("6", WORK), ("5", HALF), ("7", HALF), ("8", WORK)):
        write({f"ada_1_{folder}_a.zip": content}, folder)
    assert [grade(folder, "--from=canvas")[0][1] for folder in "65786"] == list("22122")
    assert read_table("status") == [("ok",)]


@pytest.mark.parametrize(
    ("files", "exit_code", "status"),
    [
        ({"00_start_here.ipynb": SOLVED}, 0, "ok"),
        ({"a.txt": ""}, 0, "b1: newer work unreadable; unreadable (ada.zip/a.txt)"),
        ({"answers.ipynb": SOLVED}, 0, "b1: other work not counted (unused)"),
        ({NAME: BLANK}, 0, "b1: other work not counted (unedited)"),
        (
            {NAME: NO_ANSWERS},
            0,
            "b1: other work not counted (no answers)",
        ),
        ({NAME: build_notebook(has_failed=True)}, 1, "b1: newer work failed"),
        (
            {NAME: build_notebook(problems=[{"kind": "inconclusive", "subject": "b1a"}])},
            1,
            "b1: newer work failed",
        ),
    ],
)
def test_absent_work_and_failures_replace_nothing(capsys, files, exit_code, status):
    write({"class/ada.zip": WORK, "late/ada.zip": pack(files), "late/bob.zip": WORK}, ".")
    grade("class", "--feedback=feedback")
    feedback = FEEDBACK.read_bytes()
    assert app(["grade", "late", "--lesson=b1", "--feedback=feedback"]) == exit_code
    assert read_table("total", "status") == [("2", status), ("2", "ok")]
    assert "b1: kept the earlier result" in capsys.readouterr().err
    assert FEEDBACK.read_bytes() == feedback


def test_failure_of_docker_replaces_nothing(monkeypatch):
    def fail(job):
        raise runners.RunnerError("Docker has failed")

    write({"ada.zip": WORK})
    grade()
    write({"ada.zip": HALF, "bob.zip": WORK})
    monkeypatch.setattr(fake_grader, "run_job", fail)
    assert app(["grade", "class", "--lesson=b1"]) == 1
    assert read_table("total", "status") == [("2", "b1: newer work pending"), ("0", "b1: pending")]


def test_ctrl_c_does_not_wait_for_the_running_job(monkeypatch):
    def interrupt(job):
        _thread.interrupt_main()  # as on Windows, this doesn't end the wait for a lock
        waits.append(stopped.wait(60))

    stopped, waits = Event(), []
    write({"ada.zip": WORK})
    monkeypatch.setattr(fake_grader, "run_job", interrupt)
    assert (app(["grade", "class", "--lesson=b1"]), waits) == (130, [])
    stopped.set()


def test_regrade_names_a_dropped_seed(capsys):
    write({"ada.zip": WORK})
    grade("class", "--seed=7", "--seed=8")
    grade("class", "--seed=9", "--seed=8", "--seed=7")
    assert "--seed" not in capsys.readouterr().err
    grade("class", "--seed=8")
    assert "b1: the earlier result had --seed 9 --seed 7, and" in capsys.readouterr().err


def test_names_the_results_of_other_checks(monkeypatch, capsys):
    write({"ada.zip": WORK, "bob.zip": WORK})
    grade()
    monkeypatch.setattr("kvcore.classroom.fingerprint.hash_checks", lambda: "other")
    grade("class", "--student=ada")
    assert "may change their scores: bob." in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "status"), [([], "13: no student ID"), (["--shared-builds"], "ok")]
)
def test_flags_shared_and_missing_ids_in_lesson_13(options, status):
    for name, build_id in zip("abcd", ["x", "X", "y", ""], strict=True):
        write({f"{name}/{find_lesson('13').name}": build_notebook(build_id=build_id)})
    assert app(["grade", "class", "--lesson=13", *options]) == 0
    assert read_table("status") == [*[("13: shared ID (x)",)] * 2, ("ok",), (status,)]


@pytest.mark.parametrize("file", ["grades.csv", "grades.xlsx", FEEDBACK])
def test_never_overwrites_an_edited_file(capsys, monkeypatch, file):
    write({"ada.zip": WORK})
    grade("class", "--feedback=feedback")
    edited = Path(file).read_bytes().replace(b"Points: 2", b"Points: 3") + b"\n"
    write({file: edited}, ".")
    assert str(file) in refuse(capsys, "class", "--feedback=feedback")

    Path(file).unlink()
    run = fake_grader.run_job
    monkeypatch.setattr(fake_grader, "run_job", lambda job: write({file: edited}, ".") or run(job))
    assert app(["grade", "class", "--lesson=b1", "--feedback=feedback"]) == 1
    assert Path(file).read_bytes() == edited


def test_feedback_may_be_viewed_and_an_earlier_releases_is_backed_up():
    earlier = json.dumps({"cells": [], "metadata": {}})
    write({FEEDBACK: earlier, "class/ada.zip": WORK}, ".")
    grade("class", "--feedback=feedback")
    viewed = json.loads(FEEDBACK.read_bytes())
    viewed["metadata"]["kernelspec"] = {}
    write({FEEDBACK: json.dumps(viewed), "class/ada.zip": HALF}, ".")
    grade("class", "--feedback=feedback", "--output=-")
    assert "Points: 1 of 2" in FEEDBACK.read_text("utf-8")
    assert [path.read_text("utf-8") for path in Path().rglob("*.old-*")] == [earlier]


@pytest.mark.skipif(os.name == "nt", reason="files inherit their folder's permissions")
def test_only_the_owner_can_read_the_results():
    write({"grades.csv": EARLIER, "class/ada.zip": WORK}, ".")
    grade("class", "--feedback=feedback")
    written = [*Path().glob("grades*"), Path("feedback"), *Path("feedback").rglob("*")]
    assert [path.stat().st_mode & 0o077 for path in written] == [0] * 7


def test_standard_output_equals_the_table_and_stores_nothing(capsys):
    write({"ada.zip": WORK, "bob.zip": HALF})
    before = read_files()
    assert app(["grade", "class", "--lesson=b1", "--output=-"]) == 0
    assert read_files() == before
    grade("class", "--jobs=2")
    assert capsys.readouterr().out == Path("grades.csv").read_text("utf-8")


def test_status_of_a_long_file_name_can_be_read_again():
    write({"ada.zip": pack({"a" * 3000 + ".pdf": ""})})
    assert grade() == grade() == [("ada", "0", f"unreadable (ada.zip/{'a' * 180}; b1: missing")]


def test_status_fits_in_a_cell():
    result = LessonResult(GradingStage.GRADED, {}, [parse_problem(f"{n:0200}") for n in range(700)])
    assert len(format_status({"b1": result}, ["b1"])) == 30_000


@pytest.mark.parametrize(
    "arguments",
    [
        ["."],
        ["class", "--output=class"],
        ["class", "--output=grades.xlsx"],
        ["class", "--output=class/ada.zip"],
        ["class", "--output=notes.csv"],
        ["class", "--roster=grades.csv"],
        ["class", "--assignment=1"],
        ["class", "--change-lessons"],
        ["class/ada.zip"],
        ["grades.csv"],
        ["class", "--feedback=class/feedback"],
    ],
)
def test_invalid_arguments_change_nothing(capsys, arguments):
    write({"grades.csv": EARLIER, "notes.csv": "a,b", "class/ada.zip": WORK}, ".")
    assert refuse(capsys, *arguments).startswith("kvcore grade: ")


@pytest.mark.parametrize("press_ctrl_c", [False, True])
def test_waits_for_a_locked_store_until_ctrl_c(monkeypatch, press_ctrl_c):
    def react(message):
        messages.append(message)
        if press_ctrl_c:
            raise KeyboardInterrupt
        viewer.close()

    messages = []
    write({"ada.zip": WORK})
    grade()
    monkeypatch.setattr(store, "_LOCK_ATTEMPT_SECONDS", 0)
    monkeypatch.setattr(store, "print_message", react)
    with closing(sqlite3.connect("grades.sqlite", isolation_level=None)) as viewer:
        viewer.executescript("BEGIN; SELECT * FROM students")
        assert app(["grade"]) == (130 if press_ctrl_c else 0)
    assert messages == [
        "Waiting for another grader or a database viewer to release grades.sqlite. Ctrl-C stops."
    ]


def test_older_download_from_canvas_keeps_the_status():
    blank = pack({NAME: NO_ANSWERS})
    write({"class/a_1_5_a.zip": WORK, "late/a_1_6_a.zip": blank}, ".")
    rows = [grade(folder, "--from=canvas") for folder in ("class", "late", "class")]
    assert rows[2] == [("a", "2", "b1: other work not counted (no answers)")]


def test_good_resubmission_ends_the_wait_for_a_corrupt_one():
    write({"class/ada.zip": "corrupt", "late/ada.zip": WORK}, ".")
    assert grade("class", "--lesson=03")[0][2] == "unreadable (ada.zip); 03: missing; b1: missing"
    assert grade("late", "--lesson=03") == [("ada", "2", "03: missing")]


def test_damaged_store_is_left_alone(capsys):
    write({"grades.sqlite": "x" * 1000, "class/ada.zip": WORK}, ".")
    assert "Cannot use the results in" in refuse(capsys)


@pytest.mark.parametrize("earlier", [EARLIER, RESAVED], ids=["unchanged", "resaved"])
def test_imports_the_table_of_an_earlier_release_once(capsys, earlier):
    write({"grades.csv": earlier, "late/li_1_5_a.zip": WORK}, ".")
    assert app(["grade"]) == 0
    expected = [line.rpartition(",")[0] for line in EARLIER.replace("2.5", "3").splitlines()]
    assert Path("grades.csv").read_text("utf-8").splitlines() == expected
    messages = capsys.readouterr().err
    assert "stay only there: oral" in messages
    assert "The edited total of li #2" in messages
    assert [total for _, total, _ in grade("late", "--from=canvas")] == ["1.667", "2", "3"]
    assert [path.read_bytes() for path in Path().glob("*.old-*")] == [earlier.encode()]


def test_import_skips_a_row_of_averages(capsys):
    write({"grades.csv": EARLIER + "Average,0.556,0.667,0.333,1.556,3,,,\n"}, ".")
    assert app(["grade"]) == 0
    assert read_table("student") == [("0012",), ("li",), ("li",)]
    assert "Skipped the totals: Average" in capsys.readouterr().err


def test_import_keeps_rows_with_the_same_id():
    write({"grades.csv": "student,b1a,b1b,total,possible,status\n" + "a,1,0,1,2,ok\n" * 2}, ".")
    write({"a.zip": WORK})
    assert grade() == [("a", "2", "ok"), ("copy 2 of a", "1", "ok")]


@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [
        ("0.667", "667", "0012: 03a is '667'"),
        ("0.667", "", "0012: 03a is ''"),
        ("0012", "2.0270E+17", "the ID '2.0270E+17'"),
        ("#2", "2", "the ID 'li 2'"),
        ("0012", "12", "dropped the leading zeros"),
    ],
)
def test_damaged_table_is_not_imported(capsys, old, new, cause):
    write({"grades.csv": EARLIER.replace(old, new), "class/0012.zip": WORK}, ".")
    assert cause in refuse(capsys)


def test_student_option_restores_leading_zeros():
    write({"grades.csv": EARLIER.replace("0012", "12"), "class/0012.zip": WORK}, ".")
    assert [row[:2] for row in grade("class", "--student=0012")][:2] == [
        ("0012", "2.667"),
        ("li", "0"),
    ]


@pytest.mark.slow
def test_concurrent_graders_keep_each_others_results():
    write({"grades.csv": EARLIER}, ".")
    for folder in "abc":
        write({f"{folder}{n}.zip": WORK for n in range(30)}, folder)
    with ThreadPoolExecutor() as pool:
        assert (
            list(pool.map(lambda it: start_grader(it, "--lesson=b1").returncode, "abc")) == [0] * 3
        )
    assert read_table("b1b").count(("1",)) == 91
