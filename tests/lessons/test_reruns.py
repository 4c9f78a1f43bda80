"""A lesson's explanations hold with other seeds and when cells run twice.

No `outcome` call may report a result that the text does not explain. Every cluster's seed is
replaced, unless its line has a comment that contains the word "seed".
"""

import ast
import re

import nbformat
import pytest

from kvcore.lab.predictions import UNEXPLAINED, outcomes
from kvcore.lessons import number
from tests.lessons.test_structure import NOTEBOOKS, cells
from tests.support.notebook import run
from tests.support.require import require_for
from tests.support.seeds import sample_notebooks

each_lesson = pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda p: p.stem)
SEED = re.compile(r"(Cluster\.\w+\([^#\n]*\bseed=)\d+(?!.*#.*\bseed\b)")


def problems(notebook):
    """Return the errors and unexplained outcomes, with their cell IDs."""
    unexplained = UNEXPLAINED.partition(":")[0]
    found = []
    for cell in notebook.cells:
        for output in cell.get("outputs", []):
            if output.output_type == "error":
                found.append(f"{cell.id}: {output.ename}: {output.evalue}")
            elif unexplained in output.get("text", ""):
                found.append(f"{cell.id}: {output.text}")
    return found


def read_with_seed(path, seed):
    require_for(path)
    notebook = nbformat.read(path, as_version=4)
    for cell in notebook.cells:
        if cell.cell_type == "code":
            cell.source = SEED.sub(rf"\g<1>{seed}", cell.source)
    return notebook


@pytest.mark.slow
@pytest.mark.parametrize("path", sample_notebooks("02", "03", serial_if_real=True))
def test_the_text_holds_with_another_seed_and_every_cell_run_twice(path):
    notebook = read_with_seed(path, 2)
    twice = []
    for cell in notebook.cells:
        twice.append(cell)
        if cell.cell_type == "code":
            twice.append(nbformat.v4.new_code_cell(cell.source, id=f"{cell.id}-again"))
    notebook.cells = twice
    assert problems(run(notebook)) == []


@pytest.mark.soak
@pytest.mark.parametrize("path", sample_notebooks(serial_if_real=True))
@pytest.mark.parametrize("seed", [3, 4, 5])
def test_the_text_holds_with_more_seeds(path, seed):
    assert problems(run(read_with_seed(path, seed))) == []


@each_lesson
def test_expected_outcome_is_a_prediction_option(path):
    asked, measured = {}, set()
    for cell in cells(path, "code"):
        for call in ast.walk(ast.parse(cell.source)):
            if not isinstance(call, ast.Call) or not isinstance(call.func, ast.Name):
                continue
            if call.func.id == "predict":
                asked[call.args[0].value] = [each.value for each in call.args[2].elts]
            elif call.func.id == "outcome":
                measured.add(call.args[0].value)
    explained = outcomes(number(path))
    assert set(asked) == measured == set(explained)
    for each, option in explained.items():
        assert option.text in asked[each], each
