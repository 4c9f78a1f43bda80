"""Draw the messages of a bucket's clients and replicas over time."""

from collections.abc import Iterator

from msgspec.structs import replace

from kvcore.cluster import BaseCluster
from kvcore.cluster.base import Time
from kvcore.cluster.replicas import INTERNAL_CLIENT
from kvcore.lab.diagrams.servers import group_name, require_simulated
from kvcore.limits import MILLISECOND_NS, Nanos
from kvcore.player.call_text import describe
from kvcore.sim.network.exchange_recorder import Exchange
from kvcore.sim.simulation import Simulation
from kvcore.sim.tracing.kv_protocol import parse_request
from kvcore.viz.figure import Picture
from kvcore.viz.spacetime import Timeline, TimelineCall, space_time_diagram
from kvcore.viz.timeline import timeline_of


def timeline(
    cluster: BaseCluster,
    bucket: str,
    *,
    since: Time,
    until: Time | None = None,
    title: str = "",
    messages: bool = True,
) -> Picture:
    """Draw a bucket's requests, Raft messages and faults, with a lane per client and server.

    Args:
        cluster: A simulated cluster. Label its clients with `cluster.connect(name="ann")`.
        bucket: The bucket's name.
        since: The start, in seconds, from `cluster.time()`.
        until: The end; by default, now.
        title: The heading.
        messages: Draw the messages between servers, except heartbeats. Over a long time they
            overlap.

    Raises:
        NotSupportedError: The cluster is not simulated.
        ValueError: There is no such bucket, a time is in the future, or `until` is before `since`.

    Example:
        >>> began = cluster.time()
        >>> await kv.put("mode", b"on")
        >>> timeline(cluster, "flags", since=began)
    """
    simulated = require_simulated(cluster, bucket, "timeline")
    start = simulated.to_timestamp(since)
    end = simulated.simulation.now if until is None else simulated.to_timestamp(until)
    if end < start:
        raise ValueError(f"until={until} is earlier than since={since}.")
    events = collect_timeline(simulated.simulation, bucket, start, end)
    if not messages:
        events = replace(events, messages=(), left_out="Messages between servers are not drawn.")
    return space_time_diagram(events, title=title or f"Timeline of {bucket}")


def collect_timeline(simulation: Simulation, bucket: str, start: Nanos, end: Nanos) -> Timeline:
    """Return a bucket's events in an interval, with the lanes grouped by side of a partition."""
    requests = sorted(_find_requests(simulation, bucket, start, end), key=lambda each: each.client)
    events = timeline_of(
        simulation.records,
        group_name(bucket),
        servers=tuple(simulation.hosts),
        since=start,
        until=end,
        operations=[place_call(request, start) for request in requests],
    )
    clients = [lane for lane in events.lanes if lane not in simulation.hosts]
    grouped = [name for band in events.bands[:1] for side in band.sides for name in side]
    servers = [name for name in (*grouped, *simulation.hosts) if name in simulation.hosts]
    return replace(events, lanes=(*clients, *dict.fromkeys(servers)))


def _find_requests(
    simulation: Simulation, bucket: str, start: Nanos, end: Nanos
) -> Iterator[Exchange]:
    """Yield the requests for the bucket's keys, as far as they had progressed at `end`."""
    for exchange in simulation.requests():
        if not start <= exchange.sent <= end or exchange.client == INTERNAL_CLIENT:
            continue
        request = parse_request(exchange.subject, exchange.headers, exchange.payload)
        if request is not None and request.bucket == bucket:
            steps = ("arrived", "answered", "received")
            yield replace(exchange, **{s: None for s in steps if (getattr(exchange, s) or 0) > end})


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
