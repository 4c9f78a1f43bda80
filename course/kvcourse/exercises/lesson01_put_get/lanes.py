"""A three-column diagram that compares a command, the bytes it stored and the text displayed.

A value passes through a shell, a client and a terminal, each of which can add or hide bytes.
"""

from collections.abc import Sequence

from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture, Table
from kvcore.viz.svg import WIDTH, Canvas, wrap
from kvcourse.exercises.lesson01_put_get.bytes_view import BYTE_NAMES

_LEFT, _TOP = 16, 34
_COLUMNS = (("command", 16, 256), ("bytes stored", 284, 194), ("text shown", 490, 214))
_LINE_HEIGHT = 15
_PAD = 8
_NO_BYTES, _NO_TEXT = "(nothing stored)", "(nothing shown)"


class Lane(FrozenStruct):
    """A CLI command with its stored bytes (None if it stored nothing) and its output."""

    command: str
    stored: bytes | None
    shown: str


def three_lanes(rows: Sequence[Lane], *, alt: str = "") -> Picture:
    """Draw one row per command, with columns for the command, stored bytes and output."""
    canvas = Canvas()
    for heading, x, width in _COLUMNS:
        canvas.text(x + _PAD, 22, heading, "bold client")
        canvas.line(x, 28, x + width, 28, "client-edge", stroke_width="2")
    y = float(_TOP)
    for row in rows:
        y += _draw_row(canvas, y, row) + _PAD
    alt_text = alt or _build_alt_text(rows)
    return Picture(
        canvas.render(y + 4, "command, bytes, text", alt_text), alt_text, _build_table(rows)
    )


def _draw_row(canvas: Canvas, y: float, row: Lane) -> float:
    """Draw one row and return its height in pixels."""
    columns = [
        wrap(row.command, _COLUMNS[0][2] - 2 * _PAD),
        _format_stored_bytes(row.stored, _COLUMNS[1][2] - 2 * _PAD),
        wrap(row.shown.rstrip() or _NO_TEXT, _COLUMNS[2][2] - 2 * _PAD),
    ]
    height = max(len(lines) for lines in columns) * _LINE_HEIGHT + 2 * _PAD
    for (_, x, width), lines in zip(_COLUMNS, columns, strict=True):
        canvas.rect(x, y, width, height, "boxed")
        canvas.rect(x, y, width, height, "line-edge")
        for index, line in enumerate(lines):
            is_count = index == 0 and x == _COLUMNS[1][1]
            style = "small bold" if is_count else "small mono"
            style = "small follower" if line in {_NO_BYTES, _NO_TEXT} else style
            canvas.text(x + _PAD, y + _PAD + 11 + index * _LINE_HEIGHT, line, style)
    for x in (_COLUMNS[1][1], _COLUMNS[2][1]):
        middle = y + height / 2
        left = f"M{x - 10:g} {middle - 4:g}L{x - 3:g} {middle:g}"
        canvas.path(f"{left}L{x - 10:g} {middle + 4:g}Z", "client")
    return height


def _format_stored_bytes(stored: bytes | None, width: float) -> list[str]:
    if stored is None:
        return [_NO_BYTES]
    count = f"{len(stored)} byte{'' if len(stored) == 1 else 's'}"
    return [count, *wrap(escape_control_bytes(stored), width), *wrap(stored[-12:].hex(" "), width)]


def escape_control_bytes(data: bytes) -> str:
    """Decode bytes to a single line, writing control characters as names such as ⟨LF⟩."""
    text = data.decode("utf-8", errors="backslashreplace")
    names = {chr(byte): f"⟨{name}⟩" for byte, name in BYTE_NAMES.items() if byte != 32}
    return "".join(names.get(char, char) for char in text)


def _build_alt_text(rows: Sequence[Lane]) -> str:
    counts = ", ".join("none" if r.stored is None else str(len(r.stored)) for r in rows)
    noun = "command" if len(rows) == 1 else "commands"
    return f"{len(rows)} {noun} with results; bytes stored: {counts}."


def _build_table(rows: Sequence[Lane]) -> Table:
    body = tuple(
        (
            row.command,
            "" if row.stored is None else str(len(row.stored)),
            "nothing" if row.stored is None else escape_control_bytes(row.stored),
            row.shown,
        )
        for row in rows
    )
    return Table(("command", "bytes", "stored", "text shown"), body)


assert _COLUMNS[-1][1] + _COLUMNS[-1][2] <= WIDTH - _LEFT
