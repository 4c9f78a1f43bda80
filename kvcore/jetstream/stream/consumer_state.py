"""Replicated consumer state: which messages were delivered and acknowledged.

A message is redelivered until it is acknowledged. For each unacknowledged message, a consumer
records the consumer sequence of its first delivery and a redelivery count. Everything up to the ack
floor is settled, that is, needs no further ack. The floor is a pair: a consumer sequence, which
counts deliveries, and a stream sequence, which can have gaps.

The running consumer on the leader has one copy of the state. The stream has a second, which lags
slightly because only `Acked` commands update it. The events of one event-loop iteration go into one
or more commands. Each command carries an ack log, with three numbers per event:

    stream sequence u64, consumer sequence u64, delivery count u64
        (count 0: acknowledged; count 2^64 - 1: `max_deliver` reached)

Replaying the ack log reproduces the state. After a restart the consumer resumes from the stream's
copy, so messages delivered just before a crash may be redelivered.

State is replicated for durable consumers, pull consumers and consumers with acks, which must resume
after a restart, and for consumers without heartbeats, whose clients cannot detect a gap
(`CreateConsumer.tracks_progress`). With `interest` or `workqueue` retention it is replicated for
all consumers, because it determines when messages are removed. Other consumers, such as watches,
need no state: their clients detect a gap and create a new consumer. The storage records are:

    A name         delivered, floor (each: consumer u64, stream u64), last sequence at creation
    A name . seq   first delivery u64, redelivery count u64, pending flag
"""

from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from itertools import takewhile
from struct import Struct

from kvcore.jetstream.stream import consumer_start
from kvcore.jetstream.stream.config import StreamConfig
from kvcore.jetstream.stream.consumer_config import ConsumerConfig
from kvcore.jetstream.stream.messages import Messages
from kvcore.storage import keys
from kvcore.storage.overlay import Records

_ACK_LOG_EVENT = Struct(">QQQ")
_HEAD = Struct(">QQQQQ")
_ENTRY = Struct(">QQ?")
_ACKED = 0
_EXHAUSTED = (1 << 64) - 1


def encode_delivery(seq: int, consumer_seq: int, count: int) -> bytes:
    """Encode an ack log event: the `count`th delivery of `seq`, as `consumer_seq`."""
    return _ACK_LOG_EVENT.pack(seq, consumer_seq, count)


def encode_ack(seq: int, consumer_seq: int) -> bytes:
    """Encode an ack log event: the client acknowledged delivery `consumer_seq` of `seq`."""
    return _ACK_LOG_EVENT.pack(seq, consumer_seq, _ACKED)


def encode_exhausted(seq: int) -> bytes:
    """Encode an ack log event: `seq` reached `max_deliver` without an ack."""
    return _ACK_LOG_EVENT.pack(seq, 0, _EXHAUSTED)


class ConsumerState:
    """The delivery and ack state of one consumer.

    `start` is the consumer's first sequence, and `last_seq` the stream's last sequence at its
    creation. `dirty` collects the sequences whose entries changed; `save` clears it.
    """

    def __init__(self, policy: str, start: int, last_seq: int) -> None:
        self.policy = policy
        self.delivered_consumer = 0
        self.delivered_stream = start - 1
        self.floor_consumer = 0
        self.floor_stream = start - 1
        self.last_seq = last_seq
        # Sequence → consumer sequence of its first delivery, ascending. A plain dict would scan all
        # deleted slots to find its first key.
        self.pending: OrderedDict[int, int] = OrderedDict()
        self.redeliveries: dict[int, int] = {}  # sequence → redelivery count
        self.dirty: dict[int, None] = {}

    def copy(self) -> "ConsumerState":
        """Return an independent copy of the state."""
        other = ConsumerState(self.policy, 1, self.last_seq)
        other.delivered_consumer = self.delivered_consumer
        other.delivered_stream = self.delivered_stream
        other.floor_consumer = self.floor_consumer
        other.floor_stream = self.floor_stream
        other.pending = OrderedDict(self.pending)
        other.redeliveries = dict(self.redeliveries)
        return other

    def needs(self, seq: int) -> bool:
        """Return whether the stream must retain a matching message for this consumer.

        A message that reached `max_deliver` is retained, because it was never acknowledged.
        """
        if seq in self.redeliveries:
            return True
        if seq <= self.floor_stream:
            return False
        return self.policy != "explicit" or seq > self.delivered_stream or seq in self.pending

    # Deliveries and acks.

    def deliver(self, seq: int, consumer_seq: int, count: int) -> None:
        """Record the `count`th delivery of a message."""
        self.delivered_consumer = max(self.delivered_consumer, consumer_seq)
        self.delivered_stream = max(self.delivered_stream, seq)
        if self.policy == "none":
            self.floor_consumer, self.floor_stream = self.delivered_consumer, self.delivered_stream
            return

        if seq not in self.pending:
            self._add_pending(seq, consumer_seq)
        if count > 1:
            self.redeliveries[seq] = count - 1
        self.dirty[seq] = None

    def _add_pending(self, seq: int, consumer_seq: int) -> None:
        is_last = not self.pending or seq > next(reversed(self.pending))
        self.pending[seq] = consumer_seq
        if not is_last:  # rare: a settled message was delivered again
            self.pending = OrderedDict(sorted(self.pending.items()))

    def ack(self, seq: int, consumer_seq: int) -> list[int]:
        """Record an ack (cumulative with policy "all") and return the sequences it settles."""
        if self.policy != "all":
            return self.settle(seq)
        if consumer_seq <= self.floor_consumer or seq <= self.floor_stream:
            return []

        settled = list(takewhile(lambda other: other <= seq, self.pending))
        for other in settled:
            self._drop(other)
        self.floor_consumer, self.floor_stream = consumer_seq, seq
        return settled

    def settle(self, seq: int) -> list[int]:
        """Stop waiting for a message's ack. Return `[seq]`, or `[]` if none was outstanding."""
        consumer_seq = self.pending.get(seq)
        if consumer_seq is None and seq not in self.redeliveries:
            return []
        self._drop(seq)
        if consumer_seq is not None:
            self._advance_ack_floor(consumer_seq, seq)
        return [seq]

    def settle_removed(self, removed: Sequence[int], is_stored: Callable[[int], bool]) -> list[int]:
        """Stop waiting for acks of removed messages. Return those that were unacknowledged."""
        # After a large purge, checking the unacknowledged messages is cheaper than settling each
        # removed one.
        if len(removed) > len(self.pending) + len(self.redeliveries):
            missing = {
                seq: None for seq in (*self.pending, *self.redeliveries) if not is_stored(seq)
            }
            # With "all" the floor may depend on the order, and all replicas must agree on it.
            in_order = self.policy == "all" and len(missing) > 1
            removed = [seq for seq in removed if seq in missing] if in_order else list(missing)
        return [seq for seq in removed if self.settle(seq)]

    def give_up(self, seq: int) -> None:
        """Stop redelivering a message, keeping its redelivery count and the ack floor."""
        self.pending.pop(seq, None)
        self.redeliveries[seq] = self.redeliveries.get(seq, 0) + 1
        self.dirty[seq] = None

    def _drop(self, seq: int) -> None:
        self.pending.pop(seq, None)
        self.redeliveries.pop(seq, None)
        self.dirty[seq] = None

    def _advance_ack_floor(self, consumer_seq: int, seq: int) -> None:
        """Advance the ack floor if the first message above it was just settled.

        With policy "all", the floor can hold the consumer sequence of a redelivery, which is higher
        than those of pending messages.
        """
        first = next(iter(self.pending), 0)
        if not first:
            self.floor_consumer, self.floor_stream = self.delivered_consumer, self.delivered_stream
        elif consumer_seq == self.floor_consumer + 1 and seq < first:
            self.floor_consumer, self.floor_stream = self.pending[first] - 1, first - 1

    def replay(self, ack_log: bytes, is_stored: Callable[[int], bool]) -> list[int]:
        """Apply an ack log and return the sequences it settles. Removed messages need no ack."""
        settled: list[int] = []
        for seq, consumer_seq, count in _ACK_LOG_EVENT.iter_unpack(ack_log):
            if count == _ACKED:
                settled += self.ack(seq, consumer_seq)
            elif count == _EXHAUSTED:
                if is_stored(seq):
                    self.give_up(seq)
            else:
                self.deliver(seq, consumer_seq, count)
                if self.policy == "none":
                    settled.append(seq)
                elif not is_stored(seq):
                    # The message was removed after the leader delivered it, but before this command
                    # was applied.
                    self.settle(seq)
        return settled

    # Serialization.

    def encode(self) -> bytes:
        """Serialize the state without its per-message entries."""
        return _HEAD.pack(
            self.delivered_consumer,
            self.delivered_stream,
            self.floor_consumer,
            self.floor_stream,
            self.last_seq,
        )

    def encode_entry(self, seq: int) -> bytes | None:
        """Serialize the entry of an unacknowledged message, or return None if it is settled."""
        if seq not in self.pending and seq not in self.redeliveries:
            return None
        return _ENTRY.pack(
            self.pending.get(seq, 0), self.redeliveries.get(seq, 0), seq in self.pending
        )

    def read_entry(self, seq: int, record: bytes) -> None:
        """Load an entry written by `encode_entry`. Entries must be loaded in sequence order."""
        consumer_seq, redeliveries, is_pending = _ENTRY.unpack(record)
        if is_pending:
            self.pending[seq] = consumer_seq
        if redeliveries:
            self.redeliveries[seq] = redeliveries


def decode(policy: str, record: bytes) -> ConsumerState:
    """Decode a record written by `ConsumerState.encode`."""
    state = ConsumerState(policy, 1, 0)
    (
        state.delivered_consumer,
        state.delivered_stream,
        state.floor_consumer,
        state.floor_stream,
        state.last_seq,
    ) = _HEAD.unpack(record)
    return state


def is_tracked(config: ConsumerConfig, stream: StreamConfig) -> bool:
    """Return whether the configuration requires the consumer's progress to be replicated."""
    is_watch = not config.durable_name and not config.acks and not config.is_pull
    return not is_watch or stream.retention != "limits"


def build_initial_state(messages: Messages, config: ConsumerConfig, history: int) -> ConsumerState:
    """Build the state of a new consumer. `history` is the stream's per-subject message limit."""
    last_seq = messages.last_seq
    first = consumer_start.first_seq(messages, config, last_seq)
    chunks = filter(None, consumer_start.search(messages, config, first, last_seq))
    position = consumer_start.compute_initial_position(
        config, first, last_seq, next(chunks, ()), history
    )
    return ConsumerState(config.ack_policy, position + 1, last_seq)


def save(records: Records, gid: int, name: str, state: ConsumerState) -> None:
    """Write the consumer's position and its changed entries to storage."""
    records.put(keys.position(gid, name), state.encode())
    for seq in state.dirty:
        key = keys.unsettled(gid, name, seq)
        entry = state.encode_entry(seq)
        if entry is None:
            records.delete(key)
        else:
            records.put(key, entry)
    state.dirty.clear()


def erase(records: Records, gid: int, name: str, state: ConsumerState) -> None:
    """Delete a consumer's state from storage."""
    records.delete(keys.position(gid, name))
    for seq in {**state.pending, **state.redeliveries}:
        records.delete(keys.unsettled(gid, name, seq))


def restore(records: Records, gid: int, policies: Mapping[str, str]) -> dict[str, ConsumerState]:
    """Load the states of a stream's consumers. `policies` maps each name to its ack policy."""
    states: dict[str, ConsumerState] = {}
    for key, record in records.scan(*keys.positions(gid)):
        encoded, _, seq = keys.suffix(key).partition(b".")
        name = encoded.decode()
        if name not in policies:
            continue

        # A consumer's position key is a prefix of its entries' keys, so the scan returns it first.
        if seq:
            states[name].read_entry(int.from_bytes(seq, "big"), record)
        else:
            states[name] = decode(policies[name], record)
    return states
