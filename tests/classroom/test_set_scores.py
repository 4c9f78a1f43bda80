"""Scores that an instructor sets, as after an appeal."""

import shutil
from pathlib import Path

import nbformat
import pytest

from kvcore.cli.app import app
from tests.support.fake_grader import HALF, NAME, WORK, grade, read_files, read_table, refuse, write
from tests.support.platforms import CANVAS, CANVAS_WORK, ROSTER, read_marks

APPEAL = ("--student=ada", "--set-score=b1b=0,5", "--reason==A1 <b>is</b>\nright")
FEEDBACK = Path("feedback/ada", NAME)


@pytest.fixture(autouse=True)
def _grade_class(fake_runner):
    write({"class/ada.zip": HALF, "class/bob.zip": HALF, "late/ada.zip": WORK}, ".")
    grade("class", "--feedback=feedback")


def read_feedback(file=FEEDBACK):
    return "\n".join(cell.source for cell in nbformat.read(file, as_version=4).cells)


def test_set_score_shows_everywhere_survives_a_regrade_and_can_be_withdrawn(capsys):
    before = {file: file.read_bytes() for file in (Path("grades.csv"), FEEDBACK)}
    assert grade(*APPEAL) == [("ada", "1.5", "ok"), ("bob", "1", "ok")]
    assert "The student sees the reason" in capsys.readouterr().err
    assert read_table("b1b", "set_scores")[0] == (
        "0.5",
        "b1b: 0.5 instead of 0 (=A1 <b>is</b> right)",
    )
    feedback = read_feedback()
    assert all(
        it in feedback
        for it in ("Points: 1.5 of 2", "b1b: 0.5 of 1", "\n\n    =A1 <b>is</b> right")
    )

    assert grade("class", "--feedback=feedback")[0] == ("ada", "1.5", "ok")
    assert read_feedback() == feedback
    grade("--student=ada", "--withdraw-score=b1b")
    assert {file: file.read_bytes() for file in before} == before


def test_reports_new_work_beneath_a_set_score(capsys):
    grade(*APPEAL)
    assert grade("late", "--feedback=feedback")[0] == (
        "ada",
        "1.5",
        "b1: b1b changed beneath its set score",
    )
    assert "b1b: 0 -> 1, but your set score of 0.5 counts" in capsys.readouterr().err
    assert "instead of the check's 1." in read_feedback()
    assert grade(*APPEAL)[0] == ("ada", "1.5", "ok")
    assert grade("--student=ada", "--withdraw-score=b1b")[0] == ("ada", "2", "ok")


def test_absent_student_can_get_a_score():
    for file in Path().glob("grades.*"):
        file.unlink()
    write({"roster.csv": CANVAS}, ".")
    write(CANVAS_WORK, "canvas")
    grade("canvas", ROSTER, "--assignment=778")
    grade("--student=d", *APPEAL[1:], ROSTER, "--assignment=778", "--feedback=feedback")
    assert read_marks()[1004] == 2.5
    assert "Points: 0.5 of 2" in read_feedback(Path("feedback/roeal #1004", NAME))


def test_copy_of_the_folder_updates_its_own_feedback(tmp_path_factory, monkeypatch):
    original, copy = FEEDBACK.resolve(), tmp_path_factory.mktemp("copy")
    shutil.copytree(".", copy, dirs_exist_ok=True)
    monkeypatch.chdir(copy)
    grade(*APPEAL)
    assert ("Points: 1.5" in read_feedback(), "Points: 1.5" in read_feedback(original)) == (
        True,
        False,
    )


def test_other_output_leaves_the_feedback_alone():
    before = FEEDBACK.read_bytes()
    shutil.copy("grades.sqlite", "trial.sqlite")
    grade("late", "--output=trial.csv")
    grade(*APPEAL, "--output=trial.csv")
    assert FEEDBACK.read_bytes() == before


@pytest.mark.parametrize(
    ("first", "second"),
    [("a/first.csv", "grades.csv"), ("a/grades.csv", "b/grades.csv"), ("grades.csv", "b/b.csv")],
)
def test_output_in_another_folder_leaves_the_feedback_alone(first, second):
    Path("a").mkdir()
    Path("b").mkdir()
    grade("class", f"--output={first}", "--feedback=feedback")
    grade("late", f"--output={second}", "--feedback=feedback")
    before = FEEDBACK.read_bytes()
    Path("b").rename("resit")
    grade(*APPEAL, f"--output={first}")
    assert FEEDBACK.read_bytes() == before
    grade(*APPEAL, f"--output={first}", "--feedback=feedback")
    assert "Points: 1.5" in read_feedback()
    assert before in read_files().values()


def test_copy_of_the_store_updates_the_feedback_outside_its_folder():
    Path("first").mkdir()
    grade("class", "--output=first/grades.csv", "--feedback=feedback")
    shutil.copytree("first", "copy")
    grade("late", "--output=copy/grades.csv")
    assert "Points: 2 of 2" in read_feedback()
    assert b"copy" not in FEEDBACK.read_bytes()  # students don't learn the folders' names


@pytest.mark.parametrize("name", ["results/first", "results/term", "term"])
@pytest.mark.parametrize("options", [[], ["--feedback=feedback"]])
def test_output_keeps_the_feedback_outside_its_folder(name, options):
    Path("results").mkdir()
    grade("class", "--output=results/first.csv", "--feedback=feedback")
    Path("results/first.sqlite").rename(f"{name}.sqlite")
    grade(*APPEAL, f"--output={name}.csv", *options)
    feedback = FEEDBACK.read_text("utf-8")
    assert "your instructor set" in feedback
    assert "The cells that you changed" in feedback


@pytest.mark.parametrize("is_copy", [False, True])
def test_set_score_goes_to_the_feedback_folder_that_was_passed(is_copy):
    before = FEEDBACK.read_bytes()
    if is_copy:
        shutil.copytree("feedback", "final")
    grade(*APPEAL, "--feedback=final")
    feedback = read_feedback(Path("final/ada", NAME))
    assert ("Points: 1.5" in feedback, "cells that you changed" in feedback) == (True, is_copy)
    assert FEEDBACK.read_bytes() == before


def test_renamed_output_keeps_its_feedback():
    Path("grades.sqlite").rename("term.sqlite")
    grade(*APPEAL, "--output=term.csv")
    assert all(it in read_feedback() for it in ("Points: 1.5", "The cells that you changed"))


def test_edited_feedback_stops_the_change(capsys):
    write({FEEDBACK: FEEDBACK.read_bytes().replace(b"No answer", b"Sorry, no answer")}, ".")
    assert "someone has edited" in refuse(capsys, *APPEAL)


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        (APPEAL[:2], "--reason"),
        ((*APPEAL[:2], "--reason=" + "x" * 1001), "1,000 characters"),
        (APPEAL[1:], "pass --student"),
        (("class", *APPEAL), "without SUBMISSIONS"),
        ((*APPEAL, "--student=eve"), "No student is called eve"),
        ((*APPEAL, "--set-score=b1z=1"), "no exercise b1z"),
        ((*APPEAL, "--set-score=03a=1"), "no exercise 03a"),
        ((*APPEAL, "--withdraw-score=b1b"), "Either set or withdraw"),
        ((*APPEAL, "--withdraw-score=b1a"), "no set score for b1a"),
        ((*APPEAL, "--output=other.csv"), "There is no other.sqlite"),
    ],
)
def test_slip_changes_nothing(capsys, arguments, cause):
    assert cause in refuse(capsys, *arguments)


@pytest.mark.parametrize("text", ["b1a", "b1a=", "b1a=1.5", "b1a=-1", "b1a=nan", "=1"])
def test_score_is_from_0_to_1(text):
    before = read_files()
    assert app(["grade", *APPEAL, f"--set-score={text}"]) == 2
    assert read_files() == before
