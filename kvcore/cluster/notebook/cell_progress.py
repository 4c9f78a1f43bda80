"""Show a progress bar under any notebook cell that runs for more than two seconds.

The bar shows the elapsed time, and a count if the running code provides one with `report_progress`.
It is an ordinary HTML output, which is emptied when the cell ends. Batch tools such as nbval and
nbclient never receive it, so their outputs do not depend on timing.

A thread refreshes the bar. A browser has no threads, so its samplers call `refresh_in_browser`.
"""

import re
import sys
import threading
import traceback
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from contextvars import copy_context
from html import escape
from time import monotonic
from typing import Any, TypeVar
from uuid import uuid4

DELAY_SECONDS = 2.0
_REFRESH_SECONDS = 0.5
_COUNT = re.compile(r"([1-9]\d*) of (\d+)")
# A new output would displace an input prompt, and `interact` would capture it and never clear it.
_OUTPUT_OWNERS = {
    ("ipykernel.kernelbase", "_input_request"),
    ("ipywidgets.widgets.interaction", "update"),
}
_IS_BROWSER = sys.platform == "emscripten"

T = TypeVar("T")

_reporters: list[Callable[[], str]] = []


@contextmanager
def report_progress(describe: Callable[[], str]) -> Iterator[None]:
    """Label the progress bar inside this block; a label such as "3 of 8 runs" also fills it.

    `describe` is called from another thread, so it must have no side effects.
    """
    _reporters.append(describe)
    try:
        yield
    finally:
        _reporters.remove(describe)


def count_progress(items: Collection[T], unit: str) -> Iterator[T]:
    """Yield the items, counting them in the progress bar. `unit` is a plural, such as "runs"."""
    done = 0
    with report_progress(lambda: f"{done:,} of {len(items):,} {unit}"):
        for item in items:
            yield item
            done += 1


class _CellBar:
    """The progress bar of one execution of a cell."""

    def __init__(self, shell: Any) -> None:
        self._display = shell.display_pub.publish  # `%%capture` and checks replace it later
        self._display_id = ""
        self._cell_thread = threading.get_ident()
        # An interrupted cell's traceback can keep its `count_progress` generators open.
        self._stale_reporters = tuple(_reporters)
        self._start = monotonic()
        self._due = self._start + DELAY_SECONDS
        self._closed = threading.Event()
        self._lock = threading.Lock()
        if not _IS_BROWSER:
            context = copy_context()  # tells ipykernel which cell the output belongs to
            threading.Thread(target=context.run, args=(self._keep_refreshing,), daemon=True).start()

    def refresh(self) -> None:
        """Draw the bar if an update is due."""
        with self._lock:
            now = monotonic()
            if self._closed.is_set() or now < self._due or self._is_output_in_use():
                return
            self._due = now + _REFRESH_SECONDS
            labels = [each() for each in tuple(_reporters) if each not in self._stale_reporters]
            self._publish({"text/html": _render_bar(labels, now - self._start)})

    def close(self) -> None:
        """Stop refreshing the bar, and empty its output."""
        self._closed.set()
        with self._lock:
            if self._display_id:
                self._publish({})

    def _keep_refreshing(self) -> None:
        while not self._closed.wait(_REFRESH_SECONDS):
            self.refresh()

    def _is_output_in_use(self) -> bool:
        stack = traceback.walk_stack(sys._current_frames().get(self._cell_thread))  # noqa: SLF001
        calls = ((frame.f_globals.get("__name__"), frame.f_code.co_name) for frame, _ in stack)
        return not _OUTPUT_OWNERS.isdisjoint(calls)

    def _publish(self, data: dict[str, str]) -> None:
        is_update = bool(self._display_id)
        self._display_id = self._display_id or uuid4().hex
        transient = {"display_id": self._display_id}
        self._display(data, metadata={}, transient=transient, update=is_update)


def _render_bar(labels: list[str], seconds: float) -> str:
    # Prefer the outermost count that has begun to advance.
    count = next(filter(None, (_COUNT.match(label.replace(",", "")) for label in labels)), None)
    fill = f' value="{count[1]}" max="{count[2]}"' if count else ""
    text = escape(" · ".join([f"Running for {seconds:.0f} s", *labels]))
    return f'<label class="kv-progress"><progress{fill}></progress>&ensp;{text}</label>'


class CellProgress:
    """The IPython hooks that give each interactively run cell a progress bar."""

    def __init__(self) -> None:
        self.is_between_cells = False  # any code that runs then is a widget's callback
        self._shell: Any = None
        self._bar: _CellBar | None = None

    def install(self, shell: Any) -> None:
        """Watch the shell's running cell and all later ones."""
        self._shell = shell
        shell.events.register("pre_run_cell", self._open_bar)
        shell.events.register("post_run_cell", self._close_bar)
        if not _IS_BROWSER:  # JupyterLite may fire no event at the end of this cell
            self._open_bar()

    def refresh_in_browser(self) -> None:
        """Update the running cell's bar if there is no thread to do it."""
        if _IS_BROWSER and self._bar is not None:
            self._bar.refresh()

    def _open_bar(self, _info: object = None) -> None:
        self.is_between_cells = False
        if self._bar is None and _is_interactive(self._shell):
            self._bar = _CellBar(self._shell)

    def _close_bar(self, _result: object) -> None:
        self.is_between_cells = True
        bar, self._bar = self._bar, None
        if bar is not None:
            bar.close()


def _is_interactive(shell: Any) -> bool:
    if _IS_BROWSER:
        return hasattr(shell, "send_comm")  # JupyterLite, rather than plain Pyodide
    request = getattr(shell, "parent_header", None) or {}
    return "cellId" in request.get("metadata", {}) and bool(request["content"].get("allow_stdin"))


CELL_PROGRESS = CellProgress()
