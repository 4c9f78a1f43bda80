"""Diagram of a Raft group's logs, with one row per server and one column per index.

Each entry shows its index, term and command. Entries up to the server's commit index are filled
and followed by a thick line; later entries are dashed. Truncated entries appear struck through
below the row. The leader's match index (●) and next index (↑) appear under each follower.
"""

from collections.abc import Sequence

from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture, Table
from kvcore.viz.palette import get_term_tint
from kvcore.viz.servercard import RoleLabel, get_role_color
from kvcore.viz.svg import WIDTH, Canvas
from kvcore.viz.text_width import lines, shortened

_LEFT, _NAME_WIDTH, _TOP = 16, 132, 44
_BOX_WIDTH, _BOX_HEIGHT, _PITCH = 62, 40, 66
_HEADER_HEIGHT = 18  # the part of an uncommitted entry that is tinted
_ROW, _TRUNCATED_ROW = 64, 56
COLUMNS_COUNT = int((WIDTH - _NAME_WIDTH - 8) // _PITCH)  # including the ellipsis column
_HEAD_COUNT = 2  # entries shown before the ellipsis


class LogEntry(FrozenStruct):
    """One Raft log entry. `text` describes its command, such as "a=v"."""

    index: int
    term: int
    text: str = ""


class ServerLog(FrozenStruct):
    """One server's log; `commit` is the commit index that this server knows."""

    name: str
    entries: tuple[LogEntry, ...] = ()
    commit: int = 0
    role: RoleLabel = "follower"
    term: int = 0
    truncated: tuple[LogEntry, ...] = ()
    down: bool = False
    removal_label: str = "truncated"  # or "lost"; labels the entries in `truncated`


class Pointers(FrozenStruct):
    """The leader's matchIndex and nextIndex for a follower (Raft §5.3)."""

    server: str
    match: int
    next: int


def server_logs(
    logs: Sequence[ServerLog],
    *,
    pointers: Sequence[Pointers] = (),
    title: str = "logs",
    alt: str = "",
) -> Picture:
    """Draw the Raft log of each server, aligned by index.

    If there are more than 8 indexes, the middle ones are omitted.
    """
    shown = _select_indexes(logs, pointers)
    column_by_index = {index: column for column, index in enumerate(shown)}
    progress = {follower.server: follower for follower in pointers}
    canvas = Canvas()
    canvas.text(_LEFT, 22, title, "big")
    y = float(_TOP)
    for log in logs:
        y = _Row(canvas, y, column_by_index, log).draw(
            progress.get(log.name), _count_omitted(logs, shown)
        )
    y = _draw_legend(canvas, y + 6, logs, pointers)
    description = alt or _build_alt_text(title, logs)
    return Picture(canvas.render(y, title, description), description, _build_table(logs, progress))


def _select_indexes(logs: Sequence[ServerLog], pointers: Sequence[Pointers]) -> list[int]:
    """Return the log indexes to draw, with 0 in place of the omitted range."""
    drawn = {entry.index: None for log in logs for entry in (*log.entries, *log.truncated)}
    drawn |= {follower.next: None for follower in pointers}
    indices = sorted(drawn)
    if len(indices) <= COLUMNS_COUNT:
        return indices
    return [*indices[:_HEAD_COUNT], 0, *indices[len(indices) - (COLUMNS_COUNT - _HEAD_COUNT - 1) :]]


def _count_omitted(logs: Sequence[ServerLog], shown: Sequence[int]) -> dict[str, int]:
    return {log.name: sum(entry.index not in shown for entry in log.entries) for log in logs}


class _Row(FrozenStruct):
    """One server's row on the canvas."""

    canvas: Canvas
    y: float
    column_by_index: dict[int, int]
    log: ServerLog

    def x(self, index: int) -> float:
        return _NAME_WIDTH + self.column_by_index[index] * _PITCH

    def draw(self, pointers: Pointers | None, hidden: dict[str, int]) -> float:
        """Draw the row and return the y coordinate of the next one."""
        self._draw_header()
        for entry in self.log.entries:
            if entry.index in self.column_by_index:
                self._draw_entry(entry)
        if 0 in self.column_by_index and hidden[self.log.name]:
            middle = self.x(0) + _BOX_WIDTH / 2
            canvas = self.canvas
            canvas.text(middle, self.y + 18, "…", "big", text_anchor="middle")
            more = f"{hidden[self.log.name]} more"
            canvas.text(middle, self.y + 34, more, "small", text_anchor="middle")
        self._draw_commit_line()
        if pointers is not None:
            self._draw_pointers(pointers)
        removed = [entry for entry in self.log.truncated if entry.index in self.column_by_index]
        for entry in removed:
            self._draw_truncated(entry)
        return self.y + _ROW + (_TRUNCATED_ROW if removed else 0)

    def _draw_header(self) -> None:
        canvas, log = self.canvas, self.log
        color = "follower" if log.down else get_role_color(log.role)
        sign = " ▲" if color == "leader" else ""
        style = f"bold {color} struck" if log.down else f"bold {color}"
        canvas.text(
            _LEFT, self.y + 12, shortened(log.name + sign, _NAME_WIDTH - _LEFT - 6, style), style
        )
        state = "down" if log.down else log.role
        term = "t" if state == "pre-candidate" else "term "  # abbreviated to fit
        canvas.text(
            _LEFT, self.y + 26, f"{state} · {term}{log.term}" if log.term else state, "small"
        )
        canvas.text(_LEFT, self.y + 40, f"commit index {log.commit}", "small")

    def _draw_entry(self, entry: LogEntry) -> None:
        canvas, x, y = self.canvas, self.x(entry.index), self.y
        ink = "leader-edge" if self.log.role == "leader" and not self.log.down else "ink-edge"
        if entry.index <= self.log.commit:
            canvas.rect(x, y, _BOX_WIDTH, _BOX_HEIGHT, get_term_tint(entry.term))
            canvas.rect(x, y, _BOX_WIDTH, _BOX_HEIGHT, ink, stroke_width="1.6")
        else:
            canvas.rect(x, y, _BOX_WIDTH, _HEADER_HEIGHT, get_term_tint(entry.term))
            canvas.rect(x, y, _BOX_WIDTH, _BOX_HEIGHT, f"{ink} dashed", stroke_width="1.6")
        self._draw_entry_text(entry, y, "")

    def _draw_truncated(self, entry: LogEntry) -> None:
        canvas, x, y = self.canvas, self.x(entry.index), self.y + _BOX_HEIGHT + 18
        canvas.rect(x, y, _BOX_WIDTH, 36, "lost-edge dashed", stroke_width="1.4")
        self._draw_entry_text(entry, y - 3, " lost")
        canvas.line(x, y + 36, x + _BOX_WIDTH, y, "lost-edge", stroke_width="1.4")
        canvas.text(x, y + 49, self.log.removal_label, "small lost")

    def _draw_entry_text(self, entry: LogEntry, y: float, ink: str) -> None:
        canvas, x = self.canvas, self.x(entry.index)
        canvas.text(x + 5, y + 14, f"#{entry.index}", f"small{ink}")
        right = {"text_anchor": "end"}
        canvas.text(x + _BOX_WIDTH - 5, y + 14, f"t{entry.term}", f"small{ink}", **right)
        style = f"small mono bold{ink}"
        text = shortened(entry.text, _BOX_WIDTH - 8, style)
        canvas.text(x + _BOX_WIDTH / 2, y + 32, text, style, text_anchor="middle")

    def _draw_commit_line(self) -> None:
        committed = [entry.index for entry in self.log.entries if entry.index <= self.log.commit]
        drawn = [index for index in committed if index in self.column_by_index]
        if not committed:
            return
        x = self.x(drawn[-1] if drawn and drawn[-1] == committed[-1] else 0) + _BOX_WIDTH + 2
        self.canvas.line(x, self.y - 5, x, self.y + _BOX_HEIGHT + 5, "ink-edge", stroke_width="4")

    def _draw_pointers(self, pointers: Pointers) -> None:
        canvas, y = self.canvas, self.y + _BOX_HEIGHT + 14
        style = "small bold leader"
        if pointers.match in self.column_by_index:
            canvas.text(self.x(pointers.match) + 4, y, "● match", style)
        if pointers.next in self.column_by_index:
            canvas.text(self.x(pointers.next) + 4, y, "↑ next", style)


def _draw_legend(
    canvas: Canvas, y: float, logs: Sequence[ServerLog], pointers: Sequence[Pointers]
) -> float:
    parts = ["t and color: term", "▌ commit index"]
    if any(entry.index > log.commit for log in logs for entry in log.entries):
        parts.append("dashed: not known to be committed")
    if any(log.truncated for log in logs):
        parts.append("struck through: removed")
    if pointers:
        parts.append("● match, ↑ next: follower progress tracked by the leader")
    rows = lines(" · ".join(parts), WIDTH - 2 * _LEFT, "small")
    for row, line in enumerate(rows):
        canvas.text(_LEFT, y + 8 + 15 * row, line, "small follower")
    return y + 5 + 15 * len(rows)


def _build_alt_text(title: str, logs: Sequence[ServerLog]) -> str:
    sentences = []
    for log in logs:
        last = log.entries[-1].index if log.entries else 0
        role = "down" if log.down else log.role
        text = f"{log.name} ({role}) has entries up to {last} and commit index {log.commit}"
        if log.truncated:
            removed = ", ".join(f"{entry.index} of term {entry.term}" for entry in log.truncated)
            text += f", {log.removal_label} {removed}"
        sentences.append(text)
    return f"{title}: {'; '.join(sentences)}."


def _build_table(logs: Sequence[ServerLog], pointers: dict[str, Pointers]) -> Table:
    rows = []
    for log in logs:
        entries = [(entry, _describe_state(entry, log)) for entry in log.entries]
        entries += [(entry, log.removal_label) for entry in log.truncated]
        for entry, state in sorted(
            entries, key=lambda pair: (pair[0].index, pair[1] != log.removal_label)
        ):
            rows.append((log.name, f"{entry.index}", f"{entry.term}", entry.text, state))
        if log.name in pointers:
            progress = pointers[log.name]
            rows.append(
                (log.name, "", "", f"match {progress.match}, next {progress.next}", "pointers")
            )
    return Table(("server", "index", "term", "entry", "state"), tuple(rows))


def _describe_state(entry: LogEntry, log: ServerLog) -> str:
    return "committed" if entry.index <= log.commit else "not committed"
