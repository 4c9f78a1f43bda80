"""Follower reads: a bucket can let any replica serve direct gets, which may be stale.

By default only the leader serves reads, after confirming its leadership, so reads are linearizable.
That costs a round trip, and a client partitioned from the majority can't read at all. With the
metadata `kvcore.reads=any`, all replicas of a bucket join one queue group and reply from local
state, with unbounded staleness. The client's own server replies if it has a replica.

The server setting `balances_direct_gets` does this for every bucket, and picks a random replica for
each get, as nats-server does. A client's reads can then go backward in time.

A replica serves reads if it is a voter, has seen a leader at least once and has not lost its log.
This excludes uninitialized replicas, but not ones that were partitioned later.
"""

from functools import partial
from typing import Protocol

from kvcore.jetstream.actions import Action
from kvcore.jetstream.api.direct_get import DirectGets
from kvcore.jetstream.stream.config import StreamConfig
from kvcore.jetstream.stream.stream import Stream
from kvcore.node.config import NodeConfig
from kvcore.node.routing.broker import Broker
from kvcore.node.routing.router import InternalSubscription, Publication
from kvcore.node.streams.writer import StreamGroup

READS = "kvcore.reads"
ANY = "any"


def may_be_stale(config: StreamConfig, server: NodeConfig) -> bool:
    """Return whether any replica, not only the leader, may serve a stream's direct gets."""
    return server.balances_direct_gets or config.metadata.get(READS) == ANY


class ApiExecutor(Protocol):
    """Executes the API requests that reach a replica; implemented by `ApiRequests`."""

    def handle(self, message: Publication) -> None:
        """Execute a request and reply to it."""

    def execute(self, actions: list[Action]) -> None:
        """Execute the actions that the API returned for a request."""


class FollowerReads:
    """Serves direct gets from one replica's local state, if the stream allows stale reads."""

    def __init__(
        self,
        group: StreamGroup,
        stream: Stream,
        server: NodeConfig,
        broker: Broker,
        direct: DirectGets,
        requests: ApiExecutor,
    ) -> None:
        self._group = group
        self._stream = stream
        self._server = server
        self._broker = broker
        self._direct = direct
        self._requests = requests
        self._has_seen_leader = False
        self._subscriptions: list[InternalSubscription] = []

    def refresh(self) -> None:
        """Update the direct get subscriptions to match the configuration and the group's state."""
        stream = self._stream
        subjects = (
            self._direct.subscriptions(stream) if self._can_serve_reads(stream.config) else []
        )
        if subjects == [sub.subject for sub in self._subscriptions]:
            return

        self.close()
        queue = f"_kvcore_direct_{stream.config.name}"
        subscribe = partial(self._broker.subscribe, is_balanced=self._server.balances_direct_gets)
        self._subscriptions = [subscribe(subject, self._on_read, queue) for subject in subjects]

    def _can_serve_reads(self, config: StreamConfig) -> bool:
        if not may_be_stale(config, self._server):
            return False
        group = self._group
        self._has_seen_leader = self._has_seen_leader or group.leader != ""
        is_voter = self._server.server_name in group.members.voters
        return is_voter and self._has_seen_leader and not group.raft.is_recovering

    def _on_read(self, message: Publication) -> None:
        actions = self._direct.answer(self._stream, message.subject, message.reply, message.payload)
        self._requests.execute(actions)

    def close(self) -> None:
        """Remove the direct get subscriptions."""
        for subscription in self._subscriptions:
            self._broker.unsubscribe(subscription)
        self._subscriptions = []
