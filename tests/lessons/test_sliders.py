"""The sliders of lessons 04 and 05 work at both ends of their ranges.

`interactive` shows an exception inside its widget, where nbval doesn't see it.
"""

import nbformat
import pytest

from kvcore.lessons import COURSE
from tests.lessons.test_reruns import problems
from tests.support.notebook import run


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lesson", "cell_ids", "callback"),
    [
        ("04_replication_and_elections", ("cell-23", "timeout-control"), "rerun_elections"),
        ("05_log_replication_and_commit", ("latency-experiment", "distance-control"), "rerun_puts"),
    ],
)
def test_slider_limits_give_different_plots(lesson, cell_ids, callback):
    notebook = nbformat.read(COURSE / f"{lesson}.ipynb", as_version=4)
    needed = {"cell-02", "plot-setup", *cell_ids}
    notebook.cells = [cell for cell in notebook.cells if cell.id in needed]
    for limit in ("min", "max"):
        call = f"{callback}(*(slider.{limit} for slider in controls.kwargs_widgets))"
        notebook.cells.append(nbformat.v4.new_code_cell(call))

    executed = run(notebook)

    assert problems(executed) == []
    lowest, highest = (cell.outputs[-1].data["image/png"] for cell in executed.cells[-2:])
    assert lowest != highest
