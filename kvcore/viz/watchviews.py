"""Diagram of the revisions that each watcher received, with one row per watcher.

Each revision is marked "initial" (in the initial data), "live", "again" (a duplicate), "skipped"
(matching but never received), "before" (older than the watch) or "other key". A thick bar marks the
end of the initial data. Without it, what precedes the first received revision is "unknown".
"""

import math
from collections import Counter
from collections.abc import Iterable, Sequence

from kvcore.nats.subject import matches
from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture, Table
from kvcore.viz.logstrip import StripEntry
from kvcore.viz.svg import SMALL_CHARACTER, WIDTH, Canvas, fit
from kvcore.viz.text_width import width as text_width

_LEFT, _NAME_WIDTH, _TOP, _HEAD, _ROW = 16, 112, 38, 58, 40
_MAX_PITCH, _GAP, _MIN_LABEL_PITCH = 84, 10, 62  # narrower columns show only symbols
_DISCONNECTED = "written while the client was disconnected"
_SYMBOLS = {
    "initial": ("●", "client"),
    "live": ("▶", "client"),
    "again": ("↻", "unknown"),
    "skipped": ("×", "lost"),
    "before": ("–", "follower"),
    "removed": ("?", "follower"),
    "unknown": ("?", "follower"),
    "other key": ("·", "follower"),
}
_LEGEND = {
    "initial": "in the initial data",
    "live": "live update",
    "again": "duplicate",
    "skipped": "skipped: not received",
    "before": "replaced before the watch",
    "removed": "not received, key unknown",
    "unknown": "not received, may predate the watch",
    "other key": "does not match",
}


class WatchView(FrozenStruct):
    """The revisions that a watcher on `pattern` received, in delivery order.

    None marks the end of the initial data. An updates-only watcher has no such marker.

    Example:
        >>> WatchView("web server", "web.*", [4, None, 6])
    """

    name: str
    pattern: str
    received: Sequence[int | None]

    def state(self, entry: StripEntry) -> str:
        """Classify how the watcher received an entry, such as "live" or "skipped"."""
        return self.classify([entry])[0]

    def classify(self, entries: Iterable[StripEntry]) -> list[str]:
        """Return the `state` of each entry."""
        counts, initial_data, initial = Counter(self.received), self._initial_data, self.initial
        lowest = min(filter(None, self.received), default=math.inf)

        def find_state(entry: StripEntry) -> str:
            if entry.key and not matches(self.pattern, entry.key):
                return "other key"
            if counts[entry.revision] > 1:
                return "again"
            if counts[entry.revision]:
                return "initial" if entry.revision in initial_data else "live"
            if not entry.key and self.pattern != ">":
                return "removed"
            if initial is not None:
                return "before" if entry.revision < initial else "skipped"
            return "skipped" if lowest < entry.revision else "unknown"

        return list(map(find_state, entries))

    @property
    def _initial_data(self) -> set[int]:
        end = self.received.index(None) if None in self.received else 0
        return set(filter(None, self.received[:end]))

    @property
    def initial(self) -> int | None:
        """The last revision of the initial data: 0 if empty, None without an end marker."""
        return max(self._initial_data, default=0) if None in self.received else None


def watch_views(
    log: Iterable[StripEntry],
    views: Sequence[WatchView],
    *,
    title: str,
    alt: str = "",
    disconnected: Sequence[int] = (),
) -> Picture:
    """Draw which revisions of a bucket each watcher received.

    `disconnected` lists the revisions that were written while the watchers had no connection.

    Example:
        >>> views = [WatchView("web server", "web.*", [4, None, 6])]
        >>> watch_views((await stream(cluster, "flags")).entries, views, title="One watcher")
    """
    entries = sorted(log, key=lambda entry: entry.revision)
    pitch = min(_MAX_PITCH, (WIDTH - _LEFT - _NAME_WIDTH - 8) / max(len(entries), 1))
    canvas = Canvas()
    canvas.text(_LEFT, 22, title, "big")
    canvas.text(_LEFT, _TOP + 31, "the stream", "small bold")
    prefix = "rev "
    if entries and text_width(f"rev {entries[-1].revision}", "small") > _measure_box(pitch) - 5:
        prefix = ""  # Narrow columns share one label.
        canvas.text(_to_x(0, pitch) - 4, _TOP + 15, "rev", "small", text_anchor="end")
    for column, entry in enumerate(entries):
        _draw_header(canvas, _to_x(column, pitch), pitch, entry, prefix)
    for row, view in enumerate(views):
        _draw_row(canvas, _TOP + _HEAD + 10 + row * _ROW, pitch, entries, view)
    bottom = _TOP + _HEAD + 10 + len(views) * _ROW
    offline = set(disconnected)
    if columns := {n for n, entry in enumerate(entries) if entry.revision in offline}:
        _draw_disconnection(canvas, bottom, pitch, columns)
        bottom += 26
    used = list(dict.fromkeys(state for view in views for state in view.classify(entries)))
    height = _draw_legend(canvas, bottom + 14, used, views)
    description = alt or _build_alt_text(title, entries, views, disconnected)
    return Picture(
        canvas.render(height, title, description), description, _build_table(entries, views)
    )


def _to_x(column: int, pitch: float) -> float:
    return round(_LEFT + _NAME_WIDTH + column * pitch, 1)


def _measure_box(pitch: float) -> float:
    return round(pitch - (_GAP if pitch >= _MIN_LABEL_PITCH else 4), 1)


def _draw_header(canvas: Canvas, x: float, pitch: float, entry: StripEntry, prefix: str) -> None:
    width = _measure_box(pitch)
    is_removed = entry.state == "removed"
    quiet = " follower" if is_removed else ""
    if not is_removed:
        canvas.rect(x, _TOP, width, _HEAD - 4, "boxed")
    canvas.rect(x, _TOP, width, _HEAD - 4, "line-edge dotted" if is_removed else "ink-edge")
    canvas.text(x + 5, _TOP + 15, f"{prefix}{entry.revision}", f"small{quiet}")
    value = entry.value if entry.operation == "put" else "✕"
    for line, (text, style) in enumerate(((entry.key, ""), (value, " bold"))):
        label = fit(text, width - 6, SMALL_CHARACTER)
        canvas.text(x + 5, _TOP + 30 + 15 * line, label, f"small mono{style}{quiet}")


def _draw_row(
    canvas: Canvas, y: float, pitch: float, log: Sequence[StripEntry], view: WatchView
) -> None:
    canvas.text(_LEFT, y + 18, fit(view.name, _NAME_WIDTH - 6, 7.4), "small bold client")
    canvas.line(_LEFT + _NAME_WIDTH, y + 30, WIDTH - 8, y + 30, "fill-edge")
    initial = view.initial
    bar = None if initial is None else _to_x(0, pitch) - 5
    for column, (entry, state) in enumerate(zip(log, view.classify(log), strict=True)):
        x = _to_x(column, pitch)
        sign, ink = _SYMBOLS[state]
        label = f"{sign} {state}" if pitch >= _MIN_LABEL_PITCH and state != "other key" else sign
        if state == "skipped":
            box = _measure_box(pitch)
            label = label if text_width(label, "small bold") <= box else sign
            canvas.rect(x, y + 3, box, 22, "lost")
            canvas.text(x + box / 2, y + 18, label, "small bold ground", text_anchor="middle")
        else:
            style = "small follower" if ink == "follower" else f"small bold {ink}"
            canvas.text(x + 5, y + 18, label, style)
        if initial is not None and entry.revision <= initial:
            bar = _to_x(column + 1, pitch) - (5 if pitch >= _MIN_LABEL_PITCH else 3)
    if bar is not None:
        canvas.line(bar, y + 2, bar, y + 27, "ink-edge", stroke_width="4")


def _draw_disconnection(canvas: Canvas, y: float, pitch: float, columns: set[int]) -> None:
    for column in sorted(columns):
        left = _to_x(column, pitch)
        length = pitch if column + 1 in columns else _measure_box(pitch)
        canvas.line(left, y, left + length, y, "lost-edge", stroke_width="4")
    x = min(_to_x(min(columns), pitch), WIDTH - 8 - text_width(_DISCONNECTED, "small bold"))
    canvas.text(x, y + 16, _DISCONNECTED, "small bold lost")


def _draw_legend(
    canvas: Canvas, y: float, used: Sequence[str], views: Sequence[WatchView]
) -> float:
    """Draw the legend and return the diagram's total height."""
    parts = [f"{_SYMBOLS[state][0]} {_LEGEND[state]}" for state in _SYMBOLS if state in used]
    if any(view.initial is not None for view in views):
        parts.append("▌ None: the initial data is complete")
    x = float(_LEFT)
    for part in parts:
        width = text_width(part, "small") + 18
        if x + width > WIDTH and x > _LEFT:
            x, y = float(_LEFT), y + 16
        canvas.text(x, y, part, "small")
        x += width
    return y + 12


def _build_alt_text(
    title: str, log: Sequence[StripEntry], views: Sequence[WatchView], disconnected: Sequence[int]
) -> str:
    summaries = []
    for view in views:
        received = (
            ", ".join(
                "None" if revision is None else f"rev {revision}" for revision in view.received
            )
            or "nothing"
        )
        skipped = view.classify(log).count("skipped")
        summaries.append(
            f"{view.name} received {received}" + (f" and skipped {skipped}" if skipped else "")
        )
    if disconnected:
        revisions = ", ".join(f"rev {revision}" for revision in disconnected)
        summaries.append(f"{_DISCONNECTED}: {revisions}")
    return f"{title}. {len(log)} revisions; {'; '.join(summaries)}."


def _build_table(log: Sequence[StripEntry], views: Sequence[WatchView]) -> Table:
    rows = []
    for entry, *states in zip(log, *(view.classify(log) for view in views), strict=True):
        value = entry.value if entry.operation == "put" else f"({entry.operation})"
        status = "removed" if entry.state == "removed" else "stored"
        rows.append((f"{entry.revision}", entry.key, value, status, *states))
    return Table(("revision", "key", "value", "state", *(view.name for view in views)), tuple(rows))
