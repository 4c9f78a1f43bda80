"""Ack timers and the redelivery queue.

A client has `ack_wait` to acknowledge a message. A timeout or a NAK queues it for redelivery, ahead
of new messages. `backoff` sets a separate timeout for each attempt. A client can restart the timer
with +WPI, or add a delay to its NAK.

Deadlines are kept in a heap. Entries for acknowledged or rescheduled messages become stale, and are
skipped when they reach the top.
"""

from heapq import heapify, heappop, heappush

from kvcore.jetstream.stream.consumer_config import ConsumerConfig
from kvcore.limits import MIN_CONSUMER_TIMER_NS, Nanos

_SLACK_COUNT = 64  # a heap of this size is not worth a rebuild


class Redelivery:
    """The ack timers and redelivery queue of one consumer."""

    def __init__(self, config: ConsumerConfig) -> None:
        self._config = config
        self._due: dict[int, Nanos] = {}
        self._heap: list[tuple[Nanos, int]] = []
        self.queue: dict[int, None] = {}  # sequences to deliver again, in this order

    def get_ack_wait(self, redeliveries: int) -> Nanos:
        """Return the ack timeout in nanoseconds after the given number of redeliveries."""
        backoff = self._config.backoff
        wait = backoff[min(redeliveries, len(backoff) - 1)] if backoff else self._config.ack_wait
        return max(wait, MIN_CONSUMER_TIMER_NS)

    def start_timer(self, seq: int, redeliveries: int, now: Nanos) -> None:
        """Start or restart a message's ack timer, after a delivery or `in_progress`."""
        self.queue.pop(seq, None)  # cancel a redelivery that is waiting for a worker
        self._set_deadline(seq, now + self.get_ack_wait(redeliveries))

    def delay(self, seq: int, redeliveries: int, now: Nanos, delay: Nanos) -> None:
        """Schedule a delayed NAK. As in nats-server, backoff beyond `ack_wait` adds to it."""
        self.queue.pop(seq, None)
        self._set_deadline(
            seq, now + delay + self.get_ack_wait(redeliveries) - self._config.ack_wait
        )

    def enqueue(self, seq: int) -> None:
        """Queue a message for immediate redelivery."""
        self._due.pop(seq, None)
        self.queue.setdefault(seq)

    def forget(self, seq: int) -> None:
        """Cancel a message's ack timer and any queued redelivery."""
        self._due.pop(seq, None)
        self.queue.pop(seq, None)

    def get_elapsed(self, seq: int, redeliveries: int, now: Nanos) -> Nanos:
        """Return the nanoseconds since a message's ack timer started, or 0 if it has none."""
        due = self._due.get(seq)
        return 0 if due is None else max(now - due + self.get_ack_wait(redeliveries), 0)

    def pop_expired(self, now: Nanos) -> list[int]:
        """Remove the expired ack timers and return their sequences, ascending."""
        timed_out = []
        heap = self._heap
        while heap and heap[0][0] <= now:
            deadline, seq = heappop(heap)
            if self._due.get(seq) == deadline:
                del self._due[seq]
                timed_out.append(seq)
        return sorted(timed_out)

    def next_deadline(self) -> Nanos | None:
        """Return the earliest ack deadline, or None."""
        heap = self._heap
        while heap and self._due.get(heap[0][1]) != heap[0][0]:
            heappop(heap)
        return heap[0][0] if heap else None

    def last_deadline(self) -> Nanos:
        """Return the latest ack deadline, or 0."""
        return max(self._due.values(), default=0)

    def update(self, config: ConsumerConfig) -> None:
        """Apply a new configuration, shifting all deadlines by the change in `ack_wait`."""
        difference = config.ack_wait - self._config.ack_wait
        self._config = config
        if difference:
            self._due = {seq: deadline + difference for seq, deadline in self._due.items()}
            self._heap = [(deadline, seq) for seq, deadline in self._due.items()]
            heapify(self._heap)

    def _set_deadline(self, seq: int, deadline: Nanos) -> None:
        self._due[seq] = deadline
        heappush(self._heap, (deadline, seq))
        if len(self._heap) > _SLACK_COUNT and len(self._heap) > 4 * len(self._due):
            self._heap = [(deadline, seq) for seq, deadline in self._due.items()]
            heapify(self._heap)
