"""Workarounds for the JupyterLite kernel, which runs Python in the browser.

- It fires no events after a cell that contains `await`. The player needs them to update.
- It drops None values from widget messages, so a healed partition would remain on screen.
- It expects jedi for completion. The site omits jedi to start faster, so IPython must inspect live
  objects instead.
- It ignores the stop button (`long_cells.py`).
- It sends output faster than the page can render it (`output_limits.py`).
"""

import asyncio
import sys
from collections.abc import Mapping
from importlib import import_module
from typing import Any

from kvcore.lab.jupyterlite.long_cells import LongCells
from kvcore.lab.jupyterlite.output_limits import OutputLimiter


def patch_kernel(shell: Any) -> None:
    """Apply the JupyterLite workarounds to an IPython shell."""
    if not hasattr(shell, "send_comm"):  # Pyodide without JupyterLite
        return
    shell.Completer.use_jedi = False
    send_comm = shell.send_comm
    shell.send_comm = lambda kind, content, *rest: send_comm(kind, with_nulls(content), *rest)
    _CellEvents(shell)
    LongCells(shell)
    OutputLimiter(shell, sys.stdout, sys.stderr, asyncio.get_event_loop())


def with_nulls(value: object) -> object:
    """Recursively replace None with JavaScript's null; Pyodide would convert it to undefined."""
    if value is None:
        return import_module("pyodide.ffi").jsnull
    if isinstance(value, Mapping):
        return {key: with_nulls(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [with_nulls(item) for item in value]
    return value


class _CellEvents:
    def __init__(self, shell: Any) -> None:
        self._shell = shell
        self._run, self._run_async = shell.run_cell, shell.run_cell_async
        self._in_run_cell = False  # `run_cell` triggers the events itself
        shell.run_cell, shell.run_cell_async = self._run_cell, self._run_cell_async

    def _run_cell(self, *cell: Any, **options: Any) -> Any:
        self._in_run_cell = True
        try:
            return self._run(*cell, **options)
        finally:
            self._in_run_cell = False

    async def _run_cell_async(self, *cell: Any, **options: Any) -> Any:
        result = await self._run_async(*cell, **options)
        if not self._in_run_cell:
            self._shell.events.trigger("post_execute")
            self._shell.events.trigger("post_run_cell", result)
        return result
