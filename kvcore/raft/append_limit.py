"""Limit the entries that a custom Raft sends, so that a follower can catch up from any backlog.

A class may send a whole backlog at once, but a link limits the size of a frame and of its buffer.
So each follower gets `limits.MAX_APPEND_BYTES` of entries per event-loop iteration. Of a larger
message, it gets the first part that it lacks, and the next part when it has acknowledged that one.

The class gets a successful reply only for the last part. To the class, the message is merely
delayed or lost, which every Raft must tolerate.
"""

from msgspec.structs import replace

from kvcore import limits
from kvcore.raft.log import ENTRY_BYTES
from kvcore.raft.messages import AppendEntries, AppendReply


class AppendLimit:
    """One server's budgets for `AppendEntries`, and the messages that it has cut short."""

    def __init__(self) -> None:
        self._spent_bytes: dict[str, int] = {}  # by follower, in this iteration
        self._cuts: set[tuple[str, int]] = set()  # (follower, last index) of each partial message
        self.unfinished: dict[str, AppendEntries] = {}  # by follower: the latest that did not fit

    def reset_budgets(self) -> None:
        """Start a new event-loop iteration."""
        self._spent_bytes.clear()

    def fit(self, to: str, message: AppendEntries, match: int) -> AppendEntries | None:
        """Return the part to send now, if any, to a follower whose match index is `match`."""
        previous, entries = message.previous_index, message.entries
        spent = self._spent_bytes.get(to, 0)
        if has_entries := bool(entries):
            self.unfinished[to] = message
            if spent >= limits.MAX_APPEND_BYTES:
                return None

        # Skip the entries that the follower has acknowledged, or it would get the first part
        # forever.
        is_large = spent + sum(ENTRY_BYTES + len(e.data) for e in entries) > limits.MAX_APPEND_BYTES
        if is_large and (skipped := min(match - previous, len(entries))) > 0:
            term = entries[skipped - 1].term
            previous, entries = previous + skipped, entries[skipped:]
            message = replace(message, previous_index=previous, previous_term=term, entries=entries)

        # The first entry is sent even if it exceeds the budget, because an entry can't be split.
        for count, entry in enumerate(entries):
            spent = self._spent_bytes[to] = spent + ENTRY_BYTES + len(entry.data)
            if count and spent > limits.MAX_APPEND_BYTES:
                self._cuts.add((to, previous + count))
                commit = min(message.commit, previous + count)
                return replace(message, entries=entries[:count], commit=commit)

        if has_entries:
            del self.unfinished[to]
        self._cuts.discard((to, previous + len(entries)))
        return message

    def is_partial(self, reply: AppendReply) -> bool:
        """Return whether a successful reply acknowledges only a part of a message."""
        return (reply.sender, reply.index) in self._cuts
