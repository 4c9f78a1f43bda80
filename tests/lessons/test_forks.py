"""Whatever a learner does in a live player, the cells below it give their usual results."""

import re

import pytest
from nbformat.v4 import new_code_cell

from tests.support.lesson_files import NOTEBOOKS, cells, read
from tests.support.measurements import find_problems
from tests.support.notebook import run
from tests.support.require import require_for

LIVE_PLAYER = re.compile(r"^player\(cluster\b", re.MULTILINE)
# The worst case: no client remains, the bucket may not exist yet, and every server is down.
# As in JupyterLab, the commands arrive between two cells.
FORK_AND_CRASH = """
def fork_and_crash(_result):
    from ipywidgets.widgets.widget import _instances
    from kvcore.player.widget import PlayerWidget

    get_ipython().events.unregister("post_run_cell", fork_and_crash)
    *_, widget = (each for each in _instances.values() if isinstance(each, PlayerWidget))
    widget.handle_command({"do": "fork", "at": widget.recording.begin, "count": 0})
    calls = [["crash", server.name] for server in widget.cluster.servers]
    widget.handle_command({"do": "call", "calls": calls})

unforked = cluster.simulation
get_ipython().events.register("post_run_cell", fork_and_crash)
"""
VERIFY = """
assert cluster.simulation is not unforked
assert {server.status for server in cluster.servers} == {"crashed"}, cluster.servers
"""
WITH_LIVE_PLAYER = [
    pytest.param(path, id=path.stem)
    for path in NOTEBOOKS
    if any(LIVE_PLAYER.search(cell.source) for cell in cells(path, "code"))
]


@pytest.mark.slow
@pytest.mark.parametrize("path", WITH_LIVE_PLAYER)
@pytest.mark.sweep("00_")
def test_later_cells_run_after_a_fork(path):
    require_for(path)
    notebook = read(path)
    original = notebook.cells
    notebook.cells = []
    for cell in original:
        notebook.cells.append(cell)
        if cell.cell_type == "code" and LIVE_PLAYER.search(cell.source):
            notebook.cells += [new_code_cell(FORK_AND_CRASH), new_code_cell(VERIFY)]
    assert find_problems(path, run(notebook)) == []
