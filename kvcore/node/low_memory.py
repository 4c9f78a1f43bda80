"""Handle low memory: reject new messages that would stay in memory, and keep the rest working.

The driver reports when memory runs low (`MemoryReport`, from `server/memory.py`). The simulator
never does. A leader then rejects a message before appending it, so the failure is definite.
Followers apply every entry, or the replicas would diverge.
"""

from kvcore.node.consensus.group import FILE, MEMORY, AnyGroup
from kvcore.node.tracer import Tracer


class LowMemory:
    """Decides whether this server has the memory for another message."""

    def __init__(self, tracer: Tracer) -> None:
        self._tracer = tracer
        self._is_low = False

    def update(self, *, is_low: bool) -> None:
        """Record and log a change that the driver has reported."""
        self._is_low = is_low
        low = "low: new messages are rejected. Purge keys, delete a bucket, or add memory"
        self._tracer.record("memory", status=low if is_low else "ok: memory is available again")

    def admits(self, group: AnyGroup) -> bool:
        """Return whether a group may store another value. RocksDB keeps its values on disk."""
        return not self._is_low or group.engine not in (FILE, MEMORY)
