"""Progress display on stderr for `kvcore copy`."""

import time
from types import TracebackType
from typing import Self

from rich import progress
from rich.console import Console

_LINE_EVERY_SECONDS = 5.0


class ProgressBars:
    """The progress of a copy: one bar per phase on a terminal, or periodic lines otherwise."""

    def __init__(self) -> None:
        self._console = Console(stderr=True)
        columns = (
            progress.TextColumn("{task.description}"),
            progress.BarColumn(),
            progress.MofNCompleteColumn(),
            progress.TextColumn("revisions"),
            progress.TimeRemainingColumn(),
        )
        is_hidden = not self._console.is_terminal
        self._bars = progress.Progress(*columns, console=self._console, disable=is_hidden)
        self._task = self._bars.add_task("", visible=False)
        self._label = ""
        self._total = 0
        self._last_printed_at = time.monotonic()

    def __enter__(self) -> Self:
        self._bars.start()
        return self

    def __exit__(
        self,
        _kind: type[BaseException] | None,
        _error: BaseException | None,
        _trace: TracebackType | None,
    ) -> None:
        self._bars.stop()

    def print_line(self, line: str) -> None:
        """Print a line above the progress bars."""
        self._console.print(line, highlight=False, soft_wrap=True)

    def begin(self, label: str, completed: int, total: int) -> None:
        """Start a phase with `completed` of `total` revisions done. A retry keeps its bar."""
        if label != self._label:
            self._task = self._bars.add_task(label, total=max(total, 1), completed=completed)
        self._label, self._total = label, total

    def update(self, count: int) -> None:
        """Set the current phase's progress to `count` revisions."""
        self._total = max(self._total, count)
        self._bars.update(self._task, completed=count, total=max(self._total, 1))
        now = time.monotonic()
        if not self._console.is_terminal and now - self._last_printed_at > _LINE_EVERY_SECONDS:
            self._last_printed_at = now
            self.print_line(f"{self._label}: revision {count} of {self._total}")
