"""Which marks reach the sheet to upload."""

import os
import shlex
from pathlib import Path

import pytest

from kvcore.cli.app import app
from tests.support.fake_grader import (
    BLANK,
    HALF,
    NAME,
    REMOVED,
    WORK,
    build_notebook,
    grade,
    interrupt_after,
    pack,
    read_files,
    read_table,
    refuse,
    write,
)
from tests.support.platforms import CANVAS, CANVAS_WORK, MOODLE, ROSTER, moodle, read_marks

QUIZ = (ROSTER, "--assignment=778")  # worth 10 points
START = "00_start_here.ipynb"


@pytest.fixture(autouse=True)
def _write_class(fake_runner):
    write({"roster.csv": CANVAS}, ".")
    write(CANVAS_WORK)


def test_regrading_one_lesson_still_totals_the_assignment(capsys):
    grade("class", *QUIZ, "--lesson=00")
    marks = {1001: 3.33, 1002: 6.67, 1003: 6.67}
    assert read_marks() == marks
    assert "First review the status of: oneiljosé #1001, liwei #1002" in capsys.readouterr().err
    grade("class", "--student=#1001", *QUIZ)
    assert read_marks() == {1001: 3.33}
    for arguments in (["class", "--lesson=00"], ["class"], []):
        assert app(["grade", *arguments, *QUIZ]) == 0
        assert read_marks() == marks
    assert Path("grades.csv").read_text("utf-8").startswith("student,00a,b1a,b1b,total")

    grade(ROSTER, "--assignment=777")
    assert read_marks() == {1001: 1.25, 1002: 2.5}
    grade("class", "--from=canvas")
    assert read_marks() is None


def test_other_lessons_stop_the_run_until_the_assignment_is_changed(capsys):
    grade("class", *QUIZ)
    assert "has the lessons b1, and not 00" in refuse(capsys, "class", *QUIZ, "--lesson=00")
    assert "without --student" in refuse(capsys, "class", *QUIZ, "--change-lessons", "--student=b")
    assert app(["grade", *QUIZ, "--lesson=00", "--lesson=b1", "--change-lessons"]) == 1
    assert "Nobody has been graded in lesson 00" in capsys.readouterr().err
    assert app(["grade", "class", *QUIZ]) == 0
    assert read_marks()[1002] == 6.67
    grade(*QUIZ, "--change-lessons")
    assert read_marks()[1002] == 10


def test_lesson_in_which_a_student_was_never_graded_is_no_zero(capsys):
    grade("class", *QUIZ)
    write({"roeal_1004_8_a.zip": WORK}, "late")
    grade("late", *QUIZ, "--lesson=00", "--change-lessons")
    assert read_marks() == {1004: 6.67}
    assert "#1002: they were never graded in lesson 00" in capsys.readouterr().err
    write({"mail.zip": WORK}, ".")
    grade("mail.zip", "--student=#1002", *QUIZ)
    assert read_marks() == {}


@pytest.mark.parametrize("options", [[], ["--student=#1001"]])
def test_unknown_assignment_needs_its_lessons(capsys, options):
    grade("class", ROSTER, "--assignment=777")
    before = read_files()
    assert app(["grade", "class", *QUIZ, *options]) == 1
    assert "Pass each of them as --lesson" in capsys.readouterr().err
    assert read_files() == before


def test_names_an_assignment_that_shares_a_lesson(capsys):
    grade("class", ROSTER, "--assignment=777")
    grade("class", *QUIZ)
    assert "Assignment 777 has the same results in lesson b1" in capsys.readouterr().err


@pytest.mark.skipif(os.name == "nt", reason="splits a command as a POSIX shell does")
@pytest.mark.parametrize(
    ("arguments", "marks"),
    [
        (["class", "--student=a"], {1001: 5}),
        (["--student=a", "--set-score=b1b=1", "--reason=Appeal"], {1001: 10}),
        (["--forget=a"], {}),
    ],
)
def test_sheet_for_one_student_has_no_classmate(capsys, arguments, marks):
    write({"week $1.csv": CANVAS}, ".")
    grade("class", *QUIZ)
    grade(*arguments, "--roster=week $1.csv", "--assignment=Quiz")
    assert read_marks() == marks
    messages = capsys.readouterr().err
    limit = "before the next run, which removes it. It has only the row of oneiljosé #1001."
    assert (limit if marks else "has no marks to upload") in messages
    assert app(shlex.split(messages.partition("overwrites penalties on Canvas: kvcore")[2])) == 0
    assert read_marks() == marks | {1002: 10, 1003: 10}


def test_appeal_without_a_roster_warns_of_the_classs_sheet(capsys):
    grade("class", *QUIZ)
    grade("--student=a", "--set-score=b1b=1", "--reason=Appeal")
    assert "Without --student, you get the whole class's sheet" in capsys.readouterr().err


def test_student_who_was_known_only_by_number_gets_a_mark():
    write({"oral.csv": "student,oral\n#1001,1\n#1002,2\n#1003,3\n#1004,4\n", "mail.zip": HALF}, ".")
    grade("class", "--from=canvas", "--roster=oral.csv")
    grade("mail.zip", "--student=#1004")
    grade(*QUIZ)
    assert read_marks()[1004] == 5


def test_removed_exercise_and_its_set_scores_count_for_nobody(monkeypatch, capsys):
    grade("class", *QUIZ)
    for student in ("#1002", "#1004"):  # the second is absent
        grade(f"--student={student}", "--set-score=b1b=0.5", "--reason=Unclear")
    before = read_table("total", "possible", "status", "set_scores")
    monkeypatch.setenv(REMOVED, "b1b")
    grade("class", *QUIZ)
    assert "b1b: 0.5 -> none" in capsys.readouterr().err
    assert read_marks() == {1001: 10, 1002: 10, 1003: 10}
    assert read_table("possible", "status") == [*[("1", "ok")] * 3, ("1", "b1: missing")]
    monkeypatch.delenv(REMOVED)
    grade("class", *QUIZ)
    assert read_table("total", "possible", "status", "set_scores") == before


def test_results_with_different_exercises_get_no_sheet(monkeypatch, capsys):
    monkeypatch.setenv(REMOVED, "b1b")
    grade("class", *QUIZ)
    monkeypatch.delenv(REMOVED)
    grade(*QUIZ)  # all were graded alike
    assert read_marks() == {1001: 10, 1002: 10, 1003: 10}

    assert app(["grade", "class", "--student=#1002", *QUIZ]) == 1
    messages = capsys.readouterr().err
    assert "b1b: none -> 1" in messages
    assert "b1, which now has b1a, b1b: liwei #1003, oneiljosé #1001" in messages
    assert read_marks() is None
    table = read_table("b1b", "total", "possible")[:3]
    assert table == [("1", "2", "2"), ("", "1", "1"), ("", "1", "1")]
    assert "without b1b" in refuse(capsys, "--student=a", "--set-score=b1b=1", "--reason=Appeal")

    Path("grades.sqlite").unlink()
    Path("grades.xlsx").unlink()
    assert app(["grade"]) == 0
    assert read_table("b1b", "total", "possible")[:3] == table


@pytest.mark.parametrize(("old", "is_named"), [("", True), ("2.50", True), ("0.00", False)])
def test_names_the_zeros_that_moodle_may_ignore(capsys, old, is_named):
    write({"roster.csv": MOODLE.replace("No submission,2.50", f"Submitted,{old}")}, ".")
    write(moodle("Al Roe_72", work=pack({NAME: build_notebook()})), "moodle")
    write(moodle("Jo ONeil Li_71"), "moodle")
    grade("moodle", ROSTER)
    assert read_marks() == {71: 2.5, 72: 0}
    assert ("by hand for: Al Roe #72.\n" in capsys.readouterr().err) == is_named


def test_moodles_output_is_one_assignment(capsys):
    write({"roster.csv": MOODLE}, ".")
    write(moodle("Al Roe_72"), "moodle")
    grade("moodle", ROSTER)
    assert "pass its own --output" in refuse(capsys, "moodle", ROSTER, "--lesson=00")


@pytest.mark.parametrize(
    ("arguments", "exit_code"),
    [
        (["class", "--student=#1001", "--lesson=b1"], 0),
        (["--forget=#1003", "--lesson=b1"], 0),
        ([], 1),
    ],
)
def test_only_a_run_for_the_class_defines_an_assignment(capsys, arguments, exit_code):
    grade("class", "--from=canvas")
    assert app(["grade", *arguments, *QUIZ]) == exit_code
    assert read_marks() is None
    assert "each of those lessons as --lesson" in capsys.readouterr().err
    grade("class", *QUIZ, "--lesson=00")
    assert read_marks()[1002] == 6.67


@pytest.mark.parametrize("options", [QUIZ, ["--student=Roe, Al"]])
def test_new_work_in_a_lesson_that_was_not_regraded_is_pending(options):
    grade("class", *QUIZ, "--lesson=00")
    write(
        {"roeal_1004_8_a.zip": WORK, f"roeal_1004_9_{START}": build_notebook(scores={"00a": 1})},
        "late",
    )
    grade("late", *options)
    assert grade(*QUIZ)[-1] == ("roeal", "2", "00: pending")
    assert 1004 not in read_marks()
    assert app(["grade", "late", *QUIZ]) == 0
    assert read_marks()[1004] == 10


def test_interrupted_run_leaves_no_sheet_and_names_the_unreached(monkeypatch, capsys):
    grade("class", *QUIZ)
    write({"liwei_1002_8_a.zip": HALF, "oneiljosé_1001_9_a.zip": WORK}, "late")
    with monkeypatch.context() as patch:
        interrupt_after(patch, 1)
        assert app(["grade", "late", *QUIZ]) == 130
    assert read_marks() is None
    assert "Stopped before grading these students: oneiljosé #1001." in capsys.readouterr().err

    assert grade("class", *QUIZ)[2] == ("oneiljosé", "1", "b1: newer work pending")
    assert read_marks() == {1002: 5, 1003: 10}
    assert "#1001: the latest work has no result (b1: pending)" in capsys.readouterr().err
    grade("late", *QUIZ)
    assert read_marks()[1001] == 10


@pytest.mark.parametrize(
    ("work", "cause"),
    [
        (b"corrupt", "unreadable"),
        (pack({NAME: BLANK, "real.ipynb": "{"}), "unreadable"),
        (pack({NAME: build_notebook(has_failed=True)}), "failed"),
    ],
    ids=["archive", "notebook", "grader"],
)
@pytest.mark.parametrize(
    "remedy",
    [["class"], ["--set-score=b1a=1", "--set-score=b1b=0", "--reason=Agreed"]],
    ids=["earlier work", "set scores"],
)
def test_latest_work_without_a_result_gets_no_mark(capsys, work, cause, remedy):
    grade("class", *QUIZ)
    write({"oneiljosé_1001_9_a.zip": work}, "late")
    assert app(["grade", "late", *QUIZ]) == (cause == "failed")
    assert 1001 not in read_marks()
    assert f"#1001: the latest work has no result (b1: {cause})" in capsys.readouterr().err
    grade(*remedy, "--student=#1001", *QUIZ)
    assert read_marks()[1001] == 5


@pytest.mark.parametrize(
    "status",
    [
        "b1: pending",
        "b1: kernel error (killed)",
        "b1: b1a inconclusive",
        "unreadable (a.zip); b1: missing",
        "too large; b1: unedited",
        "b1: newer work unreadable",
    ],
)
def test_imported_row_without_a_result_gets_no_mark(status):
    rows = f"oneiljosé,1,0,0,1,3,{status},#1001\nliwei,0,0,0,0,3,unreadable (a.ipynb),#1002\n"
    write({"grades.csv": f"student,00a,b1a,b1b,total,possible,status,platform_number\n{rows}"}, ".")
    grade(*QUIZ, "--lesson=00")
    assert read_marks() == {1002: 0}


@pytest.mark.parametrize("file", ["grades.xlsx", "grades.csv"])
def test_table_that_is_open_in_excel_leaves_no_stale_sheet(monkeypatch, capsys, file):
    def deny(source, target):
        if Path(target).name == file:
            raise PermissionError(13, "Access is denied")
        os.replace(source, target)

    grade("class", *QUIZ)
    write({"oneiljosé_1001_9_a.zip": WORK}, "late")
    with monkeypatch.context() as patch:
        patch.setattr(Path, "replace", deny)
        assert app(["grade", "late", *QUIZ]) == 1
    assert read_marks() is None
    assert "close it, and run the grader again. The results are safe." in capsys.readouterr().err
    grade(*QUIZ)
    assert read_marks()[1001] == 10


# Canvas exports a GPA scale as letters, but Complete/Incomplete as full points or 0.
@pytest.mark.parametrize(("old", "has_sheet"), [("B+", False), ("10.00", True), ("N/A", True)])
def test_says_that_canvass_assignment_must_be_in_points(capsys, old, has_sheet):
    write({"roster.csv": CANVAS.replace("8.00", old)}, ".")
    assert app(["grade", "class", "--lesson=b1", *QUIZ]) == (not has_sheet)
    assert (read_marks() is not None, read_table("total")[0]) == (has_sheet, ("2",))
    assert "must be Points" in capsys.readouterr().err


@pytest.mark.parametrize("name", ["doe", "liwei"])
def test_student_who_is_not_in_the_sheet_is_graded_and_left_out(capsys, name):
    write({f"{name}_1009_9_a.zip": WORK})
    assert (name, "2", "not in Canvas's sheet") in grade("class", *QUIZ)
    assert read_marks() == {1001: 5, 1002: 10, 1003: 10}
    messages = capsys.readouterr().err
    assert f"It leaves out {name} #1009: not in Canvas's sheet." in messages
    assert "It leaves out those without results: roeal #1004." in messages


def test_stops_at_the_worksheet_of_another_assignment(capsys):
    write({"roster.csv": MOODLE}, ".")
    write(moodle("Al Roe_72"), "first")
    write(moodle("Al Roe_82"), "second")
    assert "its own worksheet" in refuse(capsys, "second", ROSTER)
    grade("first", ROSTER)
    assert "its own worksheet" in refuse(capsys, "second", ROSTER)


def test_stops_at_another_classs_download_and_at_a_login(capsys):
    grade("class", *QUIZ)
    write({"other/x_7_8_a.zip": WORK, "other/y_8_9_a.zip": WORK, "mail/d.zip": WORK}, ".")
    assert "lacks most of the students" in refuse(capsys, "other", *QUIZ)
    assert "--student 'roeal #1004'" in refuse(capsys, "mail")


@pytest.mark.parametrize("options", [QUIZ, ["--from=canvas", "--lesson=b1"]])
def test_number_with_another_name_stores_and_uploads_nothing(capsys, options):
    grade("class", *QUIZ)
    write({"team_1001_8_a.zip": WORK, "roeal_1004_9_a.zip": HALF}, "late")
    assert app(["grade", "late", *options]) == 1
    assert "team_1001_8_a.zip: the roster has oneiljosé #1001" in capsys.readouterr().err
    rows = grade("class", *QUIZ)
    assert rows[2:] == [("oneiljosé", "1", "b1: newer work pending"), ("roeal", "1", "ok")]
    assert read_marks() == {1002: 10, 1003: 10, 1004: 5}
    grade("class", "--student=#1001", *QUIZ)
    assert read_marks()[1001] == 5


def test_student_whose_name_has_changed_can_still_be_graded():
    grade("class", *QUIZ)
    write({"roster.csv": CANVAS.replace("O'Neil", "Kim"), "mail.zip": WORK}, ".")
    grade(*QUIZ)
    assert 1001 not in read_marks()
    assert ("oneiljosé", "1", "ok") in grade("class", "--student=#1001")
    assert ("kimjosé", "2", "ok") in grade("mail.zip", "--student=Kim, José", *QUIZ)
    assert app(["grade", "class", *QUIZ]) == 1
    grade(*QUIZ)
    assert read_marks()[1001] == 10


@pytest.mark.parametrize(("name", "number"), [("Al Kim", ""), ("Jo O'Neil_Li", "#72")])
def test_mailed_work_takes_the_new_name_on_moodle(name, number, capsys):
    write({"roster.csv": MOODLE, "first.zip": HALF, "second.zip": WORK}, ".")
    grade("first.zip", "--student=Al Roe", ROSTER, "--feedback=feedback")
    write({"roster.csv": MOODLE.replace("Al Roe", name)}, ".")
    grade("second.zip", f"--student={name} {number}".strip(), ROSTER, "--feedback=feedback")
    messages = capsys.readouterr().err
    assert f"Al Roe #72 is now {name} #72." in messages
    assert f"{Path('feedback/Al Roe #72', NAME)} has the student's former name" in messages
    grade(ROSTER)
    assert read_marks() == {72: 2.5}


@pytest.mark.parametrize(
    ("names", "cause"),
    [
        ({71: "Di Fox", 72: "Ed Ng", 73: "Fay Oz"}, "Most names differ"),
        ({71: "Jo Li", 72: "Ed Ng", 73: "Cy Wu", 74: "Al Roe"}, "the roster has Al Roe #74"),
        ({71: "Jo Li", 72: "Cy Wu", 73: "Al Roe"}, "the roster has Al Roe #73"),
    ],
)
def test_sheet_of_another_site_renames_no_student(names, cause, capsys):
    write(moodle("Jo Li_71", "Al Roe_72", "Cy Wu_73", work=HALF), "download")
    grade("download")
    rows = [f"Participant {number},{name},Submitted,,10,Yes,-,-," for number, name in names.items()]
    write({"roster.csv": "\n".join([MOODLE.splitlines()[0], *rows]), "mail.zip": WORK}, ".")
    assert cause in refuse(capsys, "mail.zip", f"--student={names[72]} #72", ROSTER)


def test_moodle_may_reveal_the_names_after_an_anonymous_worksheet():
    write({"roster.csv": MOODLE.replace("Full name", "Other")}, ".")
    write(moodle("Participant_71", "Participant_72", work=HALF), "hidden")
    write(moodle("Jo_71", "Al_72"), "revealed")
    grade("hidden", ROSTER)
    write({"mail.zip": WORK}, ".")
    rows = [("Al", "2", "ok"), ("Jo", "2", "ok")]
    assert grade("revealed") == grade("mail.zip", "--student=Jo") == rows


def test_result_under_another_name_is_not_uploaded():
    write({"team_1004_9_a.zip": WORK})
    grade("class", "--from=canvas")
    grade(*QUIZ)
    assert list(read_marks()) == [1001, 1002, 1003]


@pytest.mark.parametrize(
    ("name", "is_same"), [("roealjr", True), ("roealiii", True), ("roealan", False)]
)
def test_suffix_is_no_difference(name, is_same):
    write({f"{name}_1004_9_a.zip": WORK})
    assert app(["grade", "class", "--lesson=b1", *QUIZ]) == (not is_same)
    assert (1004 in read_marks()) == is_same
