"""The lessons' sliders work at both ends of their ranges.

`interactive` shows an exception inside its widget, where nbval doesn't see it.
"""

import nbformat
import pytest

from kvcore.lessons import find_lesson
from tests.support.measurements import find_problems
from tests.support.notebook import run


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lesson", "cell_ids", "callback"),
    [
        ("05", ("latency", "distance"), "plot_latency"),
        ("07", ("staleness", "distance"), "plot_prices"),
        ("x2", ("elections", "timeout-control"), "plot_elections"),
    ],
)
def test_slider_limits_give_different_plots(lesson, cell_ids, callback):
    notebook = nbformat.read(find_lesson(lesson), as_version=4)
    needed = {"setup", *cell_ids}
    notebook.cells = [cell for cell in notebook.cells if cell.id in needed]
    for limit in ("min", "max"):
        call = f"{callback}(*(slider.{limit} for slider in controls.kwargs_widgets))"
        notebook.cells.append(nbformat.v4.new_code_cell(call))

    executed = run(notebook)

    assert find_problems(find_lesson(lesson), executed) == []
    lowest, highest = (cell.outputs[-1].data["image/png"] for cell in executed.cells[-2:])
    assert lowest != highest
