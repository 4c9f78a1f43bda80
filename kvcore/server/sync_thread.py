"""Run fsyncs on a background thread, with group commit.

An fsync takes milliseconds whether it covers one record or a thousand, and that latency limits a
durable server's speed. The event loop therefore never waits for it. It writes an iteration's batch
to memory and the page cache, requests an fsync with the iteration's ticket, and keeps serving.
Requests that arrive meanwhile share the next fsync, which covers everything written before it.

A failed fsync is fatal. The kernel discards dirty pages that it could not write, so a retry could
succeed although the data is lost. Only a full disk is retried, because the store still buffers the
writes that did not fit.

Writes stay on the event loop, because the server must read its own writes.
"""

import asyncio
import queue
import threading
import time
from collections.abc import Callable

from kvcore.limits import DISK_CHECK_INTERVAL_NS, SECOND_NS, Nanos
from kvcore.storage.base import DiskFullError, StorageError


class SyncThread:
    """A background thread that runs `sync` on request.

    It reports each result on the loop, with `on_synced(ticket, nanoseconds)` or `on_failure(text)`.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        sync: Callable[[], None],
        on_synced: Callable[[int, Nanos], None],
        on_failure: Callable[[str], None],
    ) -> None:
        self._loop = loop
        self._sync = sync
        self._on_synced = on_synced
        self._on_failure = on_failure
        self._requests: queue.SimpleQueue[int | None] = queue.SimpleQueue()
        self._busy = False
        self._next_ticket: int | None = None
        self.syncs = 0
        self._thread: threading.Thread | None = None  # started by the first request

    @property
    def busy(self) -> bool:
        """Whether an fsync is in progress."""
        return self._busy

    def request(self, ticket: int) -> None:
        """Request an fsync of all writes so far. A higher ticket also covers all lower ones."""
        if self._busy:
            self._next_ticket = max(ticket, -1 if self._next_ticket is None else self._next_ticket)
            return
        self._busy = True
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="disk", daemon=True)
            self._thread.start()
        self._requests.put(ticket)

    def stop(self) -> None:
        """Wait for any fsync in progress, and stop the thread."""
        self._requests.put(None)
        if self._thread is not None:
            self._thread.join()

    def _run(self) -> None:
        while (ticket := self._requests.get()) is not None:
            callback: Callable[[int, Nanos, str], None] = self._finish_sync
            error_text, start = "", time.monotonic_ns()
            try:
                self._sync()
            except DiskFullError:
                callback = self._retry_later
            except (StorageError, OSError) as error:
                error_text = str(error)
            try:
                self._loop.call_soon_threadsafe(
                    callback, ticket, time.monotonic_ns() - start, error_text
                )
            except RuntimeError:  # the loop is closed, so the result is no longer needed
                return

    def _finish_sync(self, ticket: int, duration: Nanos, error_text: str) -> None:
        self._busy = False
        if error_text:
            self._on_failure(error_text)
            return
        self.syncs += 1
        next_ticket, self._next_ticket = self._next_ticket, None
        if next_ticket is not None:
            self.request(next_ticket)
        self._on_synced(ticket, duration)

    def _retry_later(self, ticket: int, _duration: Nanos, _error_text: str) -> None:
        """Retry an fsync later, because the disk is full. Its acks wait until then."""
        self._busy = False
        if self._next_ticket is not None:
            ticket = max(ticket, self._next_ticket)
            self._next_ticket = None
        self._loop.call_later(DISK_CHECK_INTERVAL_NS / SECOND_NS, self.request, ticket)
