"""Scatter-gather queries for stream lists and account usage.

The meta leader knows which streams exist, but only each stream's leader knows its state. The meta
leader therefore queries all peers in parallel and adds its own data. It replies when every peer has
responded or disconnected, or after two seconds. Unreported streams are listed as `missing`.
"""

from collections.abc import Mapping

from msgspec import Struct

from kvcore import limits
from kvcore.jetstream.actions import Gather
from kvcore.jetstream.api.api import Api
from kvcore.jetstream.clocks import Clock
from kvcore.limits import Nanos
from kvcore.node.replies import ApiReplies
from kvcore.node.routing.protocol import StreamsQuery, StreamsReply
from kvcore.node.routing.routes import Routes
from kvcore.node.timers import Task, Timers


class _PendingQuery(Struct):
    """A cluster-wide query in progress, with the results collected so far."""

    action: Gather
    deadline: Nanos
    awaited_peers: dict[str, None]
    streams: dict[str, Mapping[str, object]] = {}
    usages: list[Mapping[str, int]] = []


class ClusterQuery:
    """Sends cluster-wide stream queries and replies to those of peers."""

    def __init__(
        self, clock: Clock, timers: Timers[Task], routes: Routes, replies: ApiReplies, api: Api
    ) -> None:
        self._clock = clock
        self._timers = timers
        self._routes = routes
        self._replies = replies
        self._api = api
        self._pending: dict[int, _PendingQuery] = {}  # by number, the oldest first
        self._last_number = 0

    def begin(self, action: Gather) -> None:
        """Query all peers. If too many queries are pending, finish the oldest with partial data."""
        self._last_number += 1
        deadline = self._clock.now + limits.GATHER_WAIT_NS
        pending = _PendingQuery(action, deadline, dict.fromkeys(self._routes.names))
        self._pending[self._last_number] = pending
        for peer in self._routes.names:
            self._routes.send(peer, StreamsQuery(self._last_number, action.names))
        if action.names:
            pending.streams.update(self._api.list_streams(action.names, self._clock.date))
        else:
            pending.usages.append(self._api.usage())
        self._reply_if_done(self._last_number)
        while len(self._pending) > limits.MAX_GATHERS:
            self._reply_if_done(next(iter(self._pending)), is_expired=True)
        self._set_timer()

    def on_peer_gone(self, peer: str) -> None:
        """Stop waiting for replies from a disconnected peer."""
        for number, pending in list(self._pending.items()):
            pending.awaited_peers.pop(peer, None)
            self._reply_if_done(number)

    def _set_timer(self) -> None:
        """Set the timer to the deadline of the oldest pending query."""
        deadline = next((pending.deadline for pending in self._pending.values()), None)
        self._timers.set(self, deadline)

    def run_due_work(self) -> None:
        """Reply to timed-out queries with the results collected so far."""
        for number, pending in list(self._pending.items()):
            if pending.deadline > self._clock.now:
                break
            self._reply_if_done(number, is_expired=True)
        self._set_timer()

    def on_query(self, peer: str, query: StreamsQuery) -> None:
        """Reply to a peer's query with local stream details or usage."""
        api = self._api
        if query.names:
            reply = StreamsReply(query.number, api.list_streams(query.names, self._clock.date))
        else:
            reply = StreamsReply(query.number, {}, api.usage())
        self._routes.send(peer, reply)

    def on_reply(self, peer: str, reply: StreamsReply) -> None:
        """Merge a peer's reply into the pending query."""
        pending = self._pending.get(reply.number)
        if pending is None or peer not in pending.awaited_peers:
            return
        del pending.awaited_peers[peer]
        pending.streams.update(reply.streams)
        if reply.usage is not None:
            pending.usages.append(reply.usage)
        self._reply_if_done(reply.number)

    def _reply_if_done(self, number: int, *, is_expired: bool = False) -> None:
        pending = self._pending[number]
        if pending.awaited_peers and not is_expired and not _has_all_streams(pending):
            return
        del self._pending[number]
        action = pending.action
        if action.reply:
            body = self._api.build_gathered_response(action, pending.streams, pending.usages)
            self._replies.send(action.reply, body)


def _has_all_streams(pending: _PendingQuery) -> bool:
    """Return whether every requested stream has been reported."""
    names = pending.action.names
    return bool(names) and all(name in pending.streams for name in names)
