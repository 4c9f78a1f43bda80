"""Draw each process's periods as leader, from the timeline of a simulated run."""

import math
from collections.abc import Iterator, Sequence
from itertools import combinations

from msgspec.structs import replace

from kvcore.sim.tracing.fault_text import STATUS_TEXTS
from kvcore.structs import FrozenStruct
from kvcore.testing import ScenarioResult
from kvcore.testing.timeline import TimelineEntry
from kvcore.viz.figure import Picture, Table
from kvcore.viz.svg import WIDTH, Canvas, Labels
from kvcore.viz.text_width import width as text_width
from kvcourse.exercises.lesson14_leases.job import RECORDED, STARTED, STOPPED

RENEWED, EXPIRED = "lease acquired or renewed", "lease expired"
_ENDS_JOB = (STOPPED, "killed", "crashed", "exited", "received SIGTERM")
_FAULT_ENDS = {
    "paused": ("resumed", "killed"),
    "partitioned": ("partition healed",),
    "killed": ("restarted",),
    "crashed": ("restarted",),
    "received SIGTERM": ("restarted",),
}
_SERVER_EVENTS = {  # a server's timeline text, and the word for the same event of a process
    STATUS_TEXTS["crash"][0]: "crashed",
    STATUS_TEXTS["start"][0]: "restarted",
    STATUS_TEXTS["pause"][0]: "paused",
    STATUS_TEXTS["resume"][0]: "resumed",
}
_WRITE_MARKS = {"write accepted": ("●", "client"), "write rejected": ("✗", "lost")}
_TITLE = "Who believed that it was the leader?"
_LEFT, _RIGHT, _TOP, _LANE_HEIGHT = 56, WIDTH - 20, 50, 68


class Span(FrozenStruct):
    """An interval on a process's lane, in seconds since the cluster started."""

    process: str
    start: float
    end: float
    label: str


def find_tenures(run: ScenarioResult) -> list[Span]:
    """Return the intervals in which a process ran the job, labeled with its token."""
    return [
        _close_span(run, index, _ENDS_JOB, f"leader, token {entry.text.removeprefix(STARTED)}")
        for index, entry in enumerate(run.timeline)
        if entry.text.startswith(STARTED)
    ]


def find_overlaps(run: ScenarioResult) -> list[Span]:
    """Return the intervals in which two processes ran the job."""
    return [
        Span(f"{old.process}, {new.process}", new.start, min(old.end, new.end), "two leaders")
        for old, new in combinations(find_tenures(run), 2)
        if new.start < old.end
    ]


def _find_writes(run: ScenarioResult) -> list[TimelineEntry]:
    """Return the writes that the job recorded."""
    return [
        replace(entry, text=entry.text.removeprefix(RECORDED))
        for entry in run.timeline
        if entry.text.startswith(RECORDED)
    ]


def _find_gaps(tenures: Sequence[Span]) -> Iterator[Span]:
    for index, tenure in enumerate(tenures[1:], 1):
        vacated = max(earlier.end for earlier in tenures[:index])
        if vacated < tenure.start:
            yield Span("the job", vacated, tenure.start, "no leader")


def _is_stale(write: TimelineEntry, tenures: Sequence[Span]) -> bool:
    """Return whether another process had taken over before the write."""
    leaders = [tenure.process for tenure in tenures if tenure.start <= write.time]
    return bool(leaders) and leaders[-1] != write.source


def _find_faults(run: ScenarioResult) -> Iterator[Span]:
    for index, entry in enumerate(run.timeline):
        if entry.kind == "fault" and (event := _name_event(entry)) in _FAULT_ENDS:
            yield _close_span(run, index, _FAULT_ENDS[event], event)


def _name_event(entry: TimelineEntry) -> str:
    return _SERVER_EVENTS.get(entry.text, entry.text)


def _close_span(run: ScenarioResult, index: int, endings: Sequence[str], label: str) -> Span:
    first, *later = run.timeline[index:]
    ends = (e.time for e in later if e.source == first.source and _name_event(e) in endings)
    # A run stops at its first violation, and an overlap needs a width to be visible.
    return Span(first.source, first.time, next(ends, run.seconds + 0.1), label)


def describe_takeover(run: ScenarioResult) -> str:
    """Return whether a process took over, and what became of the old leader's first stale write."""
    tenures = find_tenures(run)
    others = (tenure.process for tenure in tenures if tenure.process != tenures[0].process)
    if (successor := next(others, None)) is None:
        return "No takeover"
    writes = _find_writes(run)
    stale = next((write for write in writes if _is_stale(write, tenures)), None)
    if stale is None:
        return f"{successor} takes over, and no stale write was recorded"
    is_first = all(write.source != successor for write in writes[: writes.index(stale)])
    order = "before" if is_first else "after"
    outcome = stale.text.removeprefix("write ")
    return f"{successor} takes over. A stale write is {outcome} {order} {successor} has written"


def draw_leadership(
    run: ScenarioResult, lease_events: Sequence[TimelineEntry] = (), *, title: str = ""
) -> Picture:
    """Draw each process's tenures, faults, writes and lease events, and any faulty servers."""
    starts = [entry for entry in run.timeline if entry.kind == "process"]
    tenures, overlaps = find_tenures(run), find_overlaps(run)
    faults = list(_find_faults(run))
    processes = sorted({entry.source for entry in starts} | {fault.process for fault in faults})
    writes = _find_writes(run)
    stale = [write for write in writes if _is_stale(write, tenures)]
    # A failed run can end without a leader. An empty tenure at its end closes that gap.
    last = [Span("", run.seconds, run.seconds, "")] if run.error else []
    gaps = list(_find_gaps([*tenures, *last]))
    chart = _LaneChart(processes, starts[0].time, run.seconds + 0.1)
    for overlap in overlaps:
        chart.draw_band(overlap, "term6")
    for gap in gaps:
        chart.draw_band(gap, "boxed")
    for tenure in tenures:
        chart.draw_tenure(tenure)
    for fault in faults:
        chart.draw_fault(fault)
    for write in writes:
        chart.draw_write(write, is_stale=write in stale)
    for event in lease_events:
        chart.draw_lease_event(event)
    spans = sorted([*tenures, *faults, *overlaps, *gaps], key=lambda span: span.start)
    alt = " ".join(f"{s.process}: {s.label} from {s.start:.1f} to {s.end:.1f} s." for s in spans)
    alt = alt or "No process started the job."
    alt = f"{title}: {alt}" if title else alt
    alt += "".join(f" {e.source}: {e.text} at {e.time:.1f} s." for e in lease_events)
    alt += "".join(f" {e.source}: stale {e.text} at {e.time:.1f} s." for e in stale)
    legend = "   ".join(f"{mark} {text}" for text, (mark, _) in _WRITE_MARKS.items())
    lease_legend = f"◆ {RENEWED}" if lease_events else ""
    svg = chart.render(title or _TITLE, alt, legend if writes else lease_legend)
    return Picture(svg, alt, _tabulate(spans, [*writes, *lease_events]))


def _tabulate(spans: Sequence[Span], events: Sequence[TimelineEntry]) -> Table:
    rows = [(span.start, f"{span.end:.1f}", span.process, span.label) for span in spans]
    rows += [(event.time, "", event.source, event.text) for event in events]
    rows.sort(key=lambda row: row[0])
    columns = ("from (s)", "to (s)", "process", "event")
    return Table(columns, tuple((f"{start:.1f}", *rest) for start, *rest in rows))


class _LaneChart:
    def __init__(self, processes: Sequence[str], start: float, end: float) -> None:
        self._start, self._end = start, end
        self._lanes = {name: _TOP + _LANE_HEIGHT * row for row, name in enumerate(processes)}
        self._bottom = _TOP + _LANE_HEIGHT * len(processes)
        self._canvas = Canvas()
        self._labels = Labels(self._canvas, _LEFT, WIDTH - 2)

    def _to_x(self, seconds: float) -> float:
        share = (seconds - self._start) / (self._end - self._start)
        return round(_LEFT + share * (_RIGHT - _LEFT), 1)

    def _measure(self, span: Span) -> tuple[float, float]:
        left = self._to_x(span.start)
        return left, max(2, self._to_x(span.end) - left)

    def draw_band(self, span: Span, fill: str) -> None:
        left, width = self._measure(span)
        self._canvas.rect(left, _TOP - 4, width, self._bottom - _TOP, fill)
        self._labels.place(left, [_TOP - 9], span.label, "small bold lost", required=False)

    def draw_tenure(self, span: Span) -> None:
        (left, width), top = self._measure(span), self._lanes[span.process] + 18
        self._canvas.rect(left, top, width, 22, "term2")
        self._canvas.rect(left, top, width, 22, "leader-edge")
        label = f"▲ {span.label}"
        is_inside = text_width(label, "small") < width - 8
        x, y = (left + 5, top + 15) if is_inside else (left, top - 4)
        self._labels.place(x, [y], label, required=False)

    def draw_fault(self, span: Span) -> None:
        (left, width), y = self._measure(span), self._lanes[span.process] + 45
        self._canvas.line(left, y, left + max(5, width), y, "lost-edge dashed", stroke_width="2.5")
        self._labels.place(left, [y + 14], span.label, "small bold lost", required=False)

    def draw_write(self, write: TimelineEntry, *, is_stale: bool) -> None:
        mark, color = _WRITE_MARKS[write.text]
        x, y = self._to_x(write.time), self._lanes[write.source] + 13
        if is_stale:
            self._canvas.circle(x, y - 4, 9, "lost")
            label, color = f"stale {write.text}", "ground"
            spots = [(x + 13, y), (x - 13 - text_width(label, "bold"), y)]
            self._labels.block(x - 8, x + 8, y)
            self._labels.place_clear(spots, label, "bold lost")
        self._canvas.text(x, y, mark, f"bold {color}", text_anchor="middle")

    def draw_lease_event(self, event: TimelineEntry) -> None:
        x, top = self._to_x(event.time), self._lanes[event.source]
        if event.text == RENEWED:
            self._canvas.text(x, top + 22, "◆", "small", text_anchor="middle")
            return
        self._canvas.line(x, top + 4, x, top + 50, "lost-edge", stroke_width="2")
        style = "small bold lost"
        left = x - text_width(EXPIRED, style) - 4
        self._labels.place(left, [top + 12, top + 59, top], EXPIRED, style)

    def render(self, title: str, alt: str, legend: str) -> str:
        canvas, y = self._canvas, self._bottom
        canvas.text(8, 20, title, "big")
        canvas.text(_RIGHT, y + 36, legend, "small", text_anchor="end")
        for name, top in self._lanes.items():
            canvas.text(8, top + 33, name, "bold")
        canvas.line(_LEFT, y, _RIGHT, y, "line-edge")
        step = math.ceil((self._end - self._start) / 12)
        for seconds in range(math.ceil(self._start / step) * step, math.ceil(self._end), step):
            x = self._to_x(seconds)
            canvas.line(x, y, x, y + 4, "line-edge")
            canvas.text(x, y + 17, f"{seconds} s", "small", text_anchor="middle")
        return canvas.render(y + 44, title, alt)
