"""Keep a loop that prints or displays from freezing the browser tab.

JupyterLite sends the page one message for each `write`, and Python writes far faster than the page
renders. So after an initial burst, text is sent in batches and other messages wait for their turn.
A slow page needs more time than that, so the kernel also waits for it to acknowledge messages.
Once a cell's output reaches a size limit, only its end is kept, and shown when the cell finishes or
prompts for input.
"""

import builtins
from asyncio import AbstractEventLoop
from collections import deque
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from time import monotonic
from typing import Any

from kvcore.lab.jupyterlite.page_signal import request_signal

MAX_LINES = 5_000
MAX_CHARACTERS = 500_000
MAX_DISPLAY_CHARACTERS = 5_000_000  # about 100 plots
MAX_OUTPUTS = 200  # displays; also the changes between stdout and stderr
_TAIL_WRITES = 40
_TAIL_CHARACTERS = 1_000  # of each write
_BATCH_SECONDS = 0.2
_MESSAGE_SECONDS = 0.03
# The page renders about this much in the time of one message.
_MESSAGE_LINES = 200
_MESSAGE_CHARACTERS = 20_000
_WINDOW_MESSAGES = 10  # per acknowledgment
_ACK_TIMEOUT_SECONDS = 10  # A closed notebook sends none.
_FULL = "\n[Too much output for a browser tab. The rest is dropped, except for its end.]\n"


class _TokenBucket:
    """A rate limit of one event every `seconds`, after a burst."""

    def __init__(self, seconds: float, burst: int) -> None:
        self._seconds = seconds
        self._burst_seconds = seconds * burst
        self._empty_at = monotonic() - self._burst_seconds

    def take(self) -> bool:
        """Take a token if there is one."""
        now = monotonic()
        empty_at = max(self._empty_at, now - self._burst_seconds) + self._seconds
        if empty_at > now:
            return False
        self._empty_at = empty_at
        return True


class OutputLimiter:
    """The hooks that batch, pace and truncate the output of a JupyterLite shell.

    `loop` is the browser's event loop. It sends the last batch of a cell that awaits.
    """

    def __init__(self, shell: Any, stdout: Any, stderr: Any, loop: AbstractEventLoop) -> None:
        self._loop = loop
        self._streams = (stdout, stderr)
        self._publish_text: Callable[[str, str], object] = stdout.publish_stream_callback
        self._stream_name = "stdout"  # of the batch
        self._batch: list[str] = []
        self._tail: deque[Callable[[], object]] = deque(maxlen=_TAIL_WRITES)
        self._is_flush_scheduled = self._is_full = False
        self._is_acked: Callable[[], bool] = lambda: True  # for the previous window
        self._ack_deadline = 0.0
        self._window_left = _WINDOW_MESSAGES
        self._reset_size()
        self._reset_rates()

        # IPython would keep a copy of every write, for its `%notebook` command.
        shell._tee = lambda channel: nullcontext()  # noqa: SLF001, ARG005
        publisher, hook, comms = shell.display_pub, shell.displayhook, shell.kernel.comm_manager
        self._request_ack = partial(request_signal, publisher.publish, "kv-ack")
        publisher.publish = partial(self._display, publisher.publish)
        publisher.clear_output = partial(self._clear, publisher.clear_output)
        shell.send_comm = partial(self._send, shell.send_comm)
        hook.finish_displayhook = partial(self._finish_before, hook.finish_displayhook)
        comms.comm_msg = partial(self._run_callback, comms.comm_msg)
        shell.run_ast_nodes = partial(self._run_cell, shell.run_ast_nodes)

    async def _run_cell(self, run: Callable[..., Any], *cell: Any, **options: Any) -> Any:
        # JupyterLite replaces `input` and the streams' callback before each cell.
        for stream in self._streams:
            if stream.publish_stream_callback != self._add_text:
                self._publish_text = stream.publish_stream_callback
                stream.publish_stream_callback = self._add_text
        ask = builtins.input
        builtins.input = partial(self._finish_before, ask)
        try:
            return await run(*cell, **options)
        finally:
            builtins.input = ask
            self._finish()
            self._reset_rates()

    def _run_callback(self, handle: Callable[..., object], *message: object) -> None:
        try:
            handle(*message)
        finally:
            self._finish()
            self._reset_rates()

    def _finish_before(self, call: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        __tracebackhide__ = True
        self._finish()
        return call(*arguments, **options)

    def _add_text(self, name: str, text: str) -> None:
        if not isinstance(text, str):
            raise TypeError(f"write() argument must be str, not {type(text).__name__}")
        # Each change of stream is an output of its own. Later text loses only its color.
        if self._changes_left <= 0:
            name = "stdout"
        head = self._take_head(text) if text and not self._is_full else ""
        if head:
            self._add_to_batch(name, head)
        if len(head) < len(text):
            self._add_to_tail(
                partial(self._publish_text, name, text[len(head) :][-_TAIL_CHARACTERS:])
            )

    def _take_head(self, text: str) -> str:
        """Return as much of a text as the limits allow, and count it."""
        head = text[: self._characters_left]
        if head.count("\n") >= self._lines_left:
            head = "".join(head.splitlines(keepends=True)[: self._lines_left])
        self._characters_left -= len(head)
        self._lines_left -= head.count("\n")
        return head

    def _add_to_batch(self, name: str, text: str) -> None:
        if name != self._stream_name:
            self._flush()
            self._stream_name = name
            self._changes_left -= 1
        self._batch.append(text)
        if self._batches.take():
            self._flush()
        elif not self._is_flush_scheduled:
            # While a cell computes, no timer fires, but its progress bar causes a flush.
            self._is_flush_scheduled = True
            self._loop.call_later(_BATCH_SECONDS, self._flush_on_timer)

    def _add_to_tail(self, send: Callable[[], object]) -> None:
        if not self._is_full:
            self._is_full = True
            self._flush()
            self._publish_text("stderr", _FULL)
        self._tail.append(send)

    def _display(
        self, publish: Callable[..., object], data: Any, *rest: Any, **options: Any
    ) -> None:
        size = len(str(data))
        # A display with an ID, such as the progress bar, must exist before its updates arrive.
        if not (options.get("transient") or {}).get("display_id"):
            self._outputs_left -= 1
            if self._is_full or self._outputs_left < 0 or self._display_characters_left < 0:
                if size > _MESSAGE_CHARACTERS:
                    self._tail.clear()  # keep at most one large display
                self._add_to_tail(partial(publish, data, *rest, **options))
                return
            self._display_characters_left -= size
        self._wait(size // _MESSAGE_CHARACTERS)
        self._send(publish, data, *rest, **options)

    def _clear(self, clear_output: Callable[..., object], wait: bool = False) -> None:
        # Clearing renews the limits, so first let the page render the text so far.
        lines, characters = MAX_LINES - self._lines_left, MAX_CHARACTERS - self._characters_left
        self._wait(lines // _MESSAGE_LINES + characters // _MESSAGE_CHARACTERS)
        self._reset_size()
        self._send(clear_output, wait)

    def _send(self, send: Callable[..., object], *message: Any, **options: Any) -> None:
        self._wait(1)
        send(*message, **options)

    def _wait(self, messages: int) -> None:
        self._flush()
        self._wait_for_tokens(messages)
        self._window_left -= messages
        if self._window_left <= 0:
            # Waiting for the previous window, not this one, costs nothing if the page keeps up.
            while not self._is_acked() and monotonic() < self._ack_deadline:
                self._wait_for_tokens(1)
            if self._is_acked():
                self._is_acked = self._request_ack()
                self._ack_deadline = monotonic() + _ACK_TIMEOUT_SECONDS
            self._window_left = _WINDOW_MESSAGES

    def _wait_for_tokens(self, messages: int) -> None:
        # Spin: Pyodide's `time.sleep` would run the event loop, which may be a simulation's.
        while messages:
            messages -= self._messages.take()

    def _flush_on_timer(self) -> None:
        self._is_flush_scheduled = False
        self._flush()

    def _flush(self) -> None:
        if self._batch:
            self._publish_text(self._stream_name, "".join(self._batch))
            self._batch.clear()

    def _finish(self) -> None:
        self._flush()
        for send in self._tail:
            send()
        self._reset_size()

    def _reset_size(self) -> None:
        self._lines_left, self._characters_left = MAX_LINES, MAX_CHARACTERS
        self._outputs_left, self._display_characters_left = MAX_OUTPUTS, MAX_DISPLAY_CHARACTERS
        self._changes_left = MAX_OUTPUTS
        self._is_full = False
        self._tail.clear()

    def _reset_rates(self) -> None:
        self._is_acked = lambda: True  # the notebook may have been closed and reopened
        self._batches = _TokenBucket(_BATCH_SECONDS, burst=50)
        self._messages = _TokenBucket(_MESSAGE_SECONDS, burst=100)
