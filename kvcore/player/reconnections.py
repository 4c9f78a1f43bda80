"""Find the reconnections that move a client's card to another server.

Clients with the same name share one card. It stands for the client that was active last, so only
that client's reconnections move it.
"""

from bisect import bisect_right, insort
from collections.abc import Callable, Iterator
from itertools import pairwise
from urllib.parse import urlparse

from kvcore.limits import Nanos
from kvcore.sim.network.client_record import ClientRecord
from kvcore.sim.simulation import Simulation
from kvcore.structs import FrozenStruct


class Placement(FrozenStruct):
    """Where a call or a watch update has put a card."""

    at: Nanos
    server: str  # "" if the client has closed, which removes the card
    reply_to: str = ""  # of a call; it tells namesakes on the same server apart


def _list_connections(simulation: Simulation, record: ClientRecord) -> list[tuple[Nanos, str]]:
    """Return the time and server of a client's connections. Its URLs may say `localhost`."""
    names = {host.config.port: name for name, host in simulation.hosts.items()}
    ports = [(at, urlparse(urls[0]).port) for at, urls in record.connections if urls]
    return [(at, names[port]) for at, port in ports if port in names]


def find_server(simulation: Simulation, record: ClientRecord, at: Nanos) -> str | None:
    """Return the server of a client's latest connection up to `at`, or None if it had none."""
    connections = reversed(_list_connections(simulation, record))
    return next((server for time, server in connections if time <= at), None)


class ReconnectionReader:
    """An incremental reader of the reconnections of the clients that the player draws."""

    def __init__(self) -> None:
        self._placements: dict[str, list[Placement]] = {}  # by client name, oldest first
        self._seen: set[tuple[ClientRecord, Nanos]] = set()

    def place(self, name: str, placement: Placement) -> None:
        """Record where the card with this name is drawn."""
        insort(self._placements.setdefault(name, []), placement, key=lambda each: each.at)

    def forked(self, is_kept: Callable[[str, Nanos], bool]) -> "ReconnectionReader":
        """Return a reader for a fork. It reads the earlier reconnections again.

        `is_kept(name, at)` returns whether the fork keeps a card's placement.
        """
        reader = ReconnectionReader()
        for name, placements in self._placements.items():
            reader._placements[name] = [each for each in placements if is_kept(name, each.at)]
        return reader

    def read(self, simulation: Simulation) -> Iterator[tuple[Nanos, str, str]]:
        """Yield the time, the client's name and the new server of each new move of a card."""
        for record in simulation.client_records:
            for (_, old), (at, new) in pairwise(_list_connections(simulation, record)):
                if old != new and (record, at) not in self._seen:
                    self._seen.add((record, at))
                    if self._is_drawn(simulation, record, at):
                        yield at, record.name, new

    def _is_drawn(self, simulation: Simulation, record: ClientRecord, at: Nanos) -> bool:
        placements = self._placements.get(record.name, [])
        count = bisect_right(placements, at, key=lambda each: each.at)
        if not count:
            return False

        # `publish_async` and old-style requests use inboxes that identify no client.
        latest = placements[count - 1]
        if any(latest.reply_to.startswith(each.inboxes) for each in simulation.client_records):
            return latest.reply_to.startswith(record.inboxes)
        return find_server(simulation, record, latest.at) == latest.server
