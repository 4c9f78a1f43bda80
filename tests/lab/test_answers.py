"""Loading marked answers from an exercise file."""

import runpy
from types import SimpleNamespace

import pytest

from kvcore.lab.checks import answers


@pytest.fixture
def write_exercise(tmp_path, monkeypatch):
    def write(source, *names):
        path = tmp_path / "a_example.py"
        path.write_text(f"from kvcore.lab.checks.answers import solution\n{source}", "utf-8")
        module = SimpleNamespace(**runpy.run_path(str(path)), check=SimpleNamespace(names=names))
        monkeypatch.setattr(answers, "import_exercise", lambda _: module)

    return write


@pytest.mark.parametrize(
    ("marked", "printed"),
    [
        ("@solution\ndef x_a():\n    return x_a", "def x():\n    return x"),
        ("@solution(\n    part='x'\n)\nclass XA: ...", "class x: ..."),
        ("@solution\n@staticmethod\ndef x_a(): ...", "@staticmethod\ndef x(): ..."),
        ("x_a = solution('é', part='x')  # why", "x = 'é'  # why"),
        ("x_a = solution(\n    [\n        1,\n    ]\n)", "x = [\n    1,\n]"),
        ("x_a = solution(\n    1\n    + 2\n)", "x = (\n    1\n    + 2\n)"),
    ],
)
def test_source_has_notebook_names_and_no_markers(write_exercise, marked, printed):
    write_exercise(marked, "x")
    assert [answer.source for answer in answers.right_answers("90a")] == [printed + "\n"]


@pytest.mark.parametrize(("part", "error"), [("", "needs `part`"), ("x", "twice")])
def test_rejects_inconsistent_parts(write_exercise, part, error):
    marked = f"solution(1, approach='both', part={part!r})"
    write_exercise(f"a = {marked}\nb = {marked}", "x", "y")
    with pytest.raises(ValueError, match=error):
        answers.right_answers("90a")


def test_rejects_incomplete_solution(write_exercise):
    write_exercise("x_alone = solution(1, part='x')", "x", "y")
    with pytest.raises(ValueError, match="x_alone"):
        answers.right_answers("90a")


def test_solution_includes_methods_inherited_from_earlier_exercises():
    for answer in answers.right_answers("b4c"):
        assert answer.source.count("class ") == answer.source.count("def election_timeout") == 1
        assert {"on_request_vote", "on_vote_reply"} <= vars(answer.parts["Elections"]).keys()
