"""Keep garbage collection pauses short, however many keys the server holds.

Python's cycle collector periodically visits every container. With a million keys, that stops the
event loop for about as long as an election timeout. The server therefore freezes the survivors of
any slow collection, and later collections skip them.

Reference counting still frees a frozen object, unless it is part of a cycle. Whatever the server
discards (connections, consumers, streams) must therefore be free of cycles by then. Without uvloop,
a connection that is open during a freeze leaks about 1 KB, because asyncio's transport is a cycle.

Freezing affects the whole process, so only `kvcore serve` does it, and an embedded server doesn't.
"""

import gc
import time
from collections.abc import Callable, Mapping

from kvcore import limits
from kvcore.limits import Nanos

# By default, 90,000 new objects (260,000 since Python 3.13) precede a full collection, which is
# then already too slow. These thresholds allow about 17,000.
_THRESHOLDS = (700, 10, 1)


class FreezeAfterSlowCollection:
    """A callback for `gc.callbacks`. It times collections, since generations differ by version."""

    def __init__(self, cpu_clock: Callable[[], Nanos]) -> None:
        self._cpu_clock = cpu_clock
        self._started: Nanos = 0

    def __call__(self, phase: str, _info: Mapping[str, int]) -> None:
        """Handle the start or the end of a collection."""
        if phase == "start":
            self._started = self._cpu_clock()
        elif self._cpu_clock() - self._started >= limits.GC_SLOW_NS:
            gc.freeze()


def limit_gc_pauses() -> None:
    """Start freezing survivors. Call this before the stores are loaded, which it also speeds up."""
    gc.set_threshold(*_THRESHOLDS)
    gc.callbacks.append(FreezeAfterSlowCollection(time.thread_time_ns))
