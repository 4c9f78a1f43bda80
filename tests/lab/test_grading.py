"""The grading helpers detect defective exercises."""

import json

import pytest
from msgspec.structs import replace

from kvcore.lab.checks.feedback import Rejected, passed
from kvcore.lab.exercise_modules import import_exercise
from tests.support import grading, wrong_answers

pytestmark = pytest.mark.usefixtures("sample_course")


@pytest.fixture(autouse=True)
def use_sample_wrong_answers(monkeypatch):
    monkeypatch.setattr(wrong_answers, "PACKAGE", "tests.support.sample.wrong_answers")


def cell(text, *tags, kind="code"):
    return {
        "cell_type": kind,
        "metadata": {"tags": list(tags)},
        "source": text.splitlines(keepends=True),
    }


STUBS = [
    cell("# Lesson 90\n\nSome prose.", kind="markdown"),
    cell("%precision 3"),
    cell("from kvcore.lab import check\nkv = await something()"),
    cell(
        'FACTOR = 2\n\n\ndef double(number: Number) -> int:\n    """Twice."""\n    ...', "exercise"
    ),
    cell('check("90a", double)'),
    cell('def there(number):\n    """There."""\n    ...', "exercise"),
    cell('def back(number):\n    """Back."""\n    ...', "exercise"),
    cell('check("90b", there, back)'),
]


@pytest.fixture
def notebook(tmp_path):
    file = tmp_path / "90_doubles.ipynb"
    file.write_text(json.dumps({"cells": STUBS, "nbformat": 4, "nbformat_minor": 5}))
    return file


def test_hint_mismatch_reports_expected_and_actual(monkeypatch):
    assert all(each.ok for each in grading.grade_wrong("90"))
    module = import_exercise("90a")
    verdict = Rejected("None", "a number", hint="returns_none").to_verdict()
    monkeypatch.setattr(module, "check", replace(module.check, check=lambda *_: verdict))
    grade = grading.grade_wrong("90")[0]
    assert not grade.ok
    assert "wanted 90a.squares, got 90a.returns_none" in str(grade)


def test_a_check_that_passes_everything_is_caught(monkeypatch):
    module = import_exercise("90a")
    monkeypatch.setattr(module, "check", replace(module.check, check=lambda *_: passed()))
    grades = grading.grade_wrong("90")
    assert [each.got for each in grades][:3] == ["PASS"] * 3
    assert not any(each.ok for each in grades[:3])


def test_gaps_lists_missing_wrong_answers(monkeypatch):
    assert grading.find_gaps("90") == ["90b has 1 wrong answers of 3"]
    module = import_exercise("90a")
    texts = {**module.check.wrong, "new": "Nobody reads this."}
    monkeypatch.setattr(module, "check", replace(module.check, wrong=texts))
    assert "90a: no wrong answer meets the hint 'new'" in grading.find_gaps("90")


@pytest.mark.parametrize("approach", [0, 1])
def test_solve_replaces_only_stub_cells(notebook, approach):
    target = notebook.with_name("solved.ipynb")
    before = notebook.read_text()
    assert grading.solve(notebook, target, approach) == ["90a", "90b"]
    cells = ["".join(each["source"]) for each in json.loads(target.read_text())["cells"]]
    assert notebook.read_text() == before
    assert cells[:3] == ["".join(each["source"]) for each in STUBS[:3]]
    space = {}
    for text in cells[3:]:
        if not text.startswith("check"):
            exec(text, space)
    assert space["FACTOR"] == 2
    assert space["double"](21) == 42
    assert space["back"](space["there"](7)) == 7
    assert grading.stubs_of(target).keys() == {"90a", "90b"}
    assert not any(each.ok for each in grading.grade_stubs(target))


def test_detects_leaked_solution_regardless_of_whitespace(notebook):
    assert grading.find_leaks(notebook, "90") == []
    leaky = [*STUBS, cell("def f(n):\n        doubled = _twice(  number)\n        return doubled")]
    notebook.write_text(json.dumps({"cells": leaky}))
    assert grading.find_leaks(notebook, "90") == ["90a double_multiply"]
