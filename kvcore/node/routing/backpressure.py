"""Apply backpressure to clients that publish faster than a peer can read.

A peer's unread data is buffered in memory, and too large a backlog closes the link. A client whose
message would use a full link is therefore stalled: that message and its later operations wait here,
and the driver stops reading from it. It resumes when the peer catches up or disconnects. Other
clients are unaffected.

Clients stalled on the same peer resume one at a time until the link is full again, so the backlog
doesn't grow with the number of publishers.

nats-server also stalls fast producers, but only for a few milliseconds at a time.
"""

from collections.abc import Iterator

from kvcore.nats.ops import Op, Pub
from kvcore.node.routing.route import Route
from kvcore.node.routing.router import Router


class StalledClients:
    """The clients that are paused by backpressure.

    Attributes:
        waiting: The full link and the queued operations of each connection, oldest first.
    """

    def __init__(self, router: Router) -> None:
        self.waiting: dict[int, tuple[Route, list[Op]]] = {}
        self._router = router

    @property
    def is_ready(self) -> bool:
        """Whether any stalled client can resume."""
        return any(not link.is_full for link, _ in self.waiting.values())

    def iter_resumable(self) -> Iterator[int]:
        """Yield the connections that can resume.

        Each is checked lazily, because resuming an earlier one may fill the link or close it.
        """
        for conn, (link, _) in list(self.waiting.items()):
            if conn in self.waiting and not link.is_full:
                yield conn

    def admit(self, conn: int, ops: list[Op]) -> list[Op]:
        """Return the leading operations that can run now, and queue the rest."""
        if conn in self.waiting:
            self.waiting[conn][1].extend(ops)
            return []

        # Operations after a stalled message wait too, so that the client's order is preserved.
        for index, op in enumerate(ops):
            link = self._router.find_full_link(op.subject) if isinstance(op, Pub) else None
            if link is not None:
                self.waiting[conn] = link, ops[index:]
                return ops[:index]
        return ops

    def release(self, conn: int) -> list[Op]:
        """Stop stalling a client and return its queued operations."""
        return self.waiting.pop(conn, (None, []))[1]
