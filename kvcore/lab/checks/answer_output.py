"""Hold back what an answer prints, logs or displays during a check, so that the verdict is first.

A check can call an answer thousands of times, so only the first and last lines are kept, and the
last plot. A pdb prompt prints the lines, and lets all later output through.
"""

import pdb  # noqa: T100 - sets no breakpoint
import sys
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any
from unittest.mock import patch

from kvcore.cluster.notebook.shell import running_ipython
from kvcore.lab.panels import show_folded

_FIRST_LINES = 5
_LAST_LINES = 20
_LINE_CHARACTERS = 200  # on average, because a line can be arbitrarily long


class AnswerOutput:
    """The first and last lines of an answer's output, and its last plot."""

    def __init__(self) -> None:
        self._stdout = sys.stdout  # An answer may replace it.
        self._first = ""
        self._last = ""
        self._later_characters = 0  # after the first lines
        self._later_lines = 0
        self._png = ""  # in Base64
        self._is_released = False

    @contextmanager
    def hold(self) -> Iterator[None]:
        """Collect standard output, standard error and displayed objects in this block."""
        interaction = pdb.Pdb.interaction

        def release_and_interact(*arguments: Any, **options: Any) -> None:
            self._release()
            interaction(*arguments, **options)

        with patch.object(pdb.Pdb, "interaction", release_and_interact), ExitStack() as stack:
            # Logging handlers keep the stream objects, so replacing `sys.stderr` would miss them.
            for stream in filter(None, {sys.stdout, sys.stderr}):
                write = partial(self._write, stream.write)
                stack.enter_context(patch.object(stream, "write", write))
            if (shell := running_ipython()) is not None:
                publish = partial(self._publish, shell.display_pub.publish)
                stack.enter_context(patch.object(shell.display_pub, "publish", publish))
            yield

    def show(self) -> None:
        """Display the collected lines, folded, if there are any."""
        if self._first and not self._is_released:
            count = self._first.count("\n") + self._later_lines
            count += not (self._last or self._first).endswith("\n")
            lines = "1 line" if count == 1 else f"{count:,} lines"
            show_folded(
                f"Your code's output ({lines})", self._format().removesuffix("\n"), self._png
            )

    def _write(self, original_write: Callable[[str], int], text: str) -> int:
        if self._is_released or not isinstance(text, str):  # The stream reports a wrong type.
            return original_write(text)
        self._add(text)
        return len(text)

    def _publish(
        self, original_publish: Callable[..., None], data: dict[str, Any], *rest: Any, **more: Any
    ) -> None:
        if self._is_released:
            original_publish(data, *rest, **more)
            return
        self._add(f"{data.get('text/plain', '<displayed object>')}\n")
        if png := data.get("image/png"):
            self._png = b64encode(png).decode() if isinstance(png, bytes) else str(png)

    def _add(self, text: str) -> None:
        # A single write can contain thousands of lines, so the limit may fall inside it.
        if not self._later_characters:
            text = self._first + text
            start = text[: _FIRST_LINES * _LINE_CHARACTERS]
            self._first = "".join(start.splitlines(keepends=True)[:_FIRST_LINES])
            text = text.removeprefix(self._first)

        self._later_characters += len(text)
        self._later_lines += text.count("\n")
        self._last = (self._last + text)[-_LAST_LINES * _LINE_CHARACTERS :]

    def _release(self) -> None:
        was_released, self._is_released = self._is_released, True
        if not was_released:
            print(self._format(), end="", file=self._stdout)

    def _format(self) -> str:
        last = "".join(self._last.splitlines(keepends=True)[-_LAST_LINES:])
        if len(last) == self._later_characters:
            return self._first + last
        count = self._later_lines - last.count("\n")
        omitted = f"{count:,} lines are" if count > 1 else "some output is"
        first = self._first.removesuffix("\n")
        advice = "If a case fails, `replay` shows that case's output."
        return f"{first}\n… {omitted} not shown. {advice}\n{last}"
