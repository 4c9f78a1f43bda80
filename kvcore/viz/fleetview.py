"""Rollout diagram: the version that each service ran over time.

Each service has a row of segments labeled with versions. The initial version is light, and later
ones are solid. An unhealthy service is striped, and one that runs no version is a dotted box. The
stages of a rollout form a staircase, and a rollback is a vertical edge.

    runs = {"a1": [Run(0, "1"), Run(5, "2"), Run(7, "2", "unhealthy")], "b1": [Run(0, "1")]}
    show(fleet_view(runs, until=10, title="…", events={5: "v2 to half"}))
"""

import math
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import TypeAlias

from msgspec.structs import replace

from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture, Table
from kvcore.viz.scale import round_step
from kvcore.viz.svg import WIDTH, Canvas, Labels
from kvcore.viz.text_width import width

_LEFT, _NAME_WIDTH, _RIGHT, _ROW = 16, 34, 16, 16
_FIRST_BASELINE, _LABEL_HEIGHT = 44, 14  # of the event labels
_MIN_LABEL_ROWS, _MAX_LABEL_ROWS = 2, 12
_MAX_TICKS = 8
_CRASHED = "watcher crashed"
_ROW_NOTE = "one row per service"
_VERSION_STYLES = ("boxed", "leader", "client", "candidate")  # in the order in which they appear


class Run(FrozenStruct):
    """A service's version and state ("healthy" or "unhealthy"), starting at `since` seconds.

    If the service runs no version, `version` is empty and `state` is the reason, such as "down".
    """

    since: float
    version: str
    state: str = "healthy"


Runs: TypeAlias = Mapping[str, Sequence[Run]]


def begin_at(runs: Runs, since: float) -> dict[str, list[Run]]:
    """Drop the history before `since`, and shift the remaining times to start at 0."""
    shifted = {}
    for name, history in runs.items():
        ends = [later.since for later in history[1:]] + [math.inf]
        lasting = [run for run, end in zip(history, ends, strict=True) if end > since]
        shifted[name] = [replace(run, since=max(0.0, run.since - since)) for run in lasting]
    return shifted


def fleet_view(
    runs: Runs,
    *,
    until: float,
    title: str,
    events: Mapping[float, str] | None = None,
    faults: Mapping[str, tuple[float, float]] | None = None,
    crashes: Mapping[str, float] | None = None,
    alt: str = "",
    max_width: int = WIDTH,
) -> Picture:
    """Draw the version and health of each service over time.

    `events` maps times to labels. `faults` maps labels to (start, end). `crashes` maps services to
    the time when their watcher crashed. Times are in seconds. A `max_width` in pixels narrows the
    diagram for a small screen, and keeps the size of its text.
    """
    event_labels = dict(events or {})
    fault_spans = dict(faults or {})
    crashes = crashes or {}
    canvas = Canvas(min(max_width, WIDTH))
    scale = (canvas.width - _LEFT - _NAME_WIDTH - _RIGHT) / (until or 1)
    versions = _assign_version_styles(runs)

    canvas.text(_LEFT, 22, title, "big")
    rules = sorted(_to_x(seconds, scale) for seconds in event_labels)
    # A draft finds out how many rows the labels need.
    label_rows = _draw_events(Canvas(canvas.width), event_labels, scale, _MAX_LABEL_ROWS, 0)
    top = _FIRST_BASELINE + label_rows * _LABEL_HEIGHT - 2
    bottom = float(top + len(runs) * _ROW)
    for row, (name, history) in enumerate(runs.items()):
        y = top + row * _ROW
        canvas.text(_LEFT, y + 11, name, "small")
        for run, end in _pair_with_end_times(history, until):
            _draw_run(
                canvas, (_to_x(run.since, scale), _to_x(end, scale)), y, run, versions, rules=rules
            )
        if name in crashes:
            _draw_crash(canvas, (_to_x(crashes[name], scale), _to_x(until, scale)), y)

    _draw_events(canvas, event_labels, scale, label_rows, bottom)
    bottom = _draw_faults(canvas, fault_spans, scale, bottom)
    _draw_axis(canvas, until, scale, bottom)
    bottom = _draw_legend(canvas, runs, versions, bottom + 40, has_crashes=bool(crashes))

    description = alt or _build_alt_text(title, runs, until)
    description += f" Crashed watchers: {len(crashes)}." if crashes else ""
    return Picture(
        canvas.render(bottom + 10, title, description),
        description,
        _build_table(runs, event_labels, fault_spans, crashes),
    )


def _to_x(seconds: float, scale: float) -> float:
    return round(_LEFT + _NAME_WIDTH + seconds * scale, 1)


def _assign_version_styles(runs: Runs) -> dict[str, str]:
    """Map each version to a style, in order of first appearance."""
    seen = sorted(
        (run.since, run.version) for history in runs.values() for run in history if run.version
    )
    order = dict.fromkeys(version for _, version in seen)
    return {
        version: _VERSION_STYLES[index % len(_VERSION_STYLES)]
        for index, version in enumerate(order)
    }


def _pair_with_end_times(runs: Sequence[Run], until: float) -> Iterator[tuple[Run, float]]:
    ends = [run.since for run in runs[1:]] + [until]
    return ((run, min(end, until)) for run, end in zip(runs, ends, strict=True) if run.since < end)


def _draw_run(
    canvas: Canvas,
    span: tuple[float, float],
    y: float,
    run: Run,
    versions: Mapping[str, str],
    *,
    rules: Sequence[float] = (),
) -> None:
    left, right = span
    box_width, box_height = round(right - left, 1), _ROW - 2
    if not run.version:
        canvas.rect(left, y, box_width, box_height, "line-edge dotted")
        return
    if run.state == "unhealthy":
        canvas.rect(left, y, box_width, box_height, "lost-edge")
        middle, stripes = (
            y + box_height / 2,
            {"stroke_width": f"{box_height}", "stroke_dasharray": "2 4"},
        )
        canvas.line(left, middle, right, middle, "lost-edge", **stripes)
        return
    style = versions[run.version]
    canvas.rect(left, y, box_width, box_height, style)
    if style == "boxed":
        canvas.rect(left, y, box_width, box_height, "line-edge")
    label = f"v{run.version}"
    label_width = width(label, "small bold") + 6
    for index in range(bisect_right(rules, left), bisect_right(rules, right)):
        if rules[index] < left + label_width:  # move the label past this event's line
            left = rules[index]
    if left + label_width <= right:
        canvas.text(left + 4, y + 11, label, "small bold" + ("" if style == "boxed" else " ground"))


def _draw_crash(canvas: Canvas, span: tuple[float, float], y: float) -> None:
    """Strike through the rest of a row, whose service keeps its version but gets no updates."""
    left, right = span
    canvas.line(left, y + 7, right, y + 7, "ink-edge dashed")
    canvas.text(left, y + 11, "✗", "bold", text_anchor="middle")


def _draw_events(
    canvas: Canvas, events: Mapping[float, str], scale: float, rows: int, bottom: float
) -> int:
    """Draw each event's line, and its label in one of `rows` rows. Return the rows needed."""
    labels = Labels(canvas, _LEFT + _NAME_WIDTH, canvas.width - _RIGHT)
    baselines = [_FIRST_BASELINE + row * _LABEL_HEIGHT for row in reversed(range(rows))]
    for seconds, label in events.items():
        x = _to_x(seconds, scale)
        canvas.line(x, baselines[0] + 4, x, bottom, "ink-edge dotted")
        labels.place(x, baselines, label, required=False)  # the table has them all
    return max(_MIN_LABEL_ROWS, len(labels.occupied))


def _draw_faults(
    canvas: Canvas, faults: Mapping[str, tuple[float, float]], scale: float, top: float
) -> float:
    """Draw a labeled bar for each fault, and return the y coordinate below the last."""
    for lane, (label, (since, until)) in enumerate(faults.items()):
        y, left, right = top + 6 + lane * _ROW, _to_x(since, scale), _to_x(until, scale)
        canvas.rect(left, y + 3, max(4.0, round(right - left, 1)), _ROW - 8, "unknown")
        beside = right + 6
        if beside + width(label, "small") > canvas.width - _RIGHT:
            beside = left - 6 - width(label, "small")
        canvas.text(round(beside, 1), y + 10, label, "small")
    return top + len(faults) * _ROW + (6 if faults else 0)


def _draw_axis(canvas: Canvas, until: float, scale: float, bottom: float) -> None:
    step = round_step(until / _MAX_TICKS * WIDTH / canvas.width)
    for number in range(int(until / step) + 1):
        text = f"{number * step:g}" if number else "0 s"
        canvas.text(_to_x(number * step, scale), bottom + 14, text, "small follower")


def _draw_legend(
    canvas: Canvas, runs: Runs, versions: Mapping[str, str], y: float, *, has_crashes: bool
) -> float:
    """Draw the legend in as many lines as it needs, and return the last baseline."""
    states = dict.fromkeys(run.state for history in runs.values() for run in history)
    items = [(Run(0, version), "") for version in versions]
    items += [
        (Run(0, next(iter(versions), "") if state == "unhealthy" else "", state), state)
        for state in states
        if state != "healthy"
    ]
    items += [(Run(0, ""), _CRASHED)] if has_crashes else []

    x, right = float(_LEFT + _NAME_WIDTH), canvas.width - _RIGHT
    for run, label in items:
        chip = 26 if label else max(26, math.ceil(width(f"v{run.version}", "small bold")) + 8)
        length = chip + (6 + width(label, "small") if label else 0)
        if x + length > right:
            x, y = _LEFT + _NAME_WIDTH, y + _ROW + 2
        if label == _CRASHED:
            _draw_crash(canvas, (x + 4, x + chip), y - 10)
        else:
            _draw_run(canvas, (x, x + chip), y - 10, run, versions)
        if label:
            canvas.text(x + chip + 6, y, label, "small")
        x += length + 12
    if x + width(_ROW_NOTE, "small") <= right:
        canvas.text(right, y, _ROW_NOTE, "small follower", text_anchor="end")
    return y


def at_most(runs: Runs, until: float) -> dict[str, int]:
    """Return the peak number of services per version ("v2") and per state ("unhealthy")."""
    changes: list[tuple[float, int, str]] = []
    for history in runs.values():
        for run, end in _pair_with_end_times(history, until):
            for kind in (f"v{run.version}", run.state):
                changes += [(run.since, 1, kind), (end, -1, kind)]
    now: dict[str, int] = {}
    peaks: dict[str, int] = {}
    for _, step, kind in sorted(changes):
        now[kind] = now.get(kind, 0) + step
        peaks[kind] = max(peaks.get(kind, 0), now[kind])
    return peaks


def _build_alt_text(title: str, runs: Runs, until: float) -> str:
    peaks = at_most(runs, until)
    versions = (f"v{version}" for version in _assign_version_styles(runs))
    version_peaks = ", ".join(f"{version} {peaks[version]}" for version in versions)
    ends = [
        f"v{history[-1].version}" if history[-1].version else "nothing" for history in runs.values()
    ]
    last = ", ".join(f"{kind} {count}" for kind, count in Counter(ends).items())
    return (
        f"{title}. {len(runs)} services in {until:.0f} s. Peak service counts: {version_peaks}; "
        f"unhealthy {peaks.get('unhealthy', 0)}. Final counts: {last}."
    )


def _build_table(
    runs: Runs,
    events: Mapping[float, str],
    faults: Mapping[str, tuple[float, float]],
    crashes: Mapping[str, float],
) -> Table:
    """Build the table. Services with identical histories share a row."""
    services_by_history: dict[tuple[str, ...], list[str]] = {}
    for name, history in runs.items():
        changes = [(run.since, _describe_run(run)) for run in history]
        changes += [(crashes[name], _CRASHED)] if name in crashes else []
        steps = (f"{at:.1f} s {text}" for at, text in sorted(changes, key=lambda each: each[0]))
        services_by_history.setdefault(tuple(steps), []).append(name)
    event_rows = [(f"{seconds:.1f} s", label) for seconds, label in events.items()]
    event_rows += [
        (f"{since:.1f} to {until:.1f} s", label) for label, (since, until) in faults.items()
    ]
    rows = [(" ".join(names), ", ".join(steps)) for steps, names in services_by_history.items()]
    return Table(("services or time", "history or event"), (*event_rows, *rows))


def _describe_run(run: Run) -> str:
    label = f"v{run.version}" if run.version else ""
    return label if run.state == "healthy" else f"{label} {run.state}".strip()
