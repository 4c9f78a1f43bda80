"""Record the calls of clients, and draw them over time."""

from msgspec.structs import replace
from nats.aio.client import Client

from kvcore.cluster import BaseCluster
from kvcore.cluster.client_trace import ClientExchangeRecorder
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.limits import MILLISECOND_NS, Nanos
from kvcore.player.call_text import describe
from kvcore.sim.network.exchange_recorder import Exchange, ExchangeRecorder
from kvcore.viz.figure import Picture
from kvcore.viz.spacetime import Band, TimelineCall, call_diagram


def record(cluster: BaseCluster, **clients: Client) -> ExchangeRecorder:
    """Start recording the requests and replies of clients, labeled by keyword.

    On real servers a request's arrival time is unknown, so the midpoint of the round trip is used.

    Raises:
        NotSupportedError: A client of real servers did not come from `cluster.connect`.

    Example:
        >>> wire = record(cluster, A=nc)
        >>> await kv.put("hits", b"5")
        >>> len(wire.exchanges)
    """
    return (
        ExchangeRecorder(clients)
        if isinstance(cluster, SimulatedCluster)
        else ClientExchangeRecorder(clients)
    )


def wire_diagram(
    wire: ExchangeRecorder,
    *,
    title: str = "what happened",
    bands: tuple[Band, ...] = (),
    server: str = "n1",
) -> Picture:
    """Draw recorded calls as a space-time diagram, with the clients above the server.

    Example:
        >>> wire = record(cluster, A=nc)
        >>> await kv.put("hits", b"5")
        >>> show(wire_diagram(wire, title="One put"))
    """
    lanes = sorted({exchange.client: None for exchange in wire.exchanges})
    begin = min((exchange.sent for exchange in wire.exchanges), default=0)
    operations = []
    for exchange in wire.exchanges:
        answer = describe(exchange).answer
        note = "#" + answer.rpartition(" ")[2] if answer.startswith("stored") else ""
        operations.append(replace(place_call(exchange, begin), server=server, note=note))
    return call_diagram([*lanes, server], operations, bands=bands, title=title)


def place_call(exchange: Exchange, origin: Nanos) -> TimelineCall:
    """Return an exchange as a space-time diagram draws it, in milliseconds since `origin`."""
    call, start = describe(exchange), (exchange.sent - origin) / MILLISECOND_NS
    reached, answered, end = (
        None if moment is None else (moment - origin) / MILLISECOND_NS
        for moment in (exchange.arrived, exchange.answered, exchange.received)
    )
    return TimelineCall(
        call.client, exchange.server, start, reached, answered, end, call.label, call.outcome
    )
