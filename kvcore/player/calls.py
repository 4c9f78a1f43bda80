"""Convert client requests, replies and watch updates to player events."""

from bisect import bisect_right
from collections.abc import Callable, Mapping

from kvcore.limits import Nanos
from kvcore.player.call_text import describe
from kvcore.player.message_text import CREATE_BUCKET, GAVE_UP, describe_request, describe_timeout
from kvcore.player.recording import PlayerEvent
from kvcore.player.state import StatePatch
from kvcore.sim.network.client_traffic import ClientTraffic, WatchDelivery
from kvcore.sim.network.exchange_recorder import Exchange

CALL_ENDS = ("answered", "gave up")  # event kinds after which the client's code continues
CALL_KINDS = ("request", "answer", "create", "created", "watch", "closed", *CALL_ENDS)
_CONCURRENT_READS_COUNT = 16  # how far back `is_reading` looks


class CallReader:
    """An incremental reader of client traffic."""

    def __init__(self, to_micros: Callable[[Nanos], int], first: int = 0) -> None:
        self._to_micros = to_micros
        self._first = first  # the number of the first call
        self._pending: dict[int, Exchange] = {}
        self.clients: dict[str, str] = {}  # client names, by reply subject
        self._calls: dict[str, list[str]] = {}  # the numbers of a client's calls
        self._abandoned: set[int] = set()  # the numbers of pending calls that timed out
        self._last_timeouts: dict[str, Nanos] = {}  # by client
        self._exchange_count = 0
        self._send_times: list[Nanos] = []  # when each call began
        self._delivery_count = 0
        self._reads: list[Exchange] = []

    def is_reading(self, at: Nanos) -> bool:
        """Return whether a get was waiting for its reply at this time."""
        end = bisect_right(self._reads, at, key=lambda read: read.sent)
        recent = self._reads[max(0, end - _CONCURRENT_READS_COUNT) : end]
        return any(read.answered is None or read.answered >= at for read in recent)

    def forked(self, to_micros: Callable[[Nanos], int]) -> "CallReader":
        """Return a reader for a forked simulation that continues the call numbering."""
        return CallReader(to_micros, self._first + self._exchange_count)

    def read(self, traffic: ClientTraffic, closed: Mapping[str, Nanos]) -> list[PlayerEvent]:
        """Return the new events; `closed` maps client names to the times they closed."""
        exchanges, deliveries = traffic.exchanges(), traffic.deliveries()
        events: list[PlayerEvent] = []
        for index in range(self._exchange_count, len(exchanges)):
            self._send_times.append(exchanges[index].sent)
            timeout = traffic.find_timeout(exchanges[index])
            events += self._on_request(self._first + index, exchanges[index], timeout)
        self._exchange_count = len(exchanges)
        for number, exchange in list(self._pending.items()):
            timeout = traffic.find_timeout(exchange)
            if timeout is not None and number not in self._abandoned:
                self._abandoned.add(number)
                if str(number) in self._calls.get(exchange.client, ()):  # unless it has closed
                    events.append(self._on_timeout(number, exchange, timeout))
            if exchange.received is not None:
                del self._pending[number]
                events += self._on_reply(number, exchange)
        events += [
            self._on_watch_update(delivery) for delivery in deliveries[self._delivery_count :]
        ]
        for name in [name for name in closed if name in self._calls]:
            calls = dict.fromkeys(self._calls.pop(name))
            change = {"clients": {name: None}, "operations": calls}
            # A client that lost its connection closes only after its calls have timed out.
            at = max(closed[name], self._last_timeouts.get(name, 0))
            events.append(PlayerEvent(self._to_micros(at), "closed", change=change))
        # At equal times, a reply comes before the client's next request.
        return sorted(events, key=lambda event: (event.at, event.kind == "request"))

    def _on_timeout(self, number: int, exchange: Exchange, at: Nanos) -> PlayerEvent:
        self._last_timeouts[exchange.client] = max(at, self._last_timeouts.get(exchange.client, 0))
        change = _build_call_patch(number, exchange, GAVE_UP)
        text = describe_timeout(exchange)
        return PlayerEvent(self._to_micros(at), "gave up", text, change=change)

    def _on_request(
        self, number: int, exchange: Exchange, timeout: Nanos | None
    ) -> list[PlayerEvent]:
        if not (text := describe_request(exchange)):
            return []
        is_late = timeout is not None and timeout <= exchange.sent
        result = GAVE_UP if is_late else {"outcome": "unknown", "answer": ""}
        change = _build_call_patch(number, exchange, result)
        suffix = ": it has given up, but the request was still in its buffer" if is_late else ""
        self._pending[number] = exchange
        self._calls.setdefault(exchange.client, []).append(str(number))
        self.clients[exchange.reply_to] = exchange.client
        if text.startswith("reads "):
            self._reads.append(exchange)
        request = PlayerEvent(
            self._to_micros(exchange.sent),
            "create" if exchange.subject.startswith(CREATE_BUCKET) else "request",
            f"{exchange.client} {text}{',' if ' if ' in text else ''} through "
            f"{exchange.server}{suffix}",
            change=change,
            sender=exchange.client,
            receiver=exchange.server,
            label=text.split()[0].removesuffix("s"),
            until=self._to_micros(exchange.sent if exchange.arrived is None else exchange.arrived),
            is_lost=exchange.arrived is None,
        )
        return [request]

    def _on_watch_update(self, delivery: WatchDelivery) -> PlayerEvent:
        """Build a watch update's event, numbered to sort between the surrounding calls."""
        self._delivery_count += 1
        call = self._first + max(0, bisect_right(self._send_times, delivery.sent) - 1)
        number, key = f"{call}.{self._delivery_count:07}", delivery.subject.split(".", 2)[-1]
        self._calls.setdefault(delivery.client, []).append(number)
        is_tombstone, is_lost = b"KV-Operation" in delivery.headers, delivery.received is None
        label = (
            f"{key} ✕" if is_tombstone else f"{key}={delivery.payload.decode('utf-8', 'replace')}"
        )
        operation = {"client": delivery.client, "text": f"receives {label}", "outcome": "ok"}
        operation["answer"] = f"revision {delivery.revision}"
        change = {
            "clients": {delivery.client: {"server": delivery.server}},
            "operations": {number: operation},
        }
        return PlayerEvent(
            self._to_micros(delivery.sent),
            "watch",
            f"{delivery.server} notifies watcher {delivery.client}: {label}, {operation['answer']}",
            change={} if is_lost else change,
            sender=delivery.server,
            receiver=delivery.client,
            label=label,
            until=self._to_micros(delivery.received or delivery.sent),
            is_lost=is_lost,
        )

    def _on_reply(self, number: int, exchange: Exchange) -> list[PlayerEvent]:
        call = describe(exchange)
        assert exchange.answered is not None
        assert exchange.received is not None
        answer = {
            "a reply": "done",
            "rejected, 503": "rejected, no responders",
        }.get(call.answer, call.answer)
        if call.outcome == "ok" and call.request.startswith("reads "):
            caption = f"{call.request.removeprefix('reads ')} is {answer}"
        else:
            caption = answer
        change = {"operations": {str(number): {"outcome": call.outcome, "answer": answer}}}
        received = ""
        if number in self._abandoned:
            change, received = {}, f"{exchange.client} ignores the reply: it has already given up"
        reply_event = PlayerEvent(
            self._to_micros(exchange.answered),
            "created" if exchange.subject.startswith(CREATE_BUCKET) else "answer",
            f"{exchange.server} replies to {exchange.client}: {caption}",
            sender=exchange.server,
            receiver=exchange.client,
            label="ack" if answer.startswith("stored as") else "reply",
            until=self._to_micros(exchange.received),
        )
        return [
            reply_event,
            PlayerEvent(self._to_micros(exchange.received), "answered", received, change=change),
        ]


def _build_call_patch(number: int, exchange: Exchange, result: Mapping[str, str]) -> StatePatch:
    operation = {"client": exchange.client, "text": describe_request(exchange), **result}
    return {
        "clients": {exchange.client: {"server": exchange.server}},
        "operations": {str(number): operation},
    }
