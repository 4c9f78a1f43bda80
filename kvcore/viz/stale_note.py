"""The note on a control whose picture does not belong to the positions of its inputs.

An input moves in the browser, even if the kernel is busy or gone. So the frontend compares the
inputs' positions with those that the kernel last drew.
"""

from pathlib import Path
from typing import Any

import traitlets

from kvcore.viz.script_widget import ScriptWidget


class StaleNote(ScriptWidget):
    """A note that the frontend shows while the inputs differ from `drawn`."""

    script = Path(__file__).with_suffix(".js").read_text("utf-8")
    css = Path(__file__).with_suffix(".css").read_text("utf-8")
    drawn = traitlets.Dict().tag(sync=True)  # by model ID: the input's state at the last redraw
    button = traitlets.Unicode().tag(sync=True)  # the label of the button that redraws, if any
    values = ""  # of the last redraw, in words; "" while the code still states them


def add_stale_note(interactive: Any) -> StaleNote:
    """Insert the note between the inputs of an `ipywidgets.interactive` and its picture."""
    for child in interactive.children:
        if isinstance(note := getattr(child, "owner", None), StaleNote):
            return note  # it is shown a second time
    inputs = [each for each in interactive.kwargs_widgets if each in interactive.children]
    note = StaleNote(drawn={each.model_id: {} for each in inputs})

    def record_positions(event: object = None) -> None:
        arguments = [each.get_interact_value() for each in interactive.kwargs_widgets]
        if arguments == list(interactive.kwargs.values()):  # False until a button is pressed
            note.drawn = {each.model_id: _read_position(each) for each in inputs}
            if event is not None:
                note.values = "; ".join(map(_describe_value, inputs))

    # These callbacks run after the one that redraws, which was registered first.
    for each in inputs:
        each.observe(record_positions, ["index", "value"])
    if interactive.manual:
        note.button = interactive.manual_button.description
        interactive.manual_button.on_click(record_positions)
    else:
        record_positions()
    interactive.children = (*interactive.children[:-1], note.view, interactive.out)
    return note


def _describe_value(widget: Any) -> str:
    value = widget.label if widget.has_trait("label") else widget.value
    text = f"{value:g}" if isinstance(value, float) else str(value)
    return f"“{widget.description}” at {text}"


def _read_position(widget: Any) -> object:
    return widget.get_state("index" if widget.has_trait("index") else "value")
