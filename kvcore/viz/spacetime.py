"""Space-time diagram of the messages between clients and servers.

Each client and server has a lane, and time runs to the right. A client call is a bar: outlined on
success, filled if it went wrong, and dotted with ? if its outcome is unknown. Requests are solid
arrows, replies are dotted, and a lost message ends in ×. A shaded band marks a fault, and a double
line separates the sides of a partition.

    show(call_diagram(["A", "n1"], [TimelineCall("A", "n1", 0, 0.2, 0.3, 0.5, "get → 5")]))

A `Timeline` can also hold peer messages, leader terms and outages; `timeline.py` builds one from a
trace. The time axis is linear, so events on very different time scales need separate diagrams.
"""

import math
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from typing import Literal, TypeAlias

from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture, Table
from kvcore.viz.intervals import IntervalSet
from kvcore.viz.spacetime_canvas import SpaceTimeCanvas

CallOutcome: TypeAlias = Literal["ok", "failed", "unknown"]
_MAX_DESCRIBED = 8  # operations, and server events, that the alt text names


class TimelineCall(FrozenStruct):
    """A client request and its reply. Times are in ms, or None for steps that never happened."""

    client: str
    server: str
    start: float
    reached: float | None
    answered: float | None
    end: float | None
    label: str
    outcome: CallOutcome = "ok"
    problem: str = ""  # such as a stale read
    reply_label: str = ""
    is_in_flight: bool = False  # its request or reply is still on the way, rather than lost
    gave_up: float | None = None  # when the client timed out; it ignores a reply after that

    @property
    def finished(self) -> float | None:
        """When the client stopped waiting, or None if it hasn't."""
        return self.end if self.gave_up is None else self.gave_up

    @property
    def text(self) -> str:
        """The label, and the problem if there is one."""
        return f"{self.label} ({self.problem})" if self.problem else self.label


class Band(FrozenStruct):
    """A shaded interval that marks a fault on adjacent lanes of a space-time diagram.

    `start` and `end` are in milliseconds. For a partition, `sides` lists the lanes on each side.

    Example:
        >>> Band(0, 300, ("n1", "n2", "n3"), "partition", sides=(("n1",), ("n2", "n3")))
    """

    start: float
    end: float
    lanes: tuple[str, ...]
    label: str
    sides: tuple[tuple[str, ...], ...] = ()


class TimelineMessage(FrozenStruct):
    """A message between two servers; `arrived` is None if it was lost or is in flight."""

    sender: str
    receiver: str
    sent: float
    arrived: float | None
    label: str = ""
    is_reply: bool = False
    is_in_flight: bool = False

    @property
    def outcome(self) -> str:
        """One of "arrived", "in flight" and "lost"."""
        if self.is_in_flight:
            return "in flight"
        return "lost" if self.arrived is None else "arrived"


class DiskWrite(FrozenStruct):
    """The interval from an append to the end of its fsync. `end` is None if it goes on."""

    server: str
    start: float
    end: float | None
    label: str


class LeaderTerm(FrozenStruct):
    """An interval in which a server was the leader. `end` is None if it still is."""

    server: str
    start: float
    end: float | None
    term: int


class Outage(FrozenStruct):
    """An interval in which a server was down or paused."""

    server: str
    start: float
    end: float | None
    label: str


class TimelineMark(FrozenStruct):
    """An event on a server's lane. `is_loss` highlights it as discarded data."""

    server: str
    at: float
    label: str
    is_loss: bool = False


class Timeline(FrozenStruct):
    """The contents of a space-time diagram. `lanes` orders the clients and servers."""

    lanes: tuple[str, ...]
    operations: tuple[TimelineCall, ...] = ()
    messages: tuple[TimelineMessage, ...] = ()
    bands: tuple[Band, ...] = ()
    leader_terms: tuple[LeaderTerm, ...] = ()
    outages: tuple[Outage, ...] = ()
    marks: tuple[TimelineMark, ...] = ()
    left_out: str = ""  # a sentence about what is not drawn
    disk_writes: tuple[DiskWrite, ...] = ()
    min_span: float = 0.0

    @property
    def has_server_events(self) -> bool:
        """Whether the timeline has server events in addition to client calls."""
        events = self.messages, self.leader_terms, self.outages, self.marks, self.disk_writes
        return any(events)

    @property
    def span(self) -> float:
        """The time of the last event, in ms."""
        times: list[float | None] = [self.min_span, *(band.end for band in self.bands)]
        for call in self.operations:
            times += [call.start, call.reached, call.answered, call.end, call.gave_up]
        for message in self.messages:
            times += [message.sent, message.arrived]
        for leadership in self.leader_terms:
            times += [leadership.start, leadership.end]
        for write in self.disk_writes:
            times += [write.start, write.end]
        for outage in self.outages:
            times += [outage.start, outage.end]
        times += [mark.at for mark in self.marks]
        return max((at for at in times if at is not None), default=0.0) or 1.0


def call_diagram(
    lanes: Sequence[str],
    operations: Sequence[TimelineCall],
    *,
    bands: Sequence[Band] = (),
    title: str = "what happened",
    alt: str = "",
) -> Picture:
    """Draw a space-time diagram of client calls. `lanes` orders the clients and servers."""
    return space_time_diagram(
        Timeline(tuple(lanes), tuple(operations), bands=tuple(bands)), title=title, alt=alt
    )


def space_time_diagram(
    timeline: Timeline, *, title: str = "what happened", alt: str = ""
) -> Picture:
    """Draw messages, leader terms and faults over time, with a lane per client and server."""
    clients = {call.client for call in timeline.operations}
    drawing = SpaceTimeCanvas.create(timeline.lanes, clients, timeline.span)
    drawing.canvas.text(16, 22, title, "big")

    for band in timeline.bands:
        drawing.draw_band(band.start, band.end, band.lanes, band.label, band.sides)
    drawing.draw_frame()
    for leadership in timeline.leader_terms:
        drawing.draw_leadership(
            leadership.server, leadership.start, leadership.end, leadership.term
        )
    for outage in timeline.outages:
        drawing.draw_outage(outage.server, outage.start, outage.end, outage.label)

    _draw_messages(drawing, timeline)
    for call in timeline.operations:
        _draw_request_and_reply(drawing, call)
    for mark in timeline.marks:
        drawing.draw_mark(mark.server, mark.at, mark.label, is_loss=mark.is_loss)
    _draw_bars(drawing, timeline)
    drawing.finish()

    height = drawing.bottom + 34
    if timeline.left_out and not timeline.messages:  # or a follower would seem to ack on its own
        drawing.canvas.text(16, height + 8, timeline.left_out, "small follower")
        height += 16

    description = alt or _build_alt_text(title, timeline)
    table = (
        _build_event_table(timeline)
        if timeline.has_server_events
        else _build_call_table(timeline.operations, timeline.bands)
    )
    return Picture(drawing.canvas.render(height, title, description), description, table)


def _draw_bars(drawing: SpaceTimeCanvas, timeline: Timeline) -> None:
    by_lane = defaultdict[str, list[tuple[float, float | None, str, str, str]]](list)
    for call in timeline.operations:
        bar = call.start, call.finished, call.label, call.outcome, call.problem
        by_lane[call.client].append(bar)
    for write in timeline.disk_writes:
        by_lane[write.server].append((write.start, write.end, write.label, "fsync", ""))

    for lane in timeline.lanes:
        bars = sorted(by_lane[lane], key=lambda bar: bar[0])
        starts = [*(bar[0] for bar in bars), drawing.span]
        for (start, end, label, kind, problem), following in zip(bars, starts[1:], strict=True):
            times = start, drawing.span if end is None else end, following
            drawing.draw_bar(lane, times, label, kind, problem)


def _draw_request_and_reply(drawing: SpaceTimeCanvas, call: TimelineCall) -> None:
    draw = partial(drawing.draw_arrow, ink="client", is_in_flight=call.is_in_flight)
    draw((call.client, call.start), (call.server, call.reached), "")
    if call.answered is not None:
        draw((call.server, call.answered), (call.client, call.end), call.reply_label, is_reply=True)


def _draw_messages(drawing: SpaceTimeCanvas, timeline: Timeline) -> None:
    labeled: dict[tuple[str, str, float], None] = {}  # a message to several servers has one label
    leaderships = defaultdict[str, IntervalSet](IntervalSet)  # by server
    for term in timeline.leader_terms:
        leaderships[term.server].add(term.start, math.inf if term.end is None else term.end)

    for message in timeline.messages:
        label, label_key = message.label, (message.sender, message.label, message.sent)
        if message.arrived is not None:
            label = "" if label_key in labeled else label
            labeled[label_key] = None
        drawing.draw_arrow(
            (message.sender, message.sent),
            (message.receiver, message.arrived),
            label,
            "leader" if message.sent in leaderships[message.sender] else "follower",
            is_reply=message.is_reply,
            is_in_flight=message.is_in_flight,
        )


def _build_alt_text(title: str, timeline: Timeline) -> str:
    calls = _sort_by_arrival(timeline.operations)
    described = "; ".join(f"{call.client} {call.text}" for call in calls[:_MAX_DESCRIBED])
    more = len(calls) - _MAX_DESCRIBED
    tail = f" and {more} more" if more > 0 else ""
    text = f"{title}: lanes {', '.join(timeline.lanes)}."
    if calls or not timeline.has_server_events:
        text += f" In the order of arrival: {described}{tail}."
    for leadership in timeline.leader_terms:
        text += (
            f" {leadership.server} leads in term {leadership.term} from {leadership.start:.0f} ms."
        )
    for outage in timeline.outages:
        text += f" {outage.server} {outage.label} at {outage.start:.0f} ms."
    events = [f" {w.server}: {w.label}." for w in timeline.disk_writes]
    events += [f" {mark.server}: {mark.label}." for mark in timeline.marks]
    text += "".join(events[:_MAX_DESCRIBED])
    text += "".join(f" {band.label}." for band in timeline.bands)
    if timeline.messages:
        lost = sum(message.outcome == "lost" for message in timeline.messages)
        text += f" {len(timeline.messages)} messages between servers, {lost} of them lost."
    return text + (f" {timeline.left_out}" if timeline.left_out else "")


def _sort_by_arrival(operations: Sequence[TimelineCall]) -> list[TimelineCall]:
    def arrival(call: TimelineCall) -> float:
        return call.start if call.reached is None else call.reached

    return sorted(operations, key=arrival)


def _build_call_table(operations: Sequence[TimelineCall], bands: Sequence[Band]) -> Table:
    columns = ("client", "operation", "sent", "at the server", "replied", "until", "outcome")
    rows: list[tuple[str, ...]] = [
        (
            call.client,
            call.text,
            _format_ms(call.start),
            _format_ms(call.reached),
            _format_ms(call.answered),
            _format_ms(call.finished),
            call.outcome,
        )
        for call in _sort_by_arrival(operations)
    ]
    rows += [
        (
            ", ".join(band.lanes),
            band.label,
            _format_ms(band.start),
            "",
            "",
            _format_ms(band.end),
            "",
        )
        for band in bands
    ]
    return Table(columns, tuple(rows))


def _build_event_table(timeline: Timeline) -> Table:
    """Tabulate all events of a timeline by start time."""
    rows: list[tuple[float, tuple[str, ...]]] = []
    for call in timeline.operations:
        cells = (call.client, call.text, call.server, _format_ms(call.finished), call.outcome)
        rows.append((call.start, cells))
    for message in timeline.messages:
        label = message.label or ("a reply" if message.is_reply else "a message")
        arrived = _format_ms(message.arrived)
        rows.append(
            (message.sent, (message.sender, label, message.receiver, arrived, message.outcome))
        )

    rows += [
        (band.start, (", ".join(band.lanes), band.label, "", _format_ms(band.end), ""))
        for band in timeline.bands
    ]
    for leadership in timeline.leader_terms:
        until = "ongoing" if leadership.end is None else _format_ms(leadership.end)
        rows.append(
            (
                leadership.start,
                (leadership.server, f"leads in term {leadership.term}", "", until, ""),
            )
        )
    intervals: list[Outage | DiskWrite] = [*timeline.outages, *timeline.disk_writes]
    for interval in intervals:
        until = "ongoing" if interval.end is None else _format_ms(interval.end)
        rows.append((interval.start, (interval.server, interval.label, "", until, "")))
    rows += [(mark.at, (mark.server, mark.label, "", "", "")) for mark in timeline.marks]

    rows.sort(key=lambda row: row[0])
    columns = ("time", "source", "event", "to", "until", "outcome")
    return Table(columns, tuple((_format_ms(at), *cells) for at, cells in rows))


def _format_ms(moment: float | None) -> str:
    return "n/a" if moment is None else f"{moment:.2f} ms"
