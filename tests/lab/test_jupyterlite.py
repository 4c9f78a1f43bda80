"""Cell events fire once per cell, whether it runs synchronously or asynchronously."""

import asyncio

from IPython.core.interactiveshell import InteractiveShell

from kvcore.lab.jupyterlite.kernel import _CellEvents


def test_post_run_cell_fires_once_per_cell():
    shell = InteractiveShell()
    ended = []
    shell.events.register("post_run_cell", lambda result: ended.append(result.info.raw_cell))
    _CellEvents(shell)
    shell.run_cell("1 + 1", silent=False)
    cell = "import asyncio\nawait asyncio.sleep(0)"
    asyncio.run(shell.run_cell_async(cell, transformed_cell=cell))
    assert ended == ["1 + 1", cell]
