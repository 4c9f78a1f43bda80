"""Server cards: a summary of each server's Raft state.

A card shows the role, term, last log index, commit index, vote, storage engine and the number of
unsynced entries. A server that is down has a dashed border and a struck-through name. An arc shows
the remaining election timeout.
"""

import math
from collections.abc import Sequence
from typing import Literal, TypeAlias

from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture, Table
from kvcore.viz.svg import WIDTH, Canvas
from kvcore.viz.text_width import shortened

RoleLabel: TypeAlias = Literal[
    "leader", "follower", "candidate", "pre-candidate", "unknown", "no replica"
]

_LEFT, _TOP, _GAP = 16, 14, 14
_CARD_WIDTH, _CARD_HEIGHT, _LINE_HEIGHT = 220, 146, 20
_PER_ROW = 3
_ROLE_LABELS = {
    "leader": "▲ leader",
    "follower": "follower",
    "candidate": "candidate",
    "pre-candidate": "pre-candidate",
    "unknown": "? unknown",
    "no replica": "no replica",
}


class ServerState(FrozenStruct):
    """The state of one server, as shown on its card.

    Attributes:
        unsynced: The number of entries not yet fsynced, or None if unknown.
        timer: The remaining fraction of the election timeout, from 0 to 1.
        voted_for: The vote in this term, or None to hide votes.
        status: Why the server is not running, such as "paused".
    """

    name: str
    role: RoleLabel = "follower"
    term: int = 1
    log_end: int = 0
    commit: int = 0
    engine: str = "file"
    unsynced: int | None = 0
    down: bool = False
    timer: float | None = None
    votes: int = 0
    voted_for: str | None = None
    status: str = ""

    @property
    def state(self) -> str:
        """The label for the server's role and status."""
        dots = " " + "●" * self.votes if self.role == "candidate" and self.votes else ""
        if self.down:
            return self.status or "down"
        return _ROLE_LABELS[self.role] + dots + (f", {self.status}" if self.status else "")

    @property
    def style(self) -> str:
        """The name of the server's color in the palette."""
        return "follower" if self.down else get_role_color(self.role)

    @property
    def facts(self) -> tuple[tuple[str, str], ...]:
        """The (label, value) rows of the card."""
        if self.role == "no replica":
            return ()
        vote = () if self.voted_for is None else (("vote", self.voted_for or "none"),)
        if self.role == "unknown":
            return (("log end", "?"), ("commit index", "?"), *vote, ("engine", self.engine))
        return (
            ("log end", str(self.log_end)),
            ("commit index", str(self.commit)),
            *vote,
            ("engine", self.engine),
            ("not yet synced", _format_entry_count(self.unsynced)),
        )


def get_role_color(role: RoleLabel) -> str:
    """Return the name of a role's color in the palette."""
    return {"no replica": "follower", "pre-candidate": "candidate"}.get(role, role)


def state_cards(servers: Sequence[ServerState], *, alt: str = "") -> Picture:
    """Draw a card per server, three per row."""
    columns = min(_PER_ROW, max(1, len(servers)))
    canvas = Canvas(2 * _LEFT + columns * (_CARD_WIDTH + _GAP) - _GAP)
    votes = any(server.voted_for is not None for server in servers)
    card_height = _CARD_HEIGHT + (_LINE_HEIGHT if votes else 0)
    for index, server in enumerate(servers):
        row, column = divmod(index, _PER_ROW)
        x = _LEFT + column * (_CARD_WIDTH + _GAP)
        _draw_card(canvas, (x, _TOP + row * (card_height + _GAP)), card_height, server)
    rows = max(1, -(-len(servers) // _PER_ROW))
    height = 2 * _TOP + rows * (card_height + _GAP) - _GAP
    description = alt or " ".join(state_sentence(server) for server in servers)
    return Picture(canvas.render(height, "servers", description), description, state_table(servers))


def _draw_card(
    canvas: Canvas, position: tuple[float, float], card_height: float, server: ServerState
) -> None:
    x, y = position
    role = server.style
    if server.down:
        canvas.rect(x, y, _CARD_WIDTH, card_height, "line-edge dashed", stroke_width="1.5")
    else:
        canvas.rect(x, y, _CARD_WIDTH, card_height, "boxed")
        dotted = " dotted" if server.role in ("unknown", "no replica") else ""
        canvas.rect(x, y, _CARD_WIDTH, card_height, f"{role}-edge{dotted}", stroke_width="2")
    name = "big follower struck" if server.down else "big"
    canvas.text(x + 14, y + 26, shortened(server.name, 150, name), name)
    has_term = bool(server.term) and server.role not in ("unknown", "no replica")
    term = "" if not has_term else f" · term {server.term}"
    canvas.text(x + 14, y + 46, f"{server.state}{term}", f"bold {role}")
    for row, (label, value) in enumerate(server.facts):
        base = y + 70 + row * _LINE_HEIGHT
        canvas.text(x + 14, base, label, "follower")
        lost = " lost" if label == "not yet synced" and server.unsynced else ""
        canvas.text(x + _CARD_WIDTH - 14, base, value, f"mono bold{lost}", text_anchor="end")
    canvas.line(x + 14, y + 54, x + _CARD_WIDTH - 14, y + 54, "line-edge")
    if server.timer is not None and not server.down:
        canvas.circle(x + _CARD_WIDTH - 28, y + 26, 12, "line-edge", stroke_width="1.2")
        timer_arc(canvas, (x + _CARD_WIDTH - 28, y + 26), 12, server.timer, role)


def timer_arc(
    canvas: Canvas, center: tuple[float, float], radius: float, remaining: float, role: str
) -> None:
    """Draw the `remaining` fraction (0 to 1) of a circle, clockwise from the top."""
    x, y = center
    fraction = min(max(remaining, 0.0), 0.999)
    angle = 2 * math.pi * fraction
    end = f"{x + radius * math.sin(angle):.2f} {y - radius * math.cos(angle):.2f}"
    arc = f"M{x:g} {y - radius:g}A{radius:g} {radius:g} 0 {int(fraction > 0.5)} 1 {end}"
    canvas.path(arc, f"{role}-edge", stroke_width="4")


def _format_entry_count(count: int | None) -> str:
    if count is None:
        return "?"
    if not count:
        return "nothing"
    return "1 entry" if count == 1 else f"{count} entries"


def state_sentence(server: ServerState) -> str:
    """Return the alt text for one server."""
    if server.role == "no replica":
        return f"{server.name} {f'is {server.status}; it ' if server.status else ''}has no replica."
    if server.down:
        end = "" if server.role == "unknown" else f"; its log ends at {server.log_end}"
        return f"{server.name} is {server.state}{end}."
    if server.role == "unknown":
        return f"{server.name} is {server.status or 'up'}; its role is unknown."
    unsynced = f", {_format_entry_count(server.unsynced)} not yet synced" if server.unsynced else ""
    vote = f", voted for {server.voted_for}" if server.voted_for else ""
    timer = "" if server.timer is None else f", {_format_percent(server.timer)} of its timer left"
    status = f" ({server.status})" if server.status else ""
    log_summary = f"log end {server.log_end}, commit index {server.commit}, engine {server.engine}"
    return (
        f"{server.name} is {server.role} in term {server.term}{status}: "
        f"{log_summary}{unsynced}{vote}{timer}."
    )


def state_table(servers: Sequence[ServerState]) -> Table:
    """Return a row per server, with vote and timer columns if any server has them."""
    columns = ["server", "role", "term", "log end", "commit index", "engine", "not yet synced"]
    votes = any(server.voted_for is not None for server in servers)
    timers = any(server.timer is not None for server in servers)
    rows = []
    for server in servers:
        state = (
            server.state if server.down else ", ".join(filter(None, (server.role, server.status)))
        )
        numbers = (str(server.term), str(server.log_end), str(server.commit))
        if server.role == "unknown":
            numbers = ("?", "?", "?")
        row = [server.name, state, *numbers, server.engine, _format_entry_count(server.unsynced)]
        row = [server.name, state, *("",) * 5] if server.role == "no replica" else row
        if votes:
            no_vote = "" if server.role == "no replica" else "none"
            row.append(server.voted_for or no_vote)
        if timers:
            row.append("" if server.timer is None else f"{_format_percent(server.timer)} left")
        rows.append(tuple(row))
    extra_columns = (["vote"] if votes else []) + (["election timer"] if timers else [])
    return Table((*columns, *extra_columns), tuple(rows))


def _format_percent(fraction: float) -> str:
    return f"{round(100 * fraction)}%"


assert 2 * _LEFT + _PER_ROW * (_CARD_WIDTH + _GAP) - _GAP <= WIDTH
