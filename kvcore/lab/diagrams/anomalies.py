"""Find the stale reads and lost updates among the calls of a timeline, in O(n log n) time."""

from collections.abc import Iterator, Sequence

from kvcore.limits import Nanos
from kvcore.sim.network.exchange_recorder import Exchange
from kvcore.sim.tracing.kv_protocol import KeyReply, KeyRequest
from kvcore.structs import FrozenStruct


class KeyCall(FrozenStruct):
    """A request for a key, as far as it had progressed at the end of the timeline."""

    exchange: Exchange
    request: KeyRequest
    reply: KeyReply
    is_in_flight: bool
    gave_up: Nanos | None
    is_canceled: bool
    deletions: int  # of the bucket, before this call; revisions start again after each

    @property
    def revision(self) -> int:
        """The revision in the reply, or 0 if it has none."""
        return self.reply.revision or 0

    @property
    def is_acked(self) -> bool:
        """Whether the call is a write that succeeded."""
        return self.request.op != "get" and self.reply.outcome == "ok"


def find_anomalies(calls: Sequence[KeyCall]) -> dict[int, str]:
    """Describe each stale read and lost update, by its position in `calls`.

    If a call missed or overwrote several writes, its description names the first one in `calls`.
    """
    by_key: dict[tuple[str, int], dict[int, KeyCall]] = {}
    for position, call in enumerate(calls):
        by_key.setdefault((call.request.key, call.deletions), {})[position] = call
    return dict(found for same_key in by_key.values() for found in _check_key(same_key))


def _check_key(calls: dict[int, KeyCall]) -> Iterator[tuple[int, str]]:
    """Replay one key's calls in time order, and compare each with those that have returned."""
    end = 1 + max(call.revision for call in calls.values())
    all_writes, returned_writes = _WriteIndex(end), _WriteIndex(end)
    events = []
    for position, call in calls.items():
        if call.is_acked:
            all_writes.add(call.revision, position)
        if call.reply.outcome == "ok":
            events.append((call.exchange.sent, "send", position))
        if call.gave_up is None and call.exchange.received is not None:
            events.append((call.exchange.received, "return", position))

    last_returned: dict[str, int] = {}  # by client
    for _, kind, position in sorted(events):  # at equal times, "return" sorts before "send"
        call = calls[position]
        client = call.exchange.client
        if kind == "return":
            last_returned[client] = max(position, last_returned.get(client, 0))
            if call.is_acked:
                returned_writes.add(call.revision, position)
        elif call.request.op == "get":
            if (missed := returned_writes.find_first(call.revision + 1, end)) is not None:
                writer, op = calls[missed].exchange.client, calls[missed].request.op
                yield position, f"stale read: misses {writer}'s acked {op}"
        elif call.request.op == "put" and client in last_returned:
            read = calls[last_returned[client]]
            lost = all_writes.find_first(read.revision + 1, call.revision)
            if read.reply.value is not None and lost is not None:
                writer, op = calls[lost].exchange.client, calls[lost].request.op
                yield position, f"lost update: overwrites {writer}'s {op}"


class _WriteIndex:
    """A sparse segment tree of the positions of writes, over the revisions below `end`.

    Node `end + revision` is a leaf, and node `n` holds the minimum of nodes `2n` and `2n + 1`.
    """

    def __init__(self, end: int) -> None:
        self._end = end
        self._nodes: dict[int, int] = {}

    def add(self, revision: int, position: int) -> None:
        node = self._end + revision
        while node and position < self._nodes.get(node, position + 1):
            self._nodes[node] = position
            node //= 2

    def find_first(self, start: int, stop: int) -> int | None:
        """Return the lowest position of a write whose revision is in `range(start, stop)`."""
        left, right = self._end + start, self._end + stop
        covering: list[int] = []
        while left < right:
            covering += left, right - 1
            left, right = (left + 1) // 2, right // 2
        return min((self._nodes[node] for node in covering if node in self._nodes), default=None)
