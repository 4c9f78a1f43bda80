"""Overview diagram of a client, the servers and their disks.

Each server is drawn as a process and a disk, whose log survives a crash. Arrows lead from the
client to its server and from the leader to its followers.

    logs = [ServerLog("n1", (LogEntry(1, 1, "a=v"),), role="leader")]
    show(cluster_overview(logs, client_at="n1"))
"""

from collections.abc import Sequence

from kvcore.viz.figure import Picture, Table
from kvcore.viz.servercard import get_role_color
from kvcore.viz.serverlogs import (
    Links,
    LogEntry,
    ServerLog,
    describe_network,
    describe_server,
    draw_paragraph,
)
from kvcore.viz.svg import WIDTH, Canvas
from kvcore.viz.text_width import shortened

_LEFT, _TOP, _ROW_HEIGHT, _PITCH = 16, 60, 62, 80
_CLIENT_WIDTH, _LINK_X, _PROCESS_X, _DISK_X = 112, 160, 224, 424  # a width, then x coordinates
_PROCESS_WIDTH, _DISK_WIDTH, _ROUND = 140, WIDTH - _LEFT - _DISK_X, 8
_ENTRY_WIDTH, _MAX_ENTRIES = 124, 2
_HEADINGS = (
    (_LEFT, "client"),
    (_PROCESS_X, "servers"),
    (_DISK_X, "their disks, each with its log"),
)
INTERNAL_ENTRIES = ("", "members", "no-op", "update config")  # these write no key


def cluster_overview(
    logs: Sequence[ServerLog], *, client_at: str = "", blocked: Links = (), title: str = ""
) -> Picture:
    """Draw one row per server. `client_at` names the server that the client is connected to."""
    canvas = Canvas()
    canvas.text(_LEFT, 22, title or "The cluster", "big")
    for x, head in _HEADINGS:
        canvas.text(x, _TOP - 12, head, "small follower")

    height = max(1, len(logs)) * _PITCH - (_PITCH - _ROW_HEIGHT)
    canvas.rect(_LEFT, _TOP, _CLIENT_WIDTH, height, "boxed")
    canvas.rect(_LEFT, _TOP, _CLIENT_WIDTH, height, "client-edge", stroke_width="2")
    for line, (text, style) in enumerate((("this notebook", "bold client"), ("nats-py", "small"))):
        base = _TOP + height / 2 + 16 * line
        canvas.text(_LEFT + _CLIENT_WIDTH / 2, base, text, style, text_anchor="middle")

    _draw_links(canvas, logs, blocked)
    newest = max(logs, key=lambda log: log.commit, default=ServerLog(""))
    committed = {entry for entry in _list_writes(newest) if entry.index <= newest.commit}
    for row, log in enumerate(logs):
        y = _TOP + row * _PITCH
        _draw_process(canvas, y, log, describe_server(log, logs))
        _draw_disk(canvas, y, log, committed)
        if log.name == client_at:
            canvas.rect(_LINK_X - 3, y + 13, 6, 10, "ground")  # a crossing, not a junction
            leaders = [each.name for each in logs if each.role == "leader" and not each.down]
            can_reach = any((log.name, leader) not in blocked for leader in leaders)
            if describe_server(log, logs) == "follower" and can_reach:
                note = "forwards writes to the leader"
                canvas.text(_PROCESS_X, y + _ROW_HEIGHT + 12, note, "small client")
            canvas.arrow((_LEFT + _CLIENT_WIDTH + 2, y + 18), (_PROCESS_X - 3, y + 18), "client")
            canvas.text(_LINK_X + 6, y + 11, "requests", "small client")

    cuts, partition = describe_network([log.name for log in logs], blocked)
    bottom = draw_paragraph(canvas, _TOP + height + 20, " ".join(partition + cuts), "bold lost")

    description = " ".join((_build_alt_text(logs, client_at), *partition, *cuts))
    rows = []
    for log in logs:
        client = "here" if log.name == client_at else ""
        rows.append((log.name, describe_server(log, logs), client, _describe_writes(log)))
    table = Table(("server", "process", "client", "on its disk"), tuple(rows))
    return Picture(
        canvas.render(bottom, title or "cluster overview", description),
        description,
        table,
    )


def _draw_links(canvas: Canvas, logs: Sequence[ServerLog], blocked: Links) -> None:
    """Draw arrows from the newest leader to the running servers that it can reach."""
    y_by_server = {
        log.name: _TOP + row * _PITCH + 48 for row, log in enumerate(logs) if not log.down
    }
    leaders = [log for log in logs if log.role == "leader" and not (log.down or log.status)]
    if not leaders:
        return
    leader = max(leaders, key=lambda log: log.term).name
    start = y_by_server.pop(leader)
    for name, y in y_by_server.items():
        if (leader, name) in blocked:
            canvas.text(_LINK_X + 6, y, "no copies", "small lost")
            continue
        canvas.path(f"M{_PROCESS_X} {start}H{_LINK_X}V{y}", "leader-edge", stroke_width="1.4")
        canvas.arrow((_LINK_X, y), (_PROCESS_X - 3, y), "leader")
        canvas.text(_LINK_X + 6, y - 7, "copies", "small leader")


def _draw_process(canvas: Canvas, y: float, log: ServerLog, state: str) -> None:
    role, is_faulty = get_role_color(log.role), state != log.role
    canvas.rect(_PROCESS_X, y, _PROCESS_WIDTH, _ROW_HEIGHT, "lost" if is_faulty else "boxed")
    if not is_faulty:
        stroke = "4" if role == "leader" else "1.2"
        canvas.rect(_PROCESS_X, y, _PROCESS_WIDTH, _ROW_HEIGHT, f"{role}-edge", stroke_width=stroke)
    ink = "ground" if is_faulty else role
    canvas.text(_PROCESS_X + 12, y + 26, log.name, f"big {ink}")
    if log.down:
        state = f"× {state}"
    elif role == "leader":
        state = f"▲ {state}"
    canvas.text(_PROCESS_X + 12, y + 46, state, f"bold {ink}")
    if not log.down:
        right = _PROCESS_X + _PROCESS_WIDTH
        canvas.arrow((right + 3, y + _ROW_HEIGHT / 2), (_DISK_X - 4, y + _ROW_HEIGHT / 2), role)
        canvas.text((right + _DISK_X) / 2, y + 24, "writes", "small follower", text_anchor="middle")


def _draw_disk(canvas: Canvas, y: float, log: ServerLog, committed: set[LogEntry]) -> None:
    """Draw a disk with the latest writes in its log, and count the committed ones that it lacks."""
    left, right, arc = _DISK_X, _DISK_X + _DISK_WIDTH, f"{_DISK_WIDTH / 2:g} {_ROUND}"
    top, foot = y + _ROUND, y + _ROW_HEIGHT - _ROUND
    body = f"M{left} {top}A{arc} 0 0 1 {right} {top}V{foot}A{arc} 0 0 1 {left} {foot}Z"
    canvas.path(body, "fill")
    canvas.path(body, "ink-edge", stroke_width="1.4")
    canvas.path(f"M{left} {top}A{arc} 0 0 0 {right} {top}", "ink-edge", stroke_width="1.4")

    uncommitted = set(log.uncommitted)
    boxes = [(entry.text, entry in uncommitted) for entry in _list_writes(log)]
    if behind := sum(entry.index > log.commit for entry in committed.difference(log.entries)):
        noun = "write" if behind == 1 else "writes"
        boxes.append((f"{behind} {noun} missing", False))
    if len(boxes) > _MAX_ENTRIES:
        canvas.text(left + 3, y + 39, "…", "small")
    boxes = boxes[-_MAX_ENTRIES:]

    for column, (text, is_uncommitted) in enumerate(boxes):
        is_gap = behind and column == len(boxes) - 1
        x = left + 16 + column * (_ENTRY_WIDTH + 8)
        canvas.rect(x, y + 22, _ENTRY_WIDTH, 26, "ground")
        canvas.rect(x, y + 22, _ENTRY_WIDTH, 26, "lost-edge dotted" if is_gap else "ink-edge")
        style = "small bold lost" if is_gap else "small mono bold"
        shown = shortened(text, _ENTRY_WIDTH - 10, style)
        canvas.text(x + _ENTRY_WIDTH / 2, y + 39, shown, style, text_anchor="middle")
        if is_uncommitted:
            canvas.text(x + 12, y + _ROW_HEIGHT + 11, "↑ not committed", "small unknown")
    if not boxes:
        canvas.text(left + 14, y + 39, _describe_writes(log), "small follower")


def _list_writes(log: ServerLog) -> list[LogEntry]:
    return [entry for entry in log.entries if entry.text not in INTERNAL_ENTRIES]


def _describe_writes(log: ServerLog) -> str:
    if log.role == "unknown":
        return "not visible to clients"
    uncommitted = set(log.uncommitted)
    writes = [
        f"{entry.text} (not committed)" if entry in uncommitted else entry.text
        for entry in _list_writes(log)
    ]
    if log.compacted:
        writes.insert(0, "compacted entries")
    return ", ".join(writes) or "no writes yet"


def _build_alt_text(logs: Sequence[ServerLog], client_at: str) -> str:
    connection = (
        f"The client is connected to {client_at}." if client_at else "The client has no connection."
    )
    sentences = [
        f"{log.name}: {describe_server(log, logs)}; on its disk: {_describe_writes(log)}."
        for log in logs
    ]
    return " ".join((connection, *sentences))
