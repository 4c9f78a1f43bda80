"""A trace of client requests, with the check's own events between them."""

from collections.abc import Mapping

from nats.aio.client import Client

from kvcore.player.call_text import describe
from kvcore.sim.network.exchange_recorder import ExchangeRecorder


class NotedRequests(ExchangeRecorder):
    """A recorder that also takes notes on events that are not requests, such as a crash."""

    def __init__(self, clients: Mapping[str, Client]) -> None:
        super().__init__(clients)
        self._notes: list[tuple[int, str]] = []  # each with the number of requests before it

    def note(self, text: str) -> None:
        """Add an event after the requests so far."""
        self._notes.append((len(self.exchanges), text))

    def clear(self) -> None:
        """Discard the requests and notes."""
        super().clear()
        self._notes.clear()

    def list_lines(self) -> list[str]:
        """Return one line for each request and note, in the order of events."""
        lines = [describe(exchange).text for exchange in self.exchanges]
        for position, text in reversed(self._notes):
            lines.insert(position, text)
        return lines
