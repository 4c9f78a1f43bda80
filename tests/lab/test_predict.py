import asyncio
from importlib import import_module
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from nats.js.kv import KeyValue

from kvcore.lab import outcome, predict, predictions, progress_file

OPTIONS = ["2", "3", "4"]


@pytest.fixture(autouse=True)
def reset_predictions(monkeypatch):
    monkeypatch.setenv("KVCOURSE_PROGRESS", "off")
    monkeypatch.setattr(progress_file, "_memory", {})
    monkeypatch.setattr(predictions, "_options_by_id", {})
    monkeypatch.setattr(predictions, "_widgets_by_id", {})


def test_unanswered_question_has_no_prediction(capsys):
    predict("02b", "Which revision?", OPTIONS)
    assert capsys.readouterr().out.splitlines() == [
        "Predict 02b: Which revision?",
        "  2  ·  3  ·  4",
        '  the same in Python: predict("02b", answer="2")',
    ]
    outcome("02b", revision=3)
    assert capsys.readouterr().out == "  predicted  no prediction\n  measured   revision: 3\n"


def test_prediction_is_printed_beside_named_values_and_not_scored(capsys):
    predict("02b", "Which revision?", OPTIONS)
    predict("02b", answer="2")
    predict("02b", "Which revision?", OPTIONS)
    capsys.readouterr()
    outcome("02b", last_revision=3, value=b"on")
    assert capsys.readouterr().out.splitlines() == [
        "  predicted  2",
        "  measured   last revision: 3",
        "             value: b'on'",
    ]
    assert progress_file.all_exercises() == {}


def test_second_run_reports_only_its_own_values(capsys):
    outcome("02b", revision=3)
    capsys.readouterr()
    outcome("02b", revision=4)
    assert capsys.readouterr().out.splitlines()[1:] == ["  measured   revision: 4"]


@pytest.mark.parametrize(
    ("value", "printed"),
    [
        ("acked", "acked"),
        ("", "''"),
        (None, "None"),
        (TimeoutError("nats: timeout"), "TimeoutError"),
        (KeyValue.Entry("prices", "tea", b"10", 1, None, None, None), "b'10'"),
        (object(), "object"),
    ],
)
def test_value_is_printed_readably(capsys, value, printed):
    outcome("02b", result=value)
    assert capsys.readouterr().out.splitlines()[1:] == [f"  measured   result: {printed}"]


def test_rejects_missing_value_and_missing_await():
    with pytest.raises(TypeError, match="pass what you measured"):
        outcome("02b")
    with pytest.raises(TypeError, match=r"sleep\(\) has not run. Put `await`"):
        outcome("02b", revision=asyncio.sleep(0))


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
