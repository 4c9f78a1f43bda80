"""A lesson's explanations hold with other seeds and when cells run twice.

No `outcome` call may report a result that the text does not explain, and a cell's second run must
print the same as its first, unless `HARMLESS_CHANGES` lists it. Every cluster's seed is replaced,
unless its line has a comment that contains the word "seed".
"""

import re

import nbformat
import pytest

from kvcore.lessons import find_lesson, number
from tests.support.lesson_files import read
from tests.support.measurements import find_problems
from tests.support.notebook import run, text
from tests.support.require import require_for
from tests.support.seeds import sample_notebooks

SEED = re.compile(r"(Cluster\.\w+\([^#\n]*\bseed=)\d+(?!.*#.*\bseed\b)")

# The cells whose second run prints something else, of which the text below them is still true.
# `practice` always shows a new question.
HARMLESS_CHANGES = {
    "02": {"entries", "limit"},  # higher revisions
    "06": {"again"},  # one more put by each client
    "08": {"purge"},  # the tombstone has a higher revision
    "11": {"player"},  # one more put
    "12": {"refill"},  # higher revisions
    "14": {"release"},  # Bo's lease has a higher revision
    "15": {"recover"},  # the next put gets a higher revision, which is still a reused one
    "b1": {"cell-17"},  # higher revisions
    "b4": {"cell-20"},  # the time of another failover
    "b5": {"cell-19"},  # the value that survives is the one from the first run
}


def read_with_seed(path, seed):
    require_for(path)
    notebook = nbformat.read(path, as_version=4)
    for cell in notebook.cells:
        if cell.cell_type == "code":
            cell.source = SEED.sub(rf"\g<1>{seed}", cell.source)
    return notebook


def copy_cell(cell):
    return nbformat.v4.new_code_cell(cell.source, id=f"{cell.id}-again", metadata=cell.metadata)


@pytest.mark.slow
@pytest.mark.parametrize("path", sample_notebooks("12", "15", serial_if_real=True))
def test_the_text_holds_with_another_seed_and_every_cell_run_twice(path):
    notebook = read_with_seed(path, 2)
    code = [cell for cell in notebook.cells if cell.cell_type == "code"]
    notebook.cells = [each for cell in code for each in (cell, copy_cell(cell))]
    cells = run(notebook).cells
    assert find_problems(path, notebook) == []

    pairs = zip(cells[::2], cells[1::2], strict=True)
    changed = {first.id for first, second in pairs if text(first) != text(second)}
    assert changed - {"practice"} <= HARMLESS_CHANGES.get(number(path), set())


@pytest.mark.soak
@pytest.mark.parametrize("path", sample_notebooks(serial_if_real=True))
@pytest.mark.parametrize("seed", [3, 4, 5])
def test_the_text_holds_with_more_seeds(path, seed):
    assert find_problems(path, run(read_with_seed(path, seed))) == []


@pytest.mark.parametrize(
    ("pattern", "replacement", "changed"),
    [
        (r"counter: \d\d", "counter: 199", []),
        (r"counter: \d\d", "counter: 200", ["03.put"]),
        (r"counter: 6\b", "counter: 7", ["03.second"]),
        ("stored: True", "stored: False", ["03.other"]),
        (".*stored: True", "", ["03.other"]),
    ],
)
def test_detects_changed_result(pattern, replacement, changed):
    path = find_lesson("03")
    ran = read(path)
    for cell in ran.cells:
        for output in cell.get("outputs", []):
            output.text = re.sub(pattern, replacement, output.get("text", ""))
    assert [problem.partition(":")[0] for problem in find_problems(path, ran)] == changed
