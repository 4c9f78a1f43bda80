"""Log strip diagram: one box per message in a bucket's stream.

A box shows the revision, the term if known, and `key=value`. Committed entries are filled,
uncommitted entries are dashed, and truncated entries are struck through. An entry removed by a
limit, rollup or purge has a dotted border and a reason. The bar on the left identifies the key,
and "last" marks the entry that `get` returns. Vertical lines mark positions in the log.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Literal, TypeAlias

from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture, Table
from kvcore.viz.palette import get_term_tint
from kvcore.viz.svg import WIDTH, Canvas, fit

EntryStatus: TypeAlias = Literal["committed", "uncommitted", "truncated", "removed"]
StripOperation: TypeAlias = Literal["put", "delete", "purge"]

_LEFT = 16
_TOP = 40
_BOX_WIDTH, _BOX_HEIGHT, _GAP = 88, 50, 12
_PER_ROW = 7
_ROW_HEIGHT = _BOX_HEIGHT + 40
_KEY_DASH_PATTERNS = ("", "8 3", "2.5 3", "9 3 3 3")


class StripEntry(FrozenStruct):
    """One stream message in a log strip."""

    revision: int
    key: str
    value: str = ""
    operation: StripOperation = "put"
    state: EntryStatus = "committed"
    reason: str = ""
    term: int | None = None

    @property
    def label(self) -> str:
        """`key=value`, or `key ✕` for a delete or purge marker; "" if the key is unknown."""
        if not self.key:
            return ""
        return f"{self.key}={self.value}" if self.operation == "put" else f"{self.key} ✕"


def log_strip(
    entries: Iterable[StripEntry],
    *,
    marks: Mapping[str, int] | None = None,
    title: str = "log",
    boxes: int = 14,
    alt: str = "",
) -> Picture:
    """Draw a bucket's messages in revision order.

    Args:
        entries: The messages, in any order.
        marks: Revisions after which to draw a line, by label, such as `{"ack floor": 2}`.
        title: The heading.
        boxes: The maximum number of boxes. The middle of a longer log is omitted.
        alt: Replaces the generated alt text.
    """
    log = sorted(entries, key=lambda entry: entry.revision)
    last = _find_latest_revisions(log)
    keys = list(dict.fromkeys(entry.key for entry in log))
    shown = _elide_middle(log, boxes)
    canvas = Canvas()
    canvas.text(_LEFT, 22, title, "big")
    for slot, item in enumerate(shown):
        x, y = _locate_box(slot)
        if isinstance(item, int):
            _draw_ellipsis(canvas, x, y, item)
        else:
            _draw_entry(canvas, (x, y), item, keys.index(item.key), is_last=item.revision in last)
    labels: dict[int, list[str]] = {}
    for name, revision in (marks or {}).items():
        labels.setdefault(revision, []).append(f"{name} {revision}")
    for revision, names in labels.items():
        _draw_mark(canvas, shown, revision, ", ".join(names))
    if not shown:
        canvas.text(_LEFT, _TOP + 28, "empty: no entries yet")
    table = _build_table(log, last)
    description = alt or _build_alt_text(title, log, last, marks or {})
    return Picture(
        canvas.render(_measure_height(shown, last), title, description), description, table
    )


def _find_latest_revisions(log: Sequence[StripEntry]) -> dict[int, str]:
    """Map the revision of each key's latest committed entry to that key."""
    newest = {entry.key: entry.revision for entry in log if entry.state == "committed"}
    return {revision: key for key, revision in newest.items()}


def _elide_middle(log: list[StripEntry], boxes: int) -> list[StripEntry | int]:
    """Replace the middle of a long log with the number of omitted entries."""
    if len(log) <= boxes:
        return list(log)
    head = (boxes - 1) // 2
    tail = boxes - 1 - head
    return [*log[:head], len(log) - head - tail, *log[-tail:]]


def _measure_height(shown: list[StripEntry | int], last: dict[int, str]) -> float:
    rows = max(1, -(-len(shown) // _PER_ROW))
    bottom = [entry for entry in shown[(rows - 1) * _PER_ROW :] if isinstance(entry, StripEntry)]
    lines = [_count_caption_lines(entry, is_last=entry.revision in last) for entry in bottom]
    return _TOP + (rows - 1) * _ROW_HEIGHT + _BOX_HEIGHT + 10 + 13 * max(lines, default=0)


def _count_caption_lines(entry: StripEntry, *, is_last: bool) -> int:
    if entry.state in {"truncated", "removed"}:
        return 2 if entry.reason else 1
    return (entry.operation != "put") + (is_last or entry.state == "uncommitted")


def _locate_box(slot: int) -> tuple[float, float]:
    row, column = divmod(slot, _PER_ROW)
    return _LEFT + column * (_BOX_WIDTH + _GAP), _TOP + row * _ROW_HEIGHT


def _draw_entry(
    canvas: Canvas, position: tuple[float, float], entry: StripEntry, key: int, *, is_last: bool
) -> None:
    x, y = position
    color = f"key{key % len(_KEY_DASH_PATTERNS) + 1}"
    edge, boxed = {
        "committed": ("ink-edge", True),
        "uncommitted": ("ink-edge dashed", False),
        "truncated": ("lost-edge dashed", False),
        "removed": ("line-edge dotted", False),
    }[entry.state]
    is_removed = entry.state in ("truncated", "removed")
    if boxed:
        canvas.rect(x, y, _BOX_WIDTH, _BOX_HEIGHT, get_term_tint(entry.term))
    elif entry.term and not is_removed:
        canvas.rect(x, y, _BOX_WIDTH, 20, get_term_tint(entry.term))  # only the header
    width = "2" if is_last else "1.2"
    canvas.rect(x, y, _BOX_WIDTH, _BOX_HEIGHT, edge, stroke_width=width)
    if not is_removed:
        bar = (
            {"stroke_dasharray": _KEY_DASH_PATTERNS[key % len(_KEY_DASH_PATTERNS)]}
            if key % len(_KEY_DASH_PATTERNS)
            else {}
        )
        canvas.line(
            x + 4, y + 5, x + 4, y + _BOX_HEIGHT - 5, f"{color}-edge", stroke_width="4", **bar
        )
    header_style = "small follower" if is_removed else "small"
    canvas.text(x + 11, y + 16, f"#{entry.revision}", header_style)
    if entry.term is not None:
        canvas.text(x + _BOX_WIDTH - 6, y + 16, f"t{entry.term}", header_style, text_anchor="end")
    ink = {"truncated": " lost", "removed": " follower"}.get(entry.state, "")
    if entry.state == "truncated":
        canvas.line(x, y + _BOX_HEIGHT, x + _BOX_WIDTH, y, "lost-edge", stroke_width="1.2")
    canvas.text(x + 11, y + 36, fit(entry.label, _BOX_WIDTH - 16), f"mono bold{ink}")
    _draw_caption(canvas, (x, y + _BOX_HEIGHT + 15), entry, color if is_last else "")


def _draw_caption(
    canvas: Canvas, position: tuple[float, float], entry: StripEntry, last_color: str
) -> None:
    """Write the removal reason, the marker type or "last" under an entry."""
    x, y = position
    max_width = _BOX_WIDTH + _GAP - 4
    if entry.state in ("truncated", "removed"):
        style = "small lost" if entry.state == "truncated" else "small follower"
        word = "truncated" if entry.state == "truncated" else "removed"
        canvas.text(x, y, fit(f"× {word}", max_width, 6.2), style)
        if entry.reason:
            canvas.text(x, y + 13, fit(entry.reason, max_width, 6.2), style)
        return
    if entry.operation != "put":
        canvas.text(x, y, fit(f"{entry.operation} marker", max_width, 6.2), "small")
        y += 13
    if last_color:
        canvas.text(x, y, fit(f"● last of {entry.key}", max_width, 6.2), f"small bold {last_color}")
    elif entry.state == "uncommitted":
        canvas.text(x, y, "not committed", "small")


def _draw_ellipsis(canvas: Canvas, x: float, y: float, omitted_count: int) -> None:
    canvas.text(x + _BOX_WIDTH / 2, y + 24, "…", "big", text_anchor="middle")
    canvas.text(x + _BOX_WIDTH / 2, y + 40, f"{omitted_count} more", "small", text_anchor="middle")


def _draw_mark(canvas: Canvas, shown: list[StripEntry | int], revision: int, label: str) -> None:
    below = [
        slot
        for slot, entry in enumerate(shown)
        if isinstance(entry, StripEntry) and entry.revision <= revision
    ]
    x, y = _locate_box(below[-1]) if below else (_LEFT - _BOX_WIDTH - _GAP, _TOP)
    line_x = x + _BOX_WIDTH + _GAP / 2
    canvas.line(line_x, y - 14, line_x, y + _BOX_HEIGHT + 6, "ink-edge", stroke_width="2")
    offset, anchor = (-4, "end") if line_x > 7 * len(label) else (4, "start")
    canvas.text(line_x + offset, y - 4, label, "small bold", text_anchor=anchor)


def _build_table(log: Sequence[StripEntry], last: dict[int, str]) -> Table:
    with_term = any(entry.term is not None for entry in log)
    rows = []
    for entry in log:
        notes = [entry.reason] if entry.reason else []
        notes += [f"last of {entry.key}"] if entry.revision in last else []
        term = (str(entry.term),) if with_term else ()
        value = entry.value if entry.operation == "put" else "(no value)"
        operation = entry.operation if entry.key or entry.state != "removed" else ""
        cells = (entry.key, operation, value, entry.state, ", ".join(notes))
        rows.append((str(entry.revision), *term, *cells))
    columns = ("revision", *(("term",) if with_term else ()))
    return Table((*columns, "key", "operation", "value", "state", "note"), tuple(rows))


def _build_alt_text(
    title: str, log: Sequence[StripEntry], last: dict[int, str], marks: Mapping[str, int]
) -> str:
    if not log:
        return f"{title}: an empty log."
    count = f"{len(log)} entr{'y' if len(log) == 1 else 'ies'}"
    text = f"{title}: {count}, revisions {log[0].revision} to {log[-1].revision}"
    removed_count = sum(entry.state == "removed" for entry in log)
    truncated_count = sum(entry.state == "truncated" for entry in log)
    text += f", {removed_count} of them removed" if removed_count else ""
    text += f", {truncated_count} truncated" if truncated_count else ""
    text += "".join(f", {name} {revision}" for name, revision in marks.items())
    lasts = ", ".join(f"{key} at {revision}" for revision, key in sorted(last.items())[:4])
    more = len(last) - 4
    tail = f" and {more} more" if more > 0 else ""
    return f"{text}. The last entry of each key: {lasts}{tail}." if last else f"{text}."


assert _LEFT + _PER_ROW * (_BOX_WIDTH + _GAP) <= WIDTH + _GAP
