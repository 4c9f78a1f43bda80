"""Deliver policies: select the messages that a consumer starts with.

Most policies define a start sequence. `last` and `last_per_subject` instead select individual
messages up to `last_seq`, the stream's last sequence when the consumer was created. Matching
messages stored after that are always included. Results can be large, so they are yielded in chunks.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence

from kvcore.jetstream.stream.consumer_config import ConsumerConfig
from kvcore.jetstream.stream.messages import Messages

_LAST_POLICIES = ("last", "last_per_subject")


def first_seq(messages: Messages, config: ConsumerConfig, last_seq: int) -> int:
    """Return the sequence at which a new consumer starts scanning the stream."""
    match config.deliver_policy:
        case "by_start_sequence":
            return max(config.opt_start_seq, messages.first_seq)
        case "by_start_time":
            return min(messages.seq_at_time(config.opt_start_time or 0), last_seq + 1)
        case "new":
            return last_seq + 1
        case _:
            return min(max(messages.first_seq, 1), last_seq + 1)


def search(
    messages: Messages, config: ConsumerConfig, first: int, last_seq: int
) -> Iterator[Sequence[int]]:
    """Yield the sequences to deliver in ascending chunks, as of the start of the iteration."""
    if config.deliver_policy in _LAST_POLICIES:
        return _search_newest(messages, config, last_seq)
    return messages.walk(config.filters, first)


def compute_initial_position(
    config: ConsumerConfig, first: int, last_seq: int, pending: Sequence[int], history: int
) -> int:
    """Return the stream sequence that a new consumer reports as last delivered.

    Only the first item of `pending` is used. `history` is the per-subject message limit: with a
    limit of 1, `last_per_subject` starts at the same position as `all`.
    """
    if config.deliver_policy not in _LAST_POLICIES:
        return first - 1
    per_subject = config.deliver_policy == "last_per_subject"
    if per_subject and history == 1:
        return first - 1
    if pending:
        return pending[0] - 1
    return max(first, last_seq) - 1 if per_subject or not config.filters else first - 1


def search_remaining(
    messages: Messages, config: ConsumerConfig, delivered: int, last_seq: int
) -> Iterator[Sequence[int]]:
    """Yield the sequences that a consumer has yet to deliver after `delivered`, in chunks.

    `last_seq` is the stream's last sequence at consumer creation. Filters may have changed since.
    """
    if config.deliver_policy != "last_per_subject" or delivered >= last_seq:
        yield from messages.walk(config.filters, delivered + 1)
        return
    for chunk in _search_newest(messages, config, last_seq):
        yield chunk[bisect_right(chunk, delivered) :]


def _search_newest(
    messages: Messages, config: ConsumerConfig, last_seq: int
) -> Iterator[Sequence[int]]:
    # Compute `later` before the first yield. Otherwise it would include messages stored during the
    # search, which the consumer already queues.
    later = messages.sequences(config.filters, last_seq + 1) if messages.last_seq > last_seq else []

    newest: Sequence[int] = ()
    for chunk in messages.walk_newest(config.filters, last_seq):
        if config.deliver_policy == "last":
            newest = chunk[-1:] or newest
            yield ()
        else:
            yield chunk
    yield [seq for seq in (*newest, *later) if messages.subject_of(seq) is not None]
