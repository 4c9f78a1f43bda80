"""Diagram of a Raft group's logs, with one row per server and one column per index.

Each entry shows its index, term and command. Entries up to the server's commit index are filled
and followed by a thick line; later entries are dashed. Faults share one color and are named: a
server that is down, a second leader, a partition, and missing, conflicting or truncated entries.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import TypeAlias

from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture, Table
from kvcore.viz.palette import get_term_tint
from kvcore.viz.servercard import RoleLabel, get_role_color
from kvcore.viz.svg import WIDTH, Canvas
from kvcore.viz.text_width import lines, shortened, width

Links: TypeAlias = Collection[tuple[str, str]]  # sender and receiver

_LEFT, _TOP = 16, 42
_NAME_WIDTH, _STAGE_NAME_WIDTH, _STAGE_GAP = 116, 90, 14
_MIN_PITCH, _MAX_PITCH, _BOX_GAP, _BOX_HEIGHT = 66, 118, 6, 40
_COMPACTED_PITCH = 80  # fits the word "compacted"
_HEADER_HEIGHT = 18  # the part of an uncommitted entry that is tinted
_ROW, _CAPTION_ROW, _WALL_ROW = 58, 13, 24
_ENTRY_STYLE = "small mono bold"
_AFTER_COMMIT = ", although committed"
_COLUMNS = ("server", "index", "term", "entry", "state")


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
    has_undone_commit: bool = False  # it had committed all entries in `truncated`
    status: str = ""  # a fault other than a crash, such as "paused"
    compacted: int = 0  # the last index before `entries`
    is_from_snapshot: bool = False  # it received the compacted entries as a snapshot
    vote: str = ""  # such as "votes for a", while that election is undecided
    is_refusal: bool = False
    unsynced: range = range(0)  # the indexes to mark as not on disk
    uncommitted: tuple[LogEntry, ...] = ()  # the entries that no server has committed

    @property
    def last_index(self) -> int:
        """The index of the last entry, even if that is compacted."""
        return self.entries[-1].index if self.entries else self.compacted


class Pointers(FrozenStruct):
    """The leader's matchIndex and nextIndex for a follower (Raft §5.3)."""

    server: str
    match: int
    next: int


class _Replica(FrozenStruct):
    """A server's log, and how it compares with the others."""

    log: ServerLog
    state: str
    missing: range  # entries beyond its end that another server has committed
    conflicts: frozenset[int]  # indexes at which the leader has another term
    pointers: Pointers | None

    @property
    def badge(self) -> str:
        if self.log.down:
            return f"× {self.state}"
        return f"▲ {self.state}" if self.log.role == "leader" else self.state

    @property
    def gaps(self) -> list[tuple[range, str]]:
        """The indexes that have no entry, and why."""
        cause = "received as a snapshot" if self.log.is_from_snapshot else "compacted"
        gaps = (range(1, self.log.compacted + 1), cause), (self.missing, "missing")
        return [gap for gap in gaps if gap[0]]

    @property
    def caption_height(self) -> int:
        return _CAPTION_ROW * sum(map(bool, (self.log.unsynced, self.conflicts, self.pointers)))

    @property
    def truncated_offset(self) -> int:
        is_occupied = self.log.entries or self.gaps or self.pointers
        return _BOX_HEIGHT + self.caption_height + 5 if is_occupied else 0

    @property
    def height(self) -> int:
        return _ROW + (self.truncated_offset + 8 if self.log.truncated else self.caption_height)


class _Grid(FrozenStruct):
    """The horizontal layout. A column holds one index, or a range that is not drawn in full."""

    name_width: float
    pitch: float
    columns: tuple[range, ...]

    @property
    def width(self) -> float:
        return self.name_width + self.pitch * len(self.columns) - _BOX_GAP


def server_logs(
    logs: Sequence[ServerLog],
    *,
    pointers: Sequence[Pointers] = (),
    blocked: Links = (),
    title: str = "logs",
    alt: str = "",
    is_whole_group: bool = True,
) -> Picture:
    """Draw each server's Raft log, aligned by index, with a wall where links are `blocked`."""
    replicas = {replica.log.name: replica for replica in _compare(logs, pointers)}
    rows = list(replicas.values())
    grid, sides = _plan_grid(rows, 1, _NAME_WIDTH), _find_sides(list(replicas), blocked)
    canvas, y = Canvas(), float(_TOP)
    canvas.text(_LEFT, 22, title, "big")
    for number, side in enumerate(sides):
        if number:
            _draw_wall(canvas, y + 3, max(grid.width, 300))
            y += _WALL_ROW
        for name in side:
            _Row(canvas, _LEFT, y, grid, replicas[name]).draw()
            y += replicas[name].height
    cuts, partition = describe_network(list(replicas), blocked)
    faults = [*_describe_leaders(logs), *cuts] if is_whole_group else cuts
    y = draw_paragraph(canvas, y, " ".join(faults), "bold lost")
    y = draw_paragraph(canvas, y, _build_legend(rows), "small follower")
    description = alt or " ".join((_build_alt_text(title, rows), *faults, *partition))
    table = Table(_COLUMNS, tuple(cells for row in rows for cells in _tabulate(row)))
    return Picture(canvas.render(y, title, description), description, table)


def staged_logs(stages: Mapping[str, Sequence[ServerLog]]) -> Picture:
    """Draw a group's logs at several moments side by side, without the entries that all share."""
    compared = {title: _compare(logs, ()) for title, logs in stages.items()}
    rows = [row for stage in compared.values() for row in stage]
    shared = _count_shared([row.log for row in rows])
    grid = _plan_grid(rows, shared + 1, _STAGE_NAME_WIDTH)
    per_line = max(1, int((WIDTH - _LEFT) // (grid.width + _STAGE_GAP)))
    canvas, y, items = Canvas(), 0.0, list(compared.items())
    for start in range(0, len(items), per_line):
        y = _draw_stages(canvas, y, grid, dict(items[start : start + per_line]))
    omitted = f" · not shown: {_format_range(range(1, shared + 1))}" if shared else ""
    y = draw_paragraph(canvas, y, _build_legend(rows) + omitted, "small follower")
    description = " ".join(_build_alt_text(title, stage) for title, stage in items)
    table = tuple(
        (str(number), *cells)
        for number, stage in enumerate(compared.values(), 1)
        for row in stage
        for cells in _tabulate(row)
    )
    svg = canvas.render(y, "The logs, stage by stage", description)
    return Picture(svg, description, Table(("stage", *_COLUMNS), table))


def _draw_stages(
    canvas: Canvas, top: float, grid: _Grid, stages: Mapping[str, Sequence[_Replica]]
) -> float:
    """Draw stages next to each other, with each server's rows level. Return the y below them."""
    headings = [lines(title, grid.width, "bold") for title in stages]
    rows = [row for stage in stages.values() for row in stage]
    y, tops = top + 24 + 15 * max(map(len, headings)), {}
    for name in dict.fromkeys(row.log.name for row in rows):
        tops[name] = y
        y += max(row.height for row in rows if row.log.name == name)
    for number, (heading, stage) in enumerate(zip(headings, stages.values(), strict=True)):
        x = _LEFT + number * (grid.width + _STAGE_GAP)
        if number:
            canvas.line(x - _STAGE_GAP / 2, top + 8, x - _STAGE_GAP / 2, y - 10, "line-edge")
        for line, text in enumerate(heading):
            canvas.text(x, top + 20 + 15 * line, text, "bold")
        for row in stage:
            _Row(canvas, x, tops[row.log.name], grid, row).draw()
    return y


def _count_shared(logs: Sequence[ServerLog]) -> int:
    """Return the index up to which all logs are committed, equal and never truncated."""
    entries = [entry for log in logs for entry in (*log.entries, *log.truncated)]
    by_index = {entry.index: entry for entry in entries}
    differing = [entry.index - 1 for entry in entries if entry != by_index[entry.index]]
    return min([*differing, *(log.commit for log in logs)], default=0)


def _list_leaders(logs: Sequence[ServerLog]) -> list[ServerLog]:
    return [log for log in logs if log.role == "leader" and not log.down]


def _compare(logs: Sequence[ServerLog], pointers: Sequence[Pointers]) -> list[_Replica]:
    newest_term = max((log.entries[-1].term for log in logs if log.entries), default=0)
    current = [log for log in _list_leaders(logs) if log.term >= newest_term]
    terms = {entry.index: entry.term for log in current[:1] for entry in log.entries}
    commit = max((min(log.commit, log.last_index) for log in logs), default=0)
    progress = {follower.server: follower for follower in pointers}
    return [
        _Replica(
            log,
            describe_server(log, logs),
            range(0) if log.role == "no replica" else range(log.last_index + 1, commit + 1),
            frozenset(e.index for e in log.entries if terms.get(e.index, e.term) != e.term),
            progress.get(log.name),
        )
        for log in logs
    ]


def describe_server(log: ServerLog, logs: Sequence[ServerLog]) -> str:
    """Return a server's role or, if there is one, what is wrong with it."""
    if log.down:
        return log.status or "crashed"
    if log.role != "leader":
        return log.status or log.role
    if log.status:
        return f"{log.status} leader"
    rival_terms = [other.term for other in _list_leaders(logs) if other.name != log.name]
    newest = max(rival_terms, default=-1)
    if newest > log.term:
        return "old leader"
    return "rival leader" if newest == log.term else "leader"


def _describe_leaders(logs: Sequence[ServerLog]) -> list[str]:
    leaders = [f"{log.name} (term {log.term})" for log in _list_leaders(logs)]
    if len(leaders) > 1:
        return [f"{len(leaders)} servers believe that they lead: {' and '.join(leaders)}."]
    return [] if leaders else ["There is no leader."]


def describe_network(names: Sequence[str], blocked: Links) -> tuple[list[str], list[str]]:
    """Return the sentences about single links that are cut, and those about a partition."""
    sides = _find_sides(names, blocked)
    cuts = [
        f"Messages from {sender} to {to} are lost."
        for sender, to in sorted(blocked)
        if any(sender in side and to in side for side in sides)
    ]
    partition = f"Network partition: {' ‖ '.join(' '.join(side) for side in sides)}."
    return cuts, [partition] if len(sides) > 1 else []


def _find_sides(names: Sequence[str], blocked: Links) -> list[list[str]]:
    """Group the servers so that no message passes between groups."""
    sides: list[list[str]] = []
    for name in names:
        linked = [
            side
            for side in sides
            if any((name, other) not in blocked or (other, name) not in blocked for other in side)
        ]
        sides = [side for side in sides if side not in linked]
        sides.append([*(other for side in linked for other in side), name])
    return sorted(sides, key=lambda side: names.index(side[0]))


def _plan_grid(replicas: Sequence[_Replica], first: int, name_width: float) -> _Grid:
    """Choose the columns from index `first` on. Long logs keep those in which the rows differ."""
    name_width = max([name_width, *(round(width(r.badge, "small bold")) + 16 for r in replicas)])
    logs, space = [replica.log for replica in replicas], WIDTH - 2 * _LEFT - name_width
    entries = [e for log in logs for e in (*log.entries, *log.truncated) if e.index >= first]
    nexts = [replica.pointers.next for replica in replicas if replica.pointers]
    last = max([*nexts, *(e.index for e in entries), *(log.compacted for log in logs)], default=0)

    min_pitch = _COMPACTED_PITCH if any(log.compacted for log in logs) else _MIN_PITCH
    label = max((f"#{last} t{entry.term}" for entry in entries), key=len, default="")
    min_pitch = max(min_pitch, round(width(label, "small")) + 14)
    limit = int(space // min_pitch)

    # These indexes are in order of priority. Each gets its own column if that still fits, and the
    # indexes between two such columns share one.
    wanted = [
        last,
        *(log.truncated[-1].index for log in logs if log.truncated),
        *(min(replica.conflicts) for replica in replicas if replica.conflicts),
        *(log.last_index for log in logs),
        *(log.compacted + 1 for log in logs),
        *nexts,
        *(log.commit for log in logs),
        *sorted({entry.index: None for entry in entries}, reverse=True)[:limit],
    ]
    starts = [first, last + 1] if last >= first else []
    for index in wanted:
        split = sorted(dict.fromkeys([*starts, index, index + 1]))
        if first <= index <= last and len(split) <= limit + 1:
            starts = split
    columns = tuple(map(range, starts, starts[1:]))

    needed = max((width(entry.text, _ENTRY_STYLE) for entry in entries), default=0) + 16
    pitch = min(round(needed), _MAX_PITCH, space // max(1, len(columns)))
    return _Grid(name_width, max(min_pitch, pitch), columns)


class _Row(FrozenStruct):
    """One server's row on the canvas."""

    canvas: Canvas
    left: float
    y: float
    grid: _Grid
    replica: _Replica

    @property
    def box_width(self) -> float:
        return self.grid.pitch - _BOX_GAP

    def x(self, index: int) -> float:
        column = sum(indexes.stop <= index for indexes in self.grid.columns)
        return self.left + self.grid.name_width + column * self.grid.pitch

    def draw(self) -> None:
        log, empty = self.replica.log, []
        self._draw_header()
        for column in self.grid.columns:
            entries = [entry for entry in log.entries if entry.index in column]
            if len(entries) == 1:
                self._draw_entry(entries[0])
            elif entries:
                self._draw_count(column.start, self.y, len(entries), "")
            else:
                empty.append(column)
        for indexes, cause in self.replica.gaps:
            if free := [column[-1] for column in empty if column[-1] in indexes]:
                self._draw_gap(self.x(free[0]), self.x(free[-1]) + self.box_width, indexes, cause)
        if commit := min(log.commit, log.last_index):
            x = self.x(commit) - _BOX_GAP / 2
            if any(commit in column for column in self.grid.columns):
                x += self.grid.pitch
            bottom = self.y + _BOX_HEIGHT + 3
            self.canvas.line(x, self.y - 5, x, bottom, "ink-edge", stroke_width="4")
        self._draw_captions()
        if log.truncated:
            self._draw_truncated()

    def _draw_header(self) -> None:
        canvas, x, y, log = self.canvas, self.left, self.y, self.replica.log
        name = shortened(log.name, self.grid.name_width - 64, "big")
        canvas.text(x, y + 9, name, "big")
        if log.term:
            canvas.text(x + round(width(name, "big")) + 7, y + 9, f"term {log.term}", "small")
        badge = self.replica.badge
        color = get_role_color(log.role) if self.replica.state == log.role else "lost"
        if color in ("leader", "lost"):
            canvas.rect(x, y + 14, round(width(badge, "small bold")) + 9, 17, color)
            canvas.text(x + 5, y + 26.5, badge, "small bold ground")
        else:
            canvas.text(x, y + 26, badge, f"small bold {color}")
        if log.vote:
            sign, ink = ("×", "lost") if log.is_refusal else ("●", "client")
            canvas.text(x, y + 41, f"{sign} {log.vote}", f"small bold {ink}")

    def _draw_entry(self, entry: LogEntry) -> None:
        canvas, x, y, log = self.canvas, self.x(entry.index), self.y, self.replica.log
        is_committed, conflicts = entry.index <= log.commit, entry.index in self.replica.conflicts
        ink = "leader" if log.role == "leader" and not log.down else "ink"
        edge = f"{'lost' if conflicts else ink}-edge{'' if is_committed else ' dashed'}"
        tinted = _BOX_HEIGHT if is_committed else _HEADER_HEIGHT
        canvas.rect(x, y, self.box_width, tinted, get_term_tint(entry.term))
        stroke = "3" if conflicts else "1.4"
        canvas.rect(x, y, self.box_width, _BOX_HEIGHT, edge, stroke_width=stroke)
        self._draw_entry_text(entry, y, "")

    def _draw_entry_text(self, entry: LogEntry, y: float, ink: str) -> None:
        canvas, x, style = self.canvas, self.x(entry.index), f"small{ink}"
        canvas.text(x + 4, y + 14, f"#{entry.index}", style)
        canvas.text(x + self.box_width - 4, y + 14, f"t{entry.term}", style, text_anchor="end")
        text = shortened(entry.text, self.box_width - 6, _ENTRY_STYLE)
        canvas.text(x + self.box_width / 2, y + 32, text, _ENTRY_STYLE + ink, text_anchor="middle")

    def _draw_count(self, index: int, y: float, count: int, ink: str) -> None:
        x = self.x(index) + self.box_width / 2
        self.canvas.text(x, y + 16, "…", f"big{ink}", text_anchor="middle")
        self.canvas.text(x, y + 32, f"{count} more", f"small{ink}", text_anchor="middle")

    def _draw_gap(self, left: float, right: float, indexes: range, cause: str) -> None:
        canvas, y, span = self.canvas, self.y, right - left
        if cause == "missing":
            canvas.rect(left, y, span, _BOX_HEIGHT, "lost-edge dotted", stroke_width="2")
        else:
            canvas.rect(left, y, span, _BOX_HEIGHT, "follower")
        ink = "lost" if cause == "missing" else "ground"
        style = f"small bold {ink}"
        if width(cause, style) > span - 4:
            cause = cause.rsplit(maxsplit=1)[-1]
            style = f"small {ink}"
        middle = (left + right) / 2
        canvas.text(middle, y + 16, _format_range(indexes), f"small {ink}", text_anchor="middle")
        canvas.text(middle, y + 32, cause, style, text_anchor="middle")

    def _draw_captions(self) -> None:
        y, pointers = self.y + _BOX_HEIGHT + 15, self.replica.pointers
        if unsynced := self.replica.log.unsynced:
            left, right = self.x(unsynced[0]), self.x(unsynced[-1]) + self.box_width
            self.canvas.line(left, y - 10, right, y - 10, "unknown-edge", stroke_width="3")
            self.canvas.text(left, y + 3, "not on disk", "small bold unknown")
            y += _CAPTION_ROW
        if conflicts := self.replica.conflicts:
            self._draw_fault(min(conflicts), y, "conflicts with leader")
            y += _CAPTION_ROW
        if pointers:
            for index, label in ((pointers.match, "● match"), (pointers.next, "↑ next")):
                if range(index, index + 1) in self.grid.columns:
                    self.canvas.text(self.x(index) + 4, y, label, "small bold leader")

    def _draw_truncated(self) -> None:
        log, y = self.replica.log, self.y + self.replica.truncated_offset
        for column in self.grid.columns:
            removed = [entry for entry in log.truncated if entry.index in column]
            if not removed:
                continue
            self.canvas.rect(self.x(column.start), y, self.box_width, _BOX_HEIGHT - 2, "lost")
            if len(column) == 1 or len(removed) == 1:
                self._draw_entry_text(removed[-1], y, " ground")
            else:
                self._draw_count(column.start, y, len(removed), " ground")
        caption = f"× {log.removal_label} on {log.name}"
        if log.has_undone_commit:
            caption += _AFTER_COMMIT
        first = min(entry.index for entry in log.truncated)
        self._draw_fault(first, y + _BOX_HEIGHT + 11, caption)

    def _draw_fault(self, index: int, y: float, text: str) -> None:
        style, right = "small bold lost", self.left + self.grid.width
        if right - self.x(index) < width(text, style) <= right:
            self.canvas.text(right, y, text, style, text_anchor="end")
        else:
            self.canvas.text(self.x(index), y, text, style)


def _draw_wall(canvas: Canvas, y: float, length: float) -> None:
    label = "network partition"
    canvas.text(_LEFT, y + 4, label, "bold lost")
    start = _LEFT + round(width(label, "bold")) + 6
    for line_y in (y - 3, y + 3):
        canvas.line(start, line_y, _LEFT + length, line_y, "lost-edge", stroke_width="3")


def draw_paragraph(canvas: Canvas, y: float, text: str, style: str) -> float:
    """Draw wrapped text below `y`, and return where it ends."""
    for line in lines(text, WIDTH - 2 * _LEFT, style) if text else ():
        canvas.text(_LEFT, y + 10, line, style)
        y += 18
    return y


def _build_legend(replicas: Sequence[_Replica]) -> str:
    parts = ["# index", "t and color: term", "▌ committed up to here"]
    if any(replica.log.last_index > replica.log.commit for replica in replicas):
        parts.append("dashed: not known to be committed")
    if any(replica.pointers for replica in replicas):
        parts.append("● match, ↑ next: follower progress tracked by the leader")
    return " · ".join(parts)


def _format_range(indexes: range) -> str:
    return f"#{indexes[0]}–{indexes[-1]}" if len(indexes) > 1 else f"#{indexes[0]}"


def _build_alt_text(title: str, replicas: Sequence[_Replica]) -> str:
    sentences = []
    for replica in replicas:
        log = replica.log
        extent = f"entries up to {log.last_index} and commit index {log.commit}"
        facts = [f"{log.name} ({replica.state}) has {extent if log.last_index else 'no entries'}"]
        facts += [log.vote] if log.vote else []
        facts += [f"{_format_range(indexes)} {cause}" for indexes, cause in replica.gaps]
        facts += [f"{_format_range(log.unsynced)} not on disk"] if log.unsynced else []
        facts += (
            [f"#{min(replica.conflicts)} conflicts with the leader"] if replica.conflicts else []
        )
        if log.truncated:
            removed = ", ".join(f"{entry.index} of term {entry.term}" for entry in log.truncated)
            suffix = _AFTER_COMMIT if log.has_undone_commit else ""
            facts.append(f"{log.removal_label} {removed}{suffix}")
        sentences.append(", ".join(facts))
    return f"{title}: {'; '.join(sentences) or 'no replicas'}."


def _tabulate(replica: _Replica) -> list[tuple[str, ...]]:
    log = replica.log
    rows = [(e.index, str(e.term), e.text, log.removal_label) for e in log.truncated]
    rows += [(indexes[0], "", _format_range(indexes), cause) for indexes, cause in replica.gaps]
    for entry in log.entries:
        state = "committed" if entry.index <= log.commit else "not known to be committed"
        if entry.index in log.unsynced:
            state += ", not on disk"
        if entry.index in replica.conflicts:
            state += ", conflicts with the leader"
        rows.append((entry.index, str(entry.term), entry.text, state))
    rows.sort(key=lambda row: row[0])
    table = [(log.name, *map(str, row)) for row in rows]
    if sent := replica.pointers:
        table.append((log.name, "", "", f"match {sent.match}, next {sent.next}", "pointers"))
    return table
