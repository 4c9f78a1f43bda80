"""The player's notebook widget for real servers.

It accepts the commands of `widget.py`, except those that advance or rewind time. Commands run on
the kernel's event loop, so they wait while a cell blocks it.
"""

import asyncio
from collections.abc import Mapping
from typing import Any

import anywidget
import traitlets

from kvcore.lab.cluster_player.clicks import (
    CLOSED,
    ERRORS,
    FAULT_METHODS,
    call_method,
    format_as_python,
    put_or_get,
)
from kvcore.lab.cluster_player.live_reader import LiveReader
from kvcore.playback.page import bundle_scripts, bundle_styles


class LiveWidget(anywidget.AnyWidget):  # type: ignore[misc]
    """A widget that displays and controls a cluster of real servers."""

    _esm = bundle_scripts()
    _css = bundle_styles()
    part = traitlets.Dict().tag(sync=True)  # the state when the player was shown

    def __init__(self, reader: LiveReader, group: str) -> None:
        lacks = {method: reader.cluster.explain_unsupported(method) for method in FAULT_METHODS}
        super().__init__(part={**reader.part(group), "lacks": lacks})
        self._reader = reader
        self._tasks: set[asyncio.Future[None]] = set()
        self._views = 0  # number of open frontend views
        self._is_followed = True  # the frontend cannot send "read" while a cell runs
        reader.listeners.append(self._send_update)
        self.on_msg(lambda _widget, message, _buffers: self.handle_command(message))

    def _send_update(self, part: Mapping[str, Any] | None) -> None:
        """Send an update to the frontend. Runs on the observer's thread."""
        if self._is_followed:
            self.send({"closed": CLOSED} if part is None else {"part": part})

    def handle_command(self, message: Mapping[str, Any]) -> None:
        """Handle a command from the frontend."""
        if message["do"] in ("read", "leave"):
            self._views += 1 if message["do"] == "read" else -1
            self._is_followed = self._views > 0
        if self._reader.cluster.is_closed:
            self.send({"closed": CLOSED})
        elif message["do"] == "read":
            self.send({"part": self._reader.part()})
        elif message["do"] != "leave":
            task = self._reader.cluster.call(self._execute(message))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _execute(self, message: Mapping[str, Any]) -> None:
        code = failure = ""
        try:
            if message["do"] == "call":
                code = await call_method(
                    self._reader.cluster, message["verb"], message["arguments"]
                )
            else:
                code = format_as_python(message)
                await put_or_get(self._reader.calls.get_client(message["client"]), message)
        except ERRORS as error:
            failure = f"Command failed: {error or type(error).__name__}"
        self.send({"said": code, "failed": failure})
