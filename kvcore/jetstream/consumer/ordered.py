"""Ordered consumers: watches whose client detects a gap and then creates a new consumer.

Deliveries can be lost when the leader changes, a route closes or the client reconnects. The server
doesn't know which ones, but the client does: after a gap in the consumer sequence, it discards the
message and restarts from its own last stream sequence.

A heartbeat can't reveal the gap, because nats.js never checks its sequence, and nats-py does so
only after its first message. So the consumer repeats its newest message, with a sequence that no
client expects (`RESUMED`). If no message since its start is still stored, the client lacks nothing
and the consumer continues. That matters to an updates-only watch, because a client that has
received no message restarts from sequence 1.
"""

from collections.abc import Callable, Iterator, Sequence

from kvcore import limits
from kvcore.jetstream.actions import Delivery
from kvcore.jetstream.clocks import Clock
from kvcore.jetstream.consumer.consumer import RESUMED, Consumer
from kvcore.jetstream.consumer.shared_search import SharedSearch
from kvcore.jetstream.stream.records import StoredMessage
from kvcore.jetstream.stream.stream import Stream
from kvcore.limits import Nanos


class OrderedConsumer(Consumer):
    """A consumer that makes its client restart whenever a delivery may have been lost."""

    def __init__(
        self,
        stream: Stream,
        name: str,
        clock: Clock,
        now: Nanos,
        last_seq: int | None,
        *,
        shared_search: SharedSearch,
    ) -> None:
        self._shared_search = shared_search
        super().__init__(stream, name, clock, now, last_seq)
        self._is_resumed = self._is_disrupted = last_seq is None
        self.has_reconnected = False  # the client subscribed again after a delivery
        self._was_subscribed = False
        self._must_deliver = False  # only a message can reveal whether earlier ones were lost
        self._first_seq = stream.consumers[name].start_seq or self._choose_first_seq(self._last_seq)
        if self._is_resumed:
            self._consumer_seq = 0
            self._scanned_seq = max(self._scanned_seq, self._first_seq - 1)
            self._search = self._search_repeat()

    def _start_search(self, creation_seq: int) -> Iterator[Sequence[int]]:
        search = super()._start_search(creation_seq)
        if self.config.is_watch_restart:
            return self._shared_search.walk(self.config.filters, self._scanned_seq + 1)
        return search

    def _search_repeat(self) -> Iterator[Sequence[int]]:
        """Yield the newest message that the client may lack, if there is one."""
        newest = yield from self._shared_search.find_newest(self.config.filters, self._first_seq)
        self._must_deliver = newest > 0
        if newest:
            self._consumer_seq = RESUMED
            self._must_send_heartbeat = False  # nats.js would take it for the end of a listing
            yield self.stream.messages.select_stored([newest])

    @property
    def is_obsolete(self) -> bool:
        """Whether the consumer has a gap, so that its client must replace it."""
        return self._consumer_seq >= RESUMED

    @property
    def has_sent_gap(self) -> bool:
        """Whether the message that makes the client replace the consumer has been sent."""
        return self._consumer_seq > RESUMED

    @property
    def last_seen_at(self) -> Nanos:
        """When the consumer last had a subscriber, or else when it began to run on this server."""
        return self._last_interest_at

    def is_overdue(self, now: Nanos) -> bool:
        """Return whether the client has had enough time to subscribe or to reconnect."""
        return not self.interested and now >= self._last_interest_at + limits.WATCHER_RETURN_NS

    def may_be_left_over(self, now: Nanos) -> bool:
        """Return whether a fault could explain why the consumer has no subscriber."""
        if self._is_disrupted or self.config.is_watch_restart or self.is_obsolete:
            return True
        return not self._was_subscribed and self.is_overdue(now)  # the create request timed out

    def on_subscribed(self) -> None:
        """Handle a new subscription, such as that of a client that has reconnected."""
        if not self._consumer_seq:
            return
        self._must_deliver = self.has_reconnected = True
        if self._is_resumed:
            # The sequences began again at 1, so the next one could be what the client expects.
            self._consumer_seq = RESUMED

    def on_route_lost(self) -> None:
        """Handle the loss of the route to the subscriber's server."""
        self._is_disrupted = True

    def serve(self, now: Nanos, has_interest: Callable[[str], bool], budget: int) -> list[Delivery]:
        """Return the due deliveries, or start the search for a message to repeat."""
        if (
            self._must_deliver
            and not self._pending.count
            and has_interest(self.config.deliver_subject)
        ):
            self._search = self._search_repeat()
            return []
        deliveries = super().serve(now, has_interest, budget)
        self._was_subscribed |= self.interested
        return deliveries

    def _take_delivery(self, message: StoredMessage) -> Delivery:
        self._must_deliver = False
        return super()._take_delivery(message)

    @property
    def num_pending(self) -> int:
        """The number of undelivered messages. A client takes 0 for the end of a listing."""
        return super().num_pending or int(self.is_obsolete)

    @property
    def _inactive_threshold(self) -> Nanos:
        # nats-py doesn't delete the consumer that it replaces.
        threshold = self.config.inactive_threshold
        return min(threshold, limits.REPLACED_CONSUMER_NS) if self.has_sent_gap else threshold
