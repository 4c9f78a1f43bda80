"""Operate a lesson's `interactive` widgets from inside its kernel."""

import json
from itertools import product
from unittest.mock import patch

from IPython import get_ipython
from ipywidgets import interactive
from ipywidgets.widgets.widget import _instances


def find_controls():
    """Return the kernel's `interactive` widgets, oldest first."""
    return [widget for widget in _instances.values() if isinstance(widget, interactive)]


def list_values(widget):
    """Return every value that a slider, a group of buttons or a checkbox can have."""
    if hasattr(widget, "step"):
        steps = round((widget.max - widget.min) / widget.step)
        return [widget.min + number * widget.step for number in range(steps + 1)]
    return getattr(widget, "options", (False, True))


def draw(control, position):
    """Return the SVG of one position. Unlike the widget itself, this lets an exception through."""
    names = [widget._kwarg for widget in control.kwargs_widgets]
    pictures = []
    with patch.dict(get_ipython().user_ns, display=pictures.append):
        control.f(**dict(zip(names, position, strict=True)))
    (picture,) = pictures
    return picture.svg


def draw_extremes():
    """Move every control to its first and its last position."""
    for control, end in product(find_controls(), (0, -1)):
        draw(control, [list_values(widget)[end] for widget in control.kwargs_widgets])


def save_all_positions(path):
    """Write the (position, SVG) pairs of the newest control to a JSON file."""
    control = find_controls()[-1]
    positions = product(*map(list_values, control.kwargs_widgets))
    with open(path, "w", encoding="utf-8") as file:
        json.dump([(position, draw(control, position)) for position in positions], file)
