"""Copying the lessons to a learner's folder never overwrites an answer."""

import errno
import json
import os
import re
import shutil
from pathlib import Path

import nbformat
import pytest

from kvcore.lesson_copies import copy_lessons, reset_lesson
from kvcore.lessons import COURSE, find_lesson


@pytest.fixture
def folders(tmp_path):
    course, work = tmp_path / "course", tmp_path / "work"
    course.mkdir()
    (course / "00_start_here.ipynb").write_text("zero")
    (course / "01_put_get.ipynb").write_text("one")
    (course / "notes.txt").write_text("not a lesson")
    return course, work


def test_first_copy_includes_all_lessons(folders):
    course, work = folders
    assert copy_lessons(work, course) == []
    assert sorted(p.name for p in work.glob("*.ipynb")) == [
        "00_start_here.ipynb",
        "01_put_get.ipynb",
    ]


@pytest.mark.skipif(os.name == "nt", reason="Windows has no such modes")
def test_only_the_learner_can_open_a_new_folder(folders):
    course, work = folders
    copy_lessons(work, course)
    assert work.stat().st_mode & 0o777 == 0o700


def test_linked_files_are_copied(tmp_path):
    copy_lessons(tmp_path)
    links = set()
    for lesson in tmp_path.rglob("*.ipynb"):
        for cell in nbformat.read(lesson, as_version=4).cells:
            if cell.cell_type == "markdown":
                targets = re.findall(r"\]\((?!https?:)([^)#]+)", cell.source)
                links |= {
                    (lesson.parent / name).relative_to(tmp_path).as_posix() for name in targets
                }
    assert links >= {"glossary.ipynb", "conclusion.ipynb", "examples/recipes.py"}
    existing = [link for link in sorted(links) if (COURSE / link).exists()]  # see test_navigation
    missing = [link for link in existing if not (tmp_path / link).exists()]
    assert not missing, f"List {missing} in course/handout.txt."


@pytest.mark.parametrize("name", ["glossary.ipynb", "examples/recipes.py"])
def test_edited_page_or_example_is_preserved(folders, name):
    course, work = folders
    (course / "examples").mkdir()
    (course / name).write_text("first edition")
    copy_lessons(work, course)
    (work / name).write_text("my notes")
    (course / name).write_text("second edition")
    copy_lessons(work, course)
    assert (work / name).read_text() == "my notes"
    assert (work / name.replace(".", ".new.")).read_text() == "second edition"


def test_a_second_copy_leaves_an_edited_lesson_alone(folders):
    course, work = folders
    copy_lessons(work, course)
    (work / "01_put_get.ipynb").write_text("my answer")
    assert copy_lessons(work, course) == []
    assert (work / "01_put_get.ipynb").read_text() == "my answer"


def test_update_is_saved_next_to_edited_copy_and_reported_once(folders):
    course, work = folders
    copy_lessons(work, course)
    (work / "01_put_get.ipynb").write_text("my answer")
    (course / "01_put_get.ipynb").write_text("one, second edition")
    (notice,) = copy_lessons(work, course)
    assert "01_put_get.new.ipynb" in notice
    assert (work / "01_put_get.ipynb").read_text() == "my answer"
    assert (work / "01_put_get.new.ipynb").read_text() == "one, second edition"
    assert copy_lessons(work, course) == []


@pytest.mark.parametrize("is_edited", [False, True])
@pytest.mark.parametrize("action", ["update", "reset"])
def test_work_in_an_update_is_backed_up(folders, action, is_edited):
    course, work = folders
    copy_lessons(work, course)
    (work / "01_put_get.ipynb").write_text("my answer")
    (course / "01_put_get.ipynb").write_text("second edition")
    copy_lessons(work, course)
    if is_edited:
        (work / "01_put_get.new.ipynb").write_text("my new answer")
    if action == "update":
        (course / "01_put_get.ipynb").write_text("third edition")
        copy_lessons(work, course)
    else:
        reset_lesson(find_lesson("01", course), work)
    backups = [path.read_text() for path in work.glob("*.new.old-*.ipynb")]
    assert backups == (["my new answer"] if is_edited else [])


def test_an_updated_lesson_replaces_an_untouched_copy(folders):
    course, work = folders
    copy_lessons(work, course)
    (course / "01_put_get.ipynb").write_text("one, second edition")
    (notice,) = copy_lessons(work, course)
    assert "updated" in notice
    assert (work / "01_put_get.ipynb").read_text() == "one, second edition"


def test_full_disk_preserves_old_copy_until_next_update(folders, monkeypatch):
    course, work = folders
    copy_lessons(work, course)
    (course / "01_put_get.ipynb").write_text("one, second edition")

    def is_full(path, _text, **_options):
        path.touch()
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as disk:
        disk.setattr(Path, "write_bytes", is_full)
        with pytest.raises(OSError, match="No space"):
            copy_lessons(work, course)
    assert (work / "01_put_get.ipynb").read_text() == "one"
    (notice,) = copy_lessons(work, course)
    assert "updated" in notice
    assert not list(work.glob(".part.*"))


def test_lesson_that_a_failed_save_emptied_is_left_for_jupyter_to_recover(folders):
    course, work = folders
    copy_lessons(work, course)
    (work / "01_put_get.ipynb").write_text("")
    (notice,) = copy_lessons(work, course)
    assert notice.endswith("--fresh 01")
    assert (work / "01_put_get.ipynb").read_text() == ""


@pytest.mark.parametrize(
    "damage", ["", "[]", '{"01_put_get.ipynb": []}', pytest.param("[" * 10**6, id="deep")]
)
def test_damaged_file_never_costs_an_edit(folders, damage):
    course, work = folders
    copy_lessons(work, course)
    (work / ".copied.json").write_text(damage)
    assert copy_lessons(work, course) == []

    for edit in ("my answer", f"{damage} "):
        (work / ".copied.json").write_text(damage)
        (work / "01_put_get.ipynb").write_text(edit)
        (notice,) = copy_lessons(work, course)
        assert "kept your edits" in notice
        assert (work / "01_put_get.ipynb").read_text() == edit


def test_deleted_lesson_is_restored(folders):
    course, work = folders
    copy_lessons(work, course)
    (work / "01_put_get.ipynb").unlink()
    copy_lessons(work, course)
    assert (work / "01_put_get.ipynb").read_text() == "one"


def notebook(source: str, **metadata: str) -> str:
    cell = {"cell_type": "markdown", "source": source, "metadata": {}}
    return json.dumps({"cells": [cell], "metadata": metadata, "nbformat": 4, "nbformat_minor": 5})


def test_a_lesson_that_was_only_opened_counts_as_unchanged(folders):
    course, work = folders
    (course / "01_put_get.ipynb").write_text(notebook("old"))
    copy_lessons(work, course)
    opened = json.loads(notebook("old", kernel="Python 3.11.7"))
    opened["cells"].append({"cell_type": "code", "source": []})  # Shift+Enter in the last cell
    (work / "01_put_get.ipynb").write_text(json.dumps(opened))
    (course / "01_put_get.ipynb").write_text(notebook("new"))
    notices = copy_lessons(work, course)
    assert len(notices) == 1
    assert json.loads((work / "01_put_get.ipynb").read_text()) == json.loads(notebook("new"))


def test_reset_backs_up_each_previous_copy(folders):
    course, work = folders
    copy_lessons(work, course)
    for answer in ("first try", "second try"):
        (work / "01_put_get.ipynb").write_text(answer)
        reset_lesson(find_lesson("01", course), work)
        assert (work / "01_put_get.ipynb").read_text() == "one"
    kept = sorted(p.read_text() for p in work.glob("01_put_get.old-*.ipynb"))
    assert kept == ["first try", "second try"]


def test_no_shipped_setting_turns_the_token_off_or_allows_root():
    for path in (COURSE / "jupyter").rglob("*.json"):
        text = path.read_text().lower()
        assert "token" not in text
        assert "allow_root" not in text


def test_outputs_are_stripped_and_do_not_count_as_edits(folders):
    course, work = folders
    cell = nbformat.v4.new_code_cell("1 + 1", execution_count=1)
    cell.outputs = [nbformat.v4.new_output("execute_result", {"text/plain": "2"})]
    nbformat.write(nbformat.v4.new_notebook(cells=[cell]), course / "00_start_here.ipynb")
    copy_lessons(work, course)
    mine = nbformat.read(work / "00_start_here.ipynb", as_version=4)
    assert (mine.cells[0].outputs, mine.cells[0].execution_count) == ([], None)
    shutil.copyfile(course / "00_start_here.ipynb", work / "00_start_here.ipynb")  # as if run
    cell.source = "2 + 2"
    nbformat.write(nbformat.v4.new_notebook(cells=[cell]), course / "00_start_here.ipynb")
    (notice,) = copy_lessons(work, course)
    assert "updated" in notice
