"""The handout, the layouts of submissions, and invalid arguments."""

import json
import zipfile

import pytest
import yaml

from kvcore.classroom import submissions
from kvcore.classroom.submissions import SubmissionError, read_lesson
from kvcore.cli.app import app
from kvcore.lessons import lessons, locate

NOTEBOOK = json.dumps({"cells": [{"cell_type": "code", "source": ["x = 1"]}]})


def write_archive(path, files):
    with zipfile.ZipFile(path, "w") as archive:
        for name, text in files.items():
            archive.writestr(name, text)
    return path


def test_handout_has_no_outputs_and_grades_the_chosen_lessons(tmp_path):
    assert app(["handout", str(tmp_path), "--lesson=3", "--lesson=b1"]) == 0
    for lesson in lessons():
        cells = json.loads((tmp_path / locate(lesson)).read_bytes())["cells"]
        assert not any(cell.get("outputs") for cell in cells)
    workflow = yaml.safe_load((tmp_path / ".github/workflows/classroom.yml").read_text())
    commands = [step.get("run", "") for step in workflow["jobs"]["grade"]["steps"]]
    assert any("--lesson=03 --lesson=b1\n" in command for command in commands)
    assert app(["handout", str(tmp_path)]) == 1


@pytest.mark.parametrize("separator", ["/", "\\"])
def test_reads_nested_notebook_and_its_modules_from_work_zip(tmp_path, separator):
    files = {"work/a.ipynb": NOTEBOOK, "work/helper.py": "", "../escape.py": "", ".old/a.ipynb": ""}
    files = {name.replace("/", separator): text for name, text in files.items()}
    write_archive(tmp_path / "work.zip", files)
    submitted = read_lesson(tmp_path, "a.ipynb")
    assert (submitted.cells, submitted.modules) == (["x = 1"], {"helper.py": b""})


@pytest.mark.parametrize(
    ("files", "status"),
    [
        ({}, "missing"),
        ({"old/a.ipynb": NOTEBOOK, "new/a.ipynb": NOTEBOOK}, "ambiguous"),
        ({"a.ipynb": NOTEBOOK * 100}, "too large"),
        *[
            ({"a.ipynb": text}, "unreadable")
            for text in ("", "[]", "{}", '{"cells": [1]}', b"\xff")
        ],
    ],
)
def test_reports_bad_submission(tmp_path, monkeypatch, files, status):
    monkeypatch.setattr(submissions, "MAX_SUBMISSION_BYTES", 1000)
    with pytest.raises(SubmissionError, match=status):
        read_lesson(write_archive(tmp_path / "ada.zip", files), "a.ipynb")


@pytest.mark.slow
def test_flags_every_submission_with_a_duplicate_id(tmp_path, capsys):
    for name in ("Ada", "grace"):
        (tmp_path / name).mkdir()
    write_archive(tmp_path / "ada.zip", {})
    assert app(["grade", str(tmp_path), "--lesson=b1", "--output=-"]) == 0
    assert capsys.readouterr().out.splitlines()[1:] == [
        "Ada,0,0,0,2,b1: missing; duplicate ID (Ada)",
        "ada,0,0,0,2,b1: missing; duplicate ID (ada.zip)",
        "grace,0,0,0,2,b1: missing",
    ]


def test_ignores_link_to_another_students_notebook(tmp_path):
    (tmp_path / "a.ipynb").write_text(NOTEBOOK)
    (tmp_path / "ada").mkdir()
    (tmp_path / "ada/a.ipynb").symlink_to("../a.ipynb")
    with pytest.raises(SubmissionError, match="missing"):
        read_lesson(tmp_path / "ada", "a.ipynb")


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--lesson=99"], ["--student=ada", "--feedback=."]])
def test_invalid_arguments_leave_earlier_grades_alone(tmp_path, monkeypatch, options):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "grades.csv").write_text("earlier")
    assert app(["grade", ".", *options]) != 0
    assert (tmp_path / "grades.csv").read_text() == "earlier"
