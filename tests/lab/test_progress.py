import errno
import json
import os
import re
from pathlib import Path

import pytest

import kvcourse
from kvcore import lessons
from kvcore.lab import check, hint, progress, progress_file
from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise import get
from kvcore.lab.exercise_modules import list_exercise_ids
from kvcore.lesson_copies import MANIFEST


@pytest.fixture
def file(tmp_path, monkeypatch):
    path = tmp_path / "kept" / ".progress.json"
    monkeypatch.setenv("KVCOURSE_PROGRESS", str(path))
    return path


@pytest.fixture
def folders(tmp_path, monkeypatch):
    monkeypatch.delenv("KVCOURSE_PROGRESS", raising=False)

    def stand_in(name):
        folder = tmp_path / name
        folder.mkdir(parents=True, exist_ok=True)
        monkeypatch.setattr(progress_file, "NOTEBOOK_FOLDER", folder)
        return folder

    return stand_in


@pytest.fixture
def course(tmp_path, monkeypatch):
    """Provide a notebook for every exercise, even if the real course has dropped some."""
    (tmp_path / lessons.EXTRAS).mkdir()
    for kind, digit, _ in list_exercise_ids():
        prefix = {"b": "build_", "x": "extras/extra_"}.get(kind, kind)
        (tmp_path / f"{prefix}{digit}_lesson.ipynb").touch()
    monkeypatch.setattr(lessons, "COURSE", tmp_path)
    return tmp_path


def test_attempts_hints_and_the_first_pass_are_kept(file):
    progress_file.add_attempt("02a", passed=False)
    progress_file.add_attempt("02a", passed=True)
    first = progress_file.exercise("02a").passed
    progress_file.add_attempt("02a", passed=True)
    progress_file.save_hint("02a", 2)
    progress_file.save_hint("02a", 1)
    kept = json.loads(file.read_text())
    assert kept["version"] == 1
    assert kept["exercises"]["02a"] == {
        "attempts": 2,  # passing again is not an attempt
        "hint": 2,
        "passed": first,
        "check_version": 1,
    }
    assert first.endswith("Z")


def test_two_lessons_may_write_the_same_file(file):
    progress_file.add_attempt("01a", passed=True)
    kept = json.loads(file.read_text())
    kept["exercises"]["02b"] = {"attempts": 5, "hint": 0, "passed": ""}
    file.write_text(json.dumps(kept))
    progress_file.add_attempt("01a", passed=True)
    assert progress_file.exercise("02b").attempts == 5


def test_save_leaves_no_temporary_files(file):
    progress_file.add_attempt("01a", passed=True)
    assert [each.name for each in file.parent.iterdir()] == [".progress.json"]


@pytest.mark.parametrize(
    "damage", ["{", "[]", '{"version": 7}', "\x00", pytest.param("[" * 10**6, id="deep")]
)
def test_corrupt_file_is_backed_up_and_reset(file, damage):
    file.parent.mkdir()
    file.write_text(damage)
    assert progress_file.exercise("01a").attempts == 0
    progress_file.add_attempt("01a", passed=False)
    assert progress_file.exercise("01a").attempts == 1
    assert file.with_suffix(".old-1.json").read_text() == damage


def test_ignores_values_of_wrong_type(file):
    file.parent.mkdir()
    wrong = {"version": 1, "exercises": {"01a": {"attempts": "x"}, "01b": 3}, "predictions": []}
    file.write_text(json.dumps(wrong))
    assert (
        progress_file.exercise("01a")
        == progress_file.exercise("01b")
        == progress_file.ExerciseProgress()
    )
    assert progress_file.prediction("01a") == ""


def test_wrong_field_loses_no_other(file):
    file.parent.mkdir()
    state = {"attempts": "x", "hint": 2, "passed": "2027", "check_version": [], "later": 1}
    score = {"survived": None, "best": 40}
    stored = {"version": 1, "exercises": {"01a": state}, "scores": {"b5": score}}
    file.write_text(json.dumps(stored))
    assert progress_file.exercise("01a") == progress_file.ExerciseProgress(0, 2, "2027")
    assert progress_file.score("b5") == progress_file.Score(best=40)


def test_overlapping_saves_leave_a_whole_file(file, monkeypatch):
    def write_while_another_kernel_saves(path, content):
        monkeypatch.setattr(Path, "write_bytes", write)
        write(path, content)
        progress_file.save_hint("02a", 1)

    write = Path.write_bytes
    monkeypatch.setattr(Path, "write_bytes", write_while_another_kernel_saves)
    progress_file.save_hint("01a", 2)
    assert json.loads(file.read_text())["exercises"]["01a"]["hint"] == 2
    assert [each.name for each in file.parent.iterdir()] == [".progress.json"]


def test_new_progress_is_fsynced_before_it_replaces_the_old(file, monkeypatch):
    progress_file.save_hint("01a", 1)
    old, synced = file.read_bytes(), []
    monkeypatch.setattr(os, "fsync", lambda it: synced.append((os.fstat(it), file.read_bytes())))
    progress_file.save_hint("01a", 2)
    new = file.stat()
    assert [(it.st_ino, it.st_size, text) for it, text in synced] == [
        (new.st_ino, new.st_size, old)
    ]


def test_unwritable_directory_falls_back_to_memory(tmp_path, monkeypatch):
    (tmp_path / "file").write_text("")
    monkeypatch.setenv("KVCOURSE_PROGRESS", str(tmp_path / "file" / "under" / "it"))
    progress_file.add_attempt("01a", passed=True)
    assert progress_file.exercise("01a").attempts == 1


def test_progress_is_saved_after_full_disk_recovers(file, monkeypatch):
    progress_file.add_attempt("01a", passed=False)
    with monkeypatch.context() as full:
        full.setattr(Path, "write_bytes", raise_disk_full)
        progress_file.add_attempt("01a", passed=False)
        progress_file.save_hint("01a", 2)
        assert progress_file.exercise("01a") == progress_file.ExerciseProgress(2, 2, "", 0)
    progress_file.add_attempt("01a", passed=False)
    assert json.loads(file.read_text())["exercises"]["01a"]["attempts"] == 3
    assert [each.name for each in file.parent.iterdir()] == [".progress.json"]


@pytest.mark.parametrize(
    ("method", "problem"), [("read_bytes", "read"), ("write_bytes", "written")]
)
def test_changes_during_a_failure_are_added_to_the_file(file, monkeypatch, capsys, method, problem):
    progress_file.add_attempt("03a", passed=False)
    progress_file.save_score("b5", progress_file.Score(best=40))
    before = file.read_bytes()
    with monkeypatch.context() as failing:
        failing.setattr(Path, method, raise_disk_full)
        progress_file.add_attempt("03a", passed=True)
        progress_file.save_score("b5", progress_file.Score(survived=2, best=2))
        progress(3)
    assert f"passed.\n.progress.json cannot be {problem}," in capsys.readouterr().out
    assert {it: it.read_bytes() for it in file.parent.iterdir()} == {file: before}

    other_kernel = json.loads(before) | {"predictions": {"02.next": "4"}}
    other_kernel["exercises"]["02a"] = {"attempts": 1, "passed": "2027"}
    file.write_text(json.dumps(other_kernel))
    progress(3)
    assert "cannot" not in capsys.readouterr().out
    stored = json.loads(file.read_bytes())
    passes = {key: it["attempts"] for key, it in stored["exercises"].items() if it["passed"]}
    assert passes == {"02a": 1, "03a": 2}
    assert stored["predictions"] == {"02.next": "4"}
    assert (stored["scores"]["b5"]["survived"], stored["scores"]["b5"]["best"]) == (2, 40)


def raise_disk_full(*_given, **_named):
    raise OSError(errno.ENOSPC, "No space left on device")


def test_off_keeps_everything_in_memory(monkeypatch, tmp_path):
    monkeypatch.setenv("KVCOURSE_PROGRESS", "off")
    monkeypatch.setattr(progress_file, "_memory", {})
    monkeypatch.setattr(progress_file, "NOTEBOOK_FOLDER", tmp_path)
    progress_file.add_attempt("01a", passed=True)
    assert progress_file.exercise("01a").passed
    assert list(tmp_path.iterdir()) == []


def test_progress_file_is_found_from_the_notebooks_folder(folders):
    here = folders("mine")
    (here / MANIFEST).write_text("{}")
    folders("mine/deeper")
    assert progress_file.path() == here / ".progress.json"
    course = folders("clone/course")
    (course.parent / "pyproject.toml").write_text("")
    wanted = course.parent / "work" / ".progress.json"
    assert progress_file.path() == wanted
    folders("clone/work/deeper")
    assert progress_file.path() == wanted
    unrelated = folders("work/unrelated")
    assert progress_file.path() == unrelated / ".progress.json"


def test_progress_lists_what_was_tried(file, capsys, sample_course):
    check("90a", lambda number: 2 * number)
    check("90b", lambda number: 0, lambda number: 0)
    hint("90b")
    capsys.readouterr()
    progress(90)
    assert capsys.readouterr().out.splitlines()[1:] == [
        "Exercise  Status    Attempts  Hints",
        "90a       ✓ passed  1         0",
        "90b       … tried   1         2",
    ]


def read_status(capsys):
    capsys.readouterr()
    progress("90")
    return re.search(r"90a +\S (\w+)", capsys.readouterr().out)[1]


def test_changed_check_asks_for_a_recheck_and_keeps_the_record(
    file, capsys, sample_course, monkeypatch
):
    check("90a", lambda number: 2 * number)
    first = progress_file.exercise("90a").passed
    check("90a", lambda number: 0)  # Breaking an answer on purpose doesn't undo its pass.
    assert read_status(capsys) == "passed"

    monkeypatch.setitem(kvcourse.CHECK_VERSIONS, "90a", 2)
    assert read_status(capsys) == "recheck"
    progress("90")
    assert capsys.readouterr().out.startswith("0 of 2 exercises passed.\nRecheck 90a: ")
    check("90a", lambda number: 0)
    assert read_status(capsys) == "recheck"
    check("90a", lambda number: 2 * number)
    assert read_status(capsys) == "passed"
    assert progress_file.exercise("90a") == progress_file.ExerciseProgress(4, 1, first, 2)


def test_pass_without_a_version_counts_until_the_check_rejects(file, capsys, sample_course):
    file.parent.mkdir()
    state = {"attempts": 1, "hint": 0, "passed": "2027-01-04T12:00:00Z"}
    file.write_text(json.dumps({"version": 1, "exercises": {"90a": state}}))
    hint("90a")
    assert read_status(capsys) == "passed"
    check("90a", lambda number: 0)
    assert read_status(capsys) == "recheck"
    assert progress_file.exercise("90a").passed == state["passed"]


def test_check_versions_name_exercises():
    assert set(kvcourse.CHECK_VERSIONS) <= set(list_exercise_ids())


def test_merge_takes_the_place_from_the_newer_work(file):
    progress_file.add_attempt("03a", passed=True)
    exported = progress_file.load_progress()
    file.unlink()
    progress_file.add_attempt("00a", passed=True)
    progress_file.merge_progress(exported)
    assert progress_file.latest_attempt() == "03a"
    progress_file.add_attempt("05a", passed=False)
    progress_file.merge_progress(exported)
    assert progress_file.latest_attempt() == "05a"


@pytest.mark.parametrize("lesson", ["99", "b", 99])
def test_progress_rejects_an_unknown_lesson(file, lesson):
    with pytest.raises(LookupError, match="no lesson"):
        progress(lesson)


@pytest.mark.parametrize(
    ("passed", "tried", "suggested"),
    [
        ("", "", "00a"),
        ("00a", "04b", "04b"),
        ("04b", "", "05a"),
        ("b1a 02a", "", "02b"),  # the latest attempt counts, not the furthest
        ("07b", "", "00a"),  # finish the part first
        ("08a", "", "08b"),
        ("00a x1a", "", "01a"),
        ("00a", "04b x2a", "04b"),  # back to the place, which need not be a pass
        ("b4c", "", "x3a"),
        ("b4c x3a", "", "x3b"),
        ("b3c b4c x3a x3b x3c", "", "b5a"),
        ("b4c", "b5a", "b5a"),
    ],
)
@pytest.mark.usefixtures("course")
def test_progress_suggests_the_next_exercise_of_the_current_part(
    file, capsys, passed, tried, suggested
):
    for name in (*passed.split(), *tried.split()):
        progress_file.add_attempt(name, passed=name in passed)
    progress()
    assert f"Next: exercise {suggested}" in capsys.readouterr().out


def test_stored_place_in_an_extra_leads_back_to_the_latest_pass(file):
    file.parent.mkdir()
    times = {"03a": "2027-01-02", "b1a": "2027-01-01", "b2a": "", "x1a": "2027-01-03"}
    exercises = {name: {"attempts": 1, "passed": time} for name, time in times.items()}
    file.write_text(json.dumps({"version": 1, "latest": "x1a", "exercises": exercises}))
    assert progress_file.latest_attempt() == "03a"


def test_progress_accepts_a_lesson_without_exercises(file, course, capsys):
    (course / "89_sharding.ipynb").touch()
    progress("89")
    assert capsys.readouterr().out == "Lesson 89 has no exercises.\n"


@pytest.mark.parametrize("is_installed", [True, False], ids=["installed", "browser"])
def test_progress_omits_a_removed_lesson(file, course, capsys, monkeypatch, is_installed):
    if not is_installed:
        monkeypatch.setattr(lessons, "COURSE", course / "missing")
        monkeypatch.setattr(progress_file, "NOTEBOOK_FOLDER", course)
    progress_file.add_attempt("10a", passed=False)
    (course / "10_lesson.ipynb").unlink()
    progress()
    assert "10a" not in capsys.readouterr().out
    progress("10")  # the learner may still have a copy
    assert "tried" in capsys.readouterr().out


def test_progress_counts_by_part(file, course, capsys):
    progress_file.add_attempt("07a", passed=True)
    progress_file.add_attempt("08a", passed=False)
    progress()
    _, _, first, second, *others = capsys.readouterr().out.splitlines()
    total = sum(exercise_id < "08" for exercise_id in list_exercise_ids())
    assert re.fullmatch(rf"Part I: .* 1 of {total}", first)
    assert re.fullmatch(r"Part II: .* 0 of \d+ +08a", second)
    assert len(others) == 3


@pytest.mark.slow
@pytest.mark.parametrize("steps", ["b1a b1b", "b3a b3b b3c", "b4a b4b b4c"])
def test_pass_counts_for_the_steps_that_the_check_repeats(file, steps):
    *earlier, last = steps.split()
    progress_file.add_attempt(earlier[0], passed=False)
    assert not check(last, None)
    assert not progress_file.exercise(earlier[0]).passed
    assert check(last, *right_answers(last)[0].ordered(get(last).names))
    assert all(progress_file.exercise(step).passed for step in earlier)
    assert progress_file.exercise(earlier[0]).attempts == 1
    assert progress_file.latest_attempt() == last
