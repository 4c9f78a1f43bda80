"""Ask the learner to predict an experiment's result, then compare it with the outcome.

`predict` stores the answer, and `outcome` prints it next to the measured result. Cells never block
on an answer; a skipped question shows "no prediction".

A cell passes raw measurements to `outcome`, so that its code does not reveal the answer. `OUTCOMES`
in the lesson's `experiments.py` maps each prediction ID to an `ExpectedOutcome`, which converts the
measurements to an option and names the option that the lesson explains. If a run has a different
result (another seed, or cells run out of order), `outcome` prints a note.
"""

from collections.abc import Callable
from typing import Any

from kvcore.cluster import Cluster
from kvcore.lab import progress_file
from kvcore.lab.checks.exercise_modules import import_experiments
from kvcore.lab.checks.feedback import print_message
from kvcore.structs import FrozenStruct
from kvcore.viz.figure import has_widgets

NO_PREDICTION = "no prediction"
UNEXPLAINED = "  the text   explains another outcome: {}. Does this cell use the lesson's seed,"
UNEXPLAINED_END = "             and did the setup and this section's cells run once each, in order?"


class ExpectedOutcome(FrozenStruct):
    """The option that a lesson's text explains; `reads` turns measured values into an option."""

    text: str
    reads: Callable[..., object] = str


_options_by_id: dict[str, tuple[str, ...]] = {}
_widgets_by_id: dict[str, Any] = {}
_first_results: dict[str, tuple[int, str]] = {}  # (Cluster.opened_count, result), by ID


def predict(
    prediction_id: str,
    question: str = "",
    options: list[str] | tuple[str, ...] = (),
    *,
    answer: str | None = None,
) -> None:
    """Ask for a prediction with radio buttons, or as text if widgets are unavailable.

    Pass `answer` to record a prediction from code.

    Raises:
        ValueError: `answer` is not one of the options, or the question has not been asked yet.

    Example:
        >>> predict("demo", "Does the value survive a crash?", ["yes", "no"])
        >>> predict("demo", answer="yes")
    """
    if options:
        _options_by_id[prediction_id] = tuple(options)
    choices = _options_by_id.get(prediction_id, ())
    if answer is not None:
        if not choices:
            raise ValueError(f"run the cell that asks {prediction_id} first")
        if answer not in choices:
            raise ValueError(f"{answer!r} is not one of {', '.join(choices)}")
        progress_file.save_prediction(prediction_id, answer)
        if widget := _widgets_by_id.get(prediction_id):
            widget.choice = answer
    if question:
        _show_question(prediction_id, question, choices)


def outcome(prediction_id: str, *measured: object) -> None:
    """Print your prediction next to the measured result.

    The lesson converts `measured` to one of the options; for your own questions, pass the option
    itself. Rerunning a cell on the same cluster often changes the result, so the prediction is
    always compared with the first run.

    Example:
        >>> outcome("demo", "yes")
    """
    expected = outcomes(prediction_id[:2]).get(prediction_id)
    latest = str(expected.reads(*measured) if expected else measured[0])
    opened, happened = _first_results.get(prediction_id, (-1, ""))
    if opened != Cluster.opened_count:
        happened = latest
        _first_results[prediction_id] = (Cluster.opened_count, latest)
    predicted = progress_file.prediction(prediction_id) or NO_PREDICTION
    ending = (
        ""
        if predicted == NO_PREDICTION
        else "as predicted"
        if predicted == happened
        else "not as predicted"
    )
    print_message(f"  predicted  {predicted}")
    print_message(f"  happened   {happened}{ending and f'  ({ending})'}")
    if latest != happened:
        print_message(
            f"  this time  {latest}. The cell's first run changed the cluster; to start over,"
        )
        print_message("             run the cell that opens it.")
    if expected and happened != expected.text:
        print_message(UNEXPLAINED.format(expected.text))
        print_message(UNEXPLAINED_END)


def outcomes(lesson: str) -> dict[str, ExpectedOutcome]:
    """Return the expected outcomes of a lesson such as "06", by prediction ID."""
    return getattr(import_experiments(lesson), "OUTCOMES", {})


def _show_question(prediction_id: str, question: str, options: tuple[str, ...]) -> None:
    text = "\n".join(
        (
            f"Predict {prediction_id}: {question}",
            "  " + "  ·  ".join(options),
            f'  the same in Python: predict("{prediction_id}", answer="{options[0]}")',
        )
    )
    if not has_widgets():
        print_message(text)
        return
    from kvcore.lab.prediction_widget import PredictionWidget

    widget = PredictionWidget(question=question, options=[str(option) for option in options])
    _widgets_by_id[prediction_id] = widget
    widget.show(prediction_id, text)
