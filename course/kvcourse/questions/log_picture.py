"""Draw logs for a question. The lessons' `logs` would mark commits and conflicts."""

from kvcore.viz.figure import Picture, Table
from kvcore.viz.palette import get_term_tint
from kvcore.viz.svg import Canvas
from kvcourse.questions.raft_runs import Logs

_LEFT, _COLUMN, _TOP, _ROW, _GAP = 110, 52, 24, 32, 5


def draw_logs(logs: Logs, leader: str = "") -> Picture:
    """Draw one row per server, and one box with its term per entry."""
    canvas = Canvas()
    labels = {name: f"{name} (leader)" if name == leader else name for name in logs}
    lefts = [_LEFT + column * _COLUMN for column in range(max(map(len, logs.values())))]
    in_use = sorted({term for terms in logs.values() for term in terms})  # tints repeat after a few
    box_width = _COLUMN - _GAP
    canvas.text(16, 16, "index")
    for index, x in enumerate(lefts, 1):
        canvas.text(x + box_width / 2, 16, str(index), text_anchor="middle")
    for row, (name, terms) in enumerate(logs.items()):
        y = _TOP + row * _ROW
        canvas.text(16, y + 18, labels[name], "bold")
        for x, term in zip(lefts, terms, strict=False):
            canvas.rect(x, y, box_width, _ROW - _GAP, get_term_tint(in_use.index(term) + 1))
            canvas.rect(x, y, box_width, _ROW - _GAP, "ink-edge")
            canvas.text(x + box_width / 2, y + 19, f"t{term}", "big", text_anchor="middle")
    bottom = _TOP + len(logs) * _ROW
    canvas.text(_LEFT, bottom + 11, "Each box is an entry, and shows its term.", "small")
    rows = tuple((labels[name], ", ".join(map(str, terms))) for name, terms in logs.items())
    alt = f"The terms of each log's entries, from index 1. {'. '.join(map(': '.join, rows))}."
    table = Table(("server", "terms of its entries, from index 1"), rows)
    return Picture(canvas.render(bottom + 18, "The servers' logs", alt), alt, table)
