"""The state of one peer link: partial input, buffered output and traffic counters.

Output is buffered until the end of the event-loop iteration, so each link needs one write for any
number of frames. A link that exceeds its buffer limit is marked `is_overrun`, accepts no more
frames and is closed, because a gap in the frame stream can't be repaired.

A peer may subscribe to a hundred thousand subjects. When its link closes they stop matching
immediately (`is_closed`), and are then removed in batches. Interest is also sent to a new peer in
batches.
"""

from collections.abc import Callable
from typing import TypeAlias

from kvcore import limits
from kvcore.limits import Nanos
from kvcore.node.routing.protocol import FrameReader, Hello, is_oversized

InterestKey: TypeAlias = tuple[bool, str, str]  # (is_server, queue, subject)


class Route:
    """The link to the server `peer`. It adds itself to `dirty` when it has output to send."""

    __slots__ = (
        "dirty",
        "foreign",
        "hello",
        "in_bytes",
        "in_msgs",
        "is_behind",
        "is_closed",
        "is_overrun",
        "on_oversize",
        "out",
        "out_bytes",
        "out_msgs",
        "peer",
        "pending_bytes",
        "reader",
        "since",
        "unannounced",
    )

    def __init__(
        self, peer: str, dirty: "list[Route]", now: Nanos, on_oversize: Callable[[str, int], None]
    ) -> None:
        self.peer = peer
        self.dirty = dirty
        self.on_oversize = on_oversize  # receives the peer and the size of a dropped frame
        self.since = now
        self.reader = FrameReader()
        self.hello: Hello | None = None  # the peer's latest HELLO
        self.unannounced: dict[InterestKey, None] = {}  # local interest not yet sent to the peer
        self.out: list[bytes] = []
        self.pending_bytes = 0
        self.is_behind = False  # the peer reads more slowly than this server writes
        self.is_closed = False
        self.is_overrun = False
        self.foreign: Hello | None = None  # set instead of `hello` for a peer of another cluster
        self.in_msgs = self.in_bytes = self.out_msgs = self.out_bytes = 0

    def __repr__(self) -> str:
        return f"Link({self.peer!r})"

    @property
    def is_full(self) -> bool:
        """Whether the output backlog is large enough that publishing clients must be stalled."""
        is_backlogged = self.pending_bytes > limits.PEER_BEHIND_BYTES
        return (self.is_behind or is_backlogged) and not self.is_closed

    def write(self, frame: bytes) -> bool:
        """Queue an encoded frame for the next write, and return whether it was accepted."""
        if self.is_closed or self.is_overrun:
            return False
        if not self.out:
            self.dirty.append(self)
        self.out.append(frame)
        self.pending_bytes += len(frame)
        if self.pending_bytes > limits.MAX_PEER_PENDING_BYTES:
            self.is_overrun = True
            self.out.clear()
        return not self.is_overrun

    def write_unless_oversized(self, frame: bytes) -> bool:
        """Like `write`, but drop and report a frame that exceeds the size limit."""
        if is_oversized(frame):
            self.on_oversize(self.peer, len(frame))
            return False
        return self.write(frame)

    def write_message(self, frame: bytes, size: int) -> bool:
        """Queue a routed message and count it in the stats; return whether it was accepted."""
        if not self.write_unless_oversized(frame):
            return False
        self.out_msgs += 1
        self.out_bytes += size
        return True

    def take_output(self) -> bytes:
        """Return and clear the buffered output."""
        data = b"".join(self.out)
        self.out.clear()
        self.pending_bytes = 0
        return data
