"""Copying the lessons to a learner's folder never overwrites an answer."""

import errno
import json
import os
import re
import shutil
from pathlib import Path

import nbformat
import pytest

from kvcore import released_hashes
from kvcore.lesson_copies import copy_lessons, hash_content, read_manifest, reset_lesson
from kvcore.lessons import COURSE, find_lesson


def notebook(source: str, **metadata: str) -> str:
    cell = {"cell_type": "markdown", "source": source, "metadata": {}}
    return json.dumps({"cells": [cell], "metadata": metadata, "nbformat": 4, "nbformat_minor": 5})


def publish(original, text):
    original.write_text(notebook(text) if original.suffix == ".ipynb" else text)


def read(file):
    text = file.read_text()
    return json.loads(text)["cells"][0]["source"] if text.startswith('{\n "cells"') else text


def read_backups(work):
    return {path.relative_to(work).as_posix(): read(path) for path in work.rglob("*.old-*")}


@pytest.fixture
def folders(tmp_path, monkeypatch):
    released = {hash_content(notebook(it).encode())[:16] for it in ("one", "second edition")}
    monkeypatch.setattr(released_hashes, "_read_prefixes", lambda: released)
    course, work = tmp_path / "course", tmp_path / "work"
    course.mkdir()
    publish(course / "00_start_here.ipynb", "zero")
    publish(course / "01_put_get.ipynb", "one")
    publish(course / "notes.txt", "not a lesson")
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
    publish(course / name, "first edition")
    copy_lessons(work, course)
    (work / name).write_text("my notes")
    publish(course / name, "second edition")
    copy_lessons(work, course)
    assert read(work / name) == "my notes"
    assert read(work / name.replace(".", ".new.")) == "second edition"


def test_a_second_copy_leaves_an_edited_lesson_alone(folders):
    course, work = folders
    copy_lessons(work, course)
    (work / "01_put_get.ipynb").write_text("my answer")
    assert copy_lessons(work, course) == []
    assert read(work / "01_put_get.ipynb") == "my answer"


def test_update_is_saved_next_to_edited_copy_and_reported_once(folders):
    course, work = folders
    copy_lessons(work, course)
    (work / "01_put_get.ipynb").write_text("my answer")
    publish(course / "01_put_get.ipynb", "one, second edition")
    (notice,) = copy_lessons(work, course)
    assert "01_put_get.new.ipynb" in notice
    assert read(work / "01_put_get.ipynb") == "my answer"
    assert read(work / "01_put_get.new.ipynb") == "one, second edition"
    assert copy_lessons(work, course) == []


@pytest.mark.parametrize("is_edited", [False, True])
@pytest.mark.parametrize("action", ["update", "reset"])
def test_work_in_an_update_is_backed_up(folders, action, is_edited):
    course, work = folders
    copy_lessons(work, course)
    (work / "01_put_get.ipynb").write_text("my answer")
    publish(course / "01_put_get.ipynb", "second edition")
    copy_lessons(work, course)
    if is_edited:
        (work / "01_put_get.new.ipynb").write_text("my new answer")
    if action == "update":
        publish(course / "01_put_get.ipynb", "third edition")
        messages = copy_lessons(work, course)
    else:
        messages = reset_lesson(find_lesson("01", course), work)
    backup = "01_put_get.new.old-1.ipynb"
    assert read_backups(work).get(backup) == ("my new answer" if is_edited else None)
    assert (backup in messages[-1]) == is_edited


@pytest.mark.parametrize("name", ["01_put_get", "01_put_get.new"])
@pytest.mark.parametrize("action", ["update", "reset"])
def test_answer_from_the_original_outlives_a_reset_of_the_checkout(folders, action, name):
    course, work = folders
    copy_lessons(work, course)
    if name.endswith(".new"):
        (work / "01_put_get.ipynb").write_text("another answer")
    publish(course / "01_put_get.ipynb", "my answer")
    copy_lessons(work, course)
    publish(course / "01_put_get.ipynb", "one")
    lesson = find_lesson("01", course)
    report = " ".join(
        copy_lessons(work, course) if action == "update" else reset_lesson(lesson, work)
    )
    (backup,) = (
        Path(path).name for path, text in read_backups(work).items() if text == "my answer"
    )
    assert backup == f"{name}.old-1.ipynb"
    assert backup in report
    assert "not edited" not in report


def test_forks_backups_are_hidden_kept_once_and_reported_in_one_line(folders):
    course, work = folders
    for edition in "ababa":
        for original in course.glob("*.ipynb"):
            publish(original, edition)
        messages = copy_lessons(work, course)
    assert read_backups(work) == {
        f".outdated/{name}.old-{n}.ipynb": edition
        for name in ("00_start_here", "01_put_get")
        for n, edition in enumerate("ab", 1)
    }
    assert [message.count(".old-2") for message in messages] == [0, 0, 2]


@pytest.mark.parametrize("damage", ["", "[]", '{"cells": [1]}', f"<<<<<<< ours\n{notebook('a')}"])
@pytest.mark.parametrize("copy", [None, notebook("one"), "my answer"])
def test_invalid_original_replaces_nothing(folders, damage, copy):
    course, work = folders
    copy_lessons(work, course)
    manifest, target = read_manifest(work), work / "01_put_get.ipynb"
    target.unlink() if copy is None else target.write_text(copy)
    (course / target.name).write_text(damage)
    (notice,) = copy_lessons(work, course)
    assert notice.startswith(f"{course / target.name} is not a valid notebook")
    assert [it.read_text() for it in work.glob("01*")] == ([copy] if copy else [])
    assert read_manifest(work) == manifest


def test_an_updated_lesson_replaces_an_untouched_copy(folders):
    course, work = folders
    copy_lessons(work, course)
    publish(course / "01_put_get.ipynb", "one, second edition")
    (notice,) = copy_lessons(work, course)
    assert notice.endswith("updated (you had not edited it)")
    assert read(work / "01_put_get.ipynb") == "one, second edition"
    assert not read_backups(work)


def test_full_disk_preserves_old_copy_until_next_update(folders, monkeypatch):
    course, work = folders
    copy_lessons(work, course)
    publish(course / "01_put_get.ipynb", "one, second edition")

    def is_full(path, _text, **_options):
        path.touch()
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as disk:
        disk.setattr(Path, "write_bytes", is_full)
        with pytest.raises(OSError, match="No space"):
            copy_lessons(work, course)
    assert read(work / "01_put_get.ipynb") == "one"
    (notice,) = copy_lessons(work, course)
    assert "updated" in notice
    assert not list(work.glob(".part.*"))


def test_lesson_that_a_failed_save_emptied_is_left_for_jupyter_to_recover(folders):
    course, work = folders
    copy_lessons(work, course)
    (work / "01_put_get.ipynb").write_text("")
    (notice,) = copy_lessons(work, course)
    assert notice.endswith("--fresh 01")
    assert read(work / "01_put_get.ipynb") == ""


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
        assert read(work / "01_put_get.ipynb") == edit


def test_deleted_lesson_is_restored(folders):
    course, work = folders
    copy_lessons(work, course)
    (work / "01_put_get.ipynb").unlink()
    copy_lessons(work, course)
    assert read(work / "01_put_get.ipynb") == "one"


def test_a_lesson_that_was_only_opened_counts_as_unchanged(folders):
    course, work = folders
    (course / "01_put_get.ipynb").write_text(notebook("one"))
    copy_lessons(work, course)
    opened = json.loads(notebook("one", kernel="Python 3.11.7"))
    opened["cells"].append({"cell_type": "code", "source": []})  # Shift+Enter in the last cell
    (work / "01_put_get.ipynb").write_text(json.dumps(opened))
    (course / "01_put_get.ipynb").write_text(notebook("new"))
    notices = copy_lessons(work, course)
    assert len(notices) == 1
    assert json.loads((work / "01_put_get.ipynb").read_text()) == json.loads(notebook("new"))


def test_reset_backs_up_each_previous_copy(folders):
    course, work = folders
    copy_lessons(work, course)
    for answer in ("first try", "second try", "first try"):
        (work / "01_put_get.ipynb").write_text(answer)
        reset_lesson(find_lesson("01", course), work)
        assert read(work / "01_put_get.ipynb") == "one"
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
    assert copy_lessons(work, course)[0].endswith("updated")
