"""Ask the learner to predict an experiment's result, then show what was measured.

`predict` stores the answer, and `outcome` prints it next to the measured result. Cells never block
on an answer; a skipped question shows "no prediction".

`outcome` never maps the values to an option, because learners edit the cells that measure them.
"""

import inspect
from textwrap import indent
from typing import Any

from nats.js.kv import KeyValue

from kvcore.lab import progress_file
from kvcore.lab.checks.feedback import print_message
from kvcore.viz.figure import has_widgets

NO_PREDICTION = "no prediction"
MEASURED_LABEL = "  measured   "

_options_by_id: dict[str, tuple[str, ...]] = {}
_widgets_by_id: dict[str, Any] = {}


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


def outcome(prediction_id: str, **values: object) -> None:
    """Print your prediction next to the values that this run measured, one per line.

    Underscores in names become spaces. An exception is shown as its class, and a bucket's entry as
    its value.

    Raises:
        TypeError: There is no value, or one of them was not awaited.

    Example:
        >>> outcome("demo", value_survives=True)
    """
    if not values:
        raise TypeError(f"pass what you measured, as in outcome({prediction_id!r}, revision=3)")
    if coroutines := [value for value in values.values() if inspect.iscoroutine(value)]:
        for coroutine in coroutines:
            coroutine.close()  # or Python would warn about it in a later cell
        raise TypeError(f"{coroutines[0].__name__}() has not run. Put `await` before it.")
    lines = [f"{name.replace('_', ' ')}: {_format_value(value)}" for name, value in values.items()]
    print_message(f"  predicted  {progress_file.prediction(prediction_id) or NO_PREDICTION}")
    print_message(MEASURED_LABEL + indent("\n".join(lines), " " * len(MEASURED_LABEL)).lstrip())


def _format_value(value: object) -> str:
    if isinstance(value, KeyValue.Entry):
        return repr(value.value)
    if isinstance(value, BaseException) or str(value) == object.__repr__(value):
        return type(value).__name__
    return str(value) or repr(value)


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
