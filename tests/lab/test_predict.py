from importlib import import_module
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from kvcore.cluster import Cluster
from kvcore.lab import outcome, predict, predictions, progress_file
from kvcore.lab.predictions import ExpectedOutcome

OPTIONS = ["2", "3", "4"]


@pytest.fixture(autouse=True)
def reset_predictions(monkeypatch):
    monkeypatch.setenv("KVCOURSE_PROGRESS", "off")
    monkeypatch.setattr(progress_file, "_memory", {})
    monkeypatch.setattr(predictions, "_options_by_id", {})
    monkeypatch.setattr(predictions, "_first_results", {})
    monkeypatch.setattr(predictions, "_widgets_by_id", {})
    monkeypatch.setattr(
        predictions,
        "outcomes",
        lambda _lesson: {"02b": ExpectedOutcome("3", len)},
    )


def test_unanswered_question_has_no_prediction(capsys):
    predict("02b", "Which revision?", OPTIONS)
    assert capsys.readouterr().out.splitlines() == [
        "Predict 02b: Which revision?",
        "  2  ·  3  ·  4",
        '  the same in Python: predict("02b", answer="2")',
    ]
    outcome("02b", [7, 8, 9])
    assert capsys.readouterr().out == "  predicted  no prediction\n  happened   3\n"


def test_prediction_is_compared_with_outcome(capsys):
    predict("02b", "Which revision?", OPTIONS)
    predict("02b", answer="2")
    predict("02b", "Which revision?", OPTIONS)
    capsys.readouterr()
    outcome("02b", [7, 8, 9])
    assert capsys.readouterr().out.splitlines() == [
        "  predicted  2",
        "  happened   3  (not as predicted)",
    ]


def test_correct_prediction_is_reported_but_not_scored(capsys):
    predict("02b", "Which revision?", OPTIONS, answer="3")
    capsys.readouterr()
    outcome("02b", [7, 8, 9])
    assert "3  (as predicted)" in capsys.readouterr().out
    assert progress_file.all_exercises() == {}


def test_a_cell_that_runs_twice_in_one_cluster_keeps_its_first_comparison(capsys, monkeypatch):
    predict("02b", "Which revision?", OPTIONS, answer="3")
    outcome("02b", [7, 8, 9])
    capsys.readouterr()
    outcome("02b", [7])
    said = capsys.readouterr().out
    assert "3  (as predicted)" in said
    assert "this time  1." in said
    monkeypatch.setattr(Cluster, "opened_count", Cluster.opened_count + 1)
    outcome("02b", [7, 8])
    assert "2  (not as predicted)" in capsys.readouterr().out


def test_reports_unexpected_outcome(capsys):
    outcome("02b", [7])
    assert "explains another outcome: 3." in capsys.readouterr().out


def test_rejects_invalid_or_premature_answer():
    with pytest.raises(ValueError, match="run the cell that asks 02b first"):
        predict("02b", answer="3")
    with pytest.raises(ValueError, match="'7' is not one of 2, 3, 4"):
        predict("02b", "Which revision?", OPTIONS, answer="7")


@pytest.fixture
def display(monkeypatch):
    """Pretend to run in a kernel, and return a mock of IPython's `display`."""
    import_module("kvcore.lab.prediction_widget")  # its imports must not see the fake shell
    monkeypatch.delenv("KVCOURSE_WIDGETS", raising=False)
    monkeypatch.setattr("IPython.get_ipython", lambda: SimpleNamespace(kernel=None))
    monkeypatch.setattr("IPython.display.display", mock := Mock())
    return mock


def test_choice_is_saved_confirmed_and_restored(display):
    predict("02b", "Which revision?", OPTIONS)
    widget = predictions._widgets_by_id["02b"]
    assert widget.choice == ""
    widget.choice = "3"
    assert progress_file.prediction("02b") == widget.saved == "3"
    predict("02b", "Which revision?", OPTIONS)
    assert "<strong>3</strong>" in display.call_args.args[0]["text/html"]
