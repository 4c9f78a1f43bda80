"""The note on a control whose picture does not belong to the positions of its inputs.

An input moves in the browser, even if the kernel is busy or gone. So the frontend compares the
inputs' positions with those that the kernel last drew.
"""

from pathlib import Path
from typing import Any

import anywidget
import traitlets


class StaleNote(anywidget.AnyWidget):  # type: ignore[misc]
    """A note that the frontend shows while the inputs differ from `drawn`."""

    _esm = Path(__file__).with_suffix(".js").read_text("utf-8")
    _css = Path(__file__).with_suffix(".css").read_text("utf-8")
    drawn = traitlets.Dict().tag(sync=True)  # by model ID: the input's state at the last redraw
    button = traitlets.Unicode().tag(sync=True)  # the label of the button that redraws, if any


def add_stale_note(interactive: Any) -> None:
    """Insert the note between the inputs of an `ipywidgets.interactive` and its picture."""
    if any(isinstance(child, StaleNote) for child in interactive.children):
        return  # it is shown a second time
    inputs = [each for each in interactive.kwargs_widgets if each in interactive.children]
    note = StaleNote(drawn={each.model_id: {} for each in inputs})

    def record_positions(_event: object = None) -> None:
        arguments = [each.get_interact_value() for each in interactive.kwargs_widgets]
        if arguments == list(interactive.kwargs.values()):  # False until a button is pressed
            note.drawn = {each.model_id: _read_position(each) for each in inputs}

    # These callbacks run after the one that redraws, which was registered first.
    for each in inputs:
        each.observe(record_positions, ["index", "value"])
    if interactive.manual:
        note.button = interactive.manual_button.description
        interactive.manual_button.on_click(record_positions)
    else:
        record_positions()
    interactive.children = (*interactive.children[:-1], note, interactive.out)


def _read_position(widget: Any) -> object:
    return widget.get_state("index" if widget.has_trait("index") else "value")
