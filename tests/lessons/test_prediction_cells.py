"""Predictions are visible and their answers are folded, as course/README.md describes."""

import re

import nbformat
import pytest

from kvcore.lessons import lessons

pytestmark = pytest.mark.parametrize("path", lessons(), ids=lambda path: path.stem)

# Without the blank lines, renderers treat the body as HTML instead of Markdown.
# Without the <br>, the text after a closed fold looks like its body.
FOLD = re.compile(
    r"<details>\n<summary>[^\n]+</summary>\n\n(.+?)\n\n</details>(?:<br>\n\n|$)", re.DOTALL
)


def find_calls(cells, function):
    """Return the index of the cell that calls `function`, by prediction ID."""
    return {
        prediction_id: index
        for index, cell in enumerate(cells)
        if cell.cell_type == "code"
        for prediction_id in re.findall(rf'\b{function}\(\s*"([^"]+)"', cell.source)
    }


def test_no_cell_hides_its_source(path):
    """JupyterLab's arrow keys skip such cells."""
    cells = nbformat.read(path, as_version=4).cells
    assert [cell.id for cell in cells if "jupyter" in cell.metadata] == []


def test_folded_explanation_follows_every_outcome(path):
    cells = nbformat.read(path, as_version=4).cells
    outcomes = find_calls(cells, "outcome")
    assert outcomes
    assert outcomes.keys() == find_calls(cells, "predict").keys()
    for prediction_id, index in outcomes.items():
        text = next(cell.source for cell in cells[index:] if cell.cell_type == "markdown")
        assert FOLD.match(text), prediction_id


def test_folds_are_well_formed_and_hide_no_heading(path):
    for cell in nbformat.read(path, as_version=4).cells:
        bodies = FOLD.findall(cell.source)
        assert len(bodies) == cell.source.count("<details"), cell.source
        assert not re.search(r"^#+ ", "\n".join(bodies), re.MULTILINE), cell.source
