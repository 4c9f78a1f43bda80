"""A hex dump diagram that makes invisible bytes, such as a trailing newline, visible.

Each cell shows a byte in hexadecimal above its character. Control characters are named (LF, CR,
TAB, NUL) and highlighted. Bytes of a multibyte UTF-8 character appear as dots.
"""

from kvcore.viz.figure import Picture, Table
from kvcore.viz.svg import Canvas, fit

_LEFT, _TOP = 16, 38
_CELL_WIDTH, _CELL_HEIGHT = 40, 40
_PER_ROW = 16
_ROW_HEIGHT = _CELL_HEIGHT + 10
MAX_BYTES = 64  # Longer values are truncated in the diagram.
BYTE_NAMES = {0: "NUL", 9: "TAB", 10: "LF", 13: "CR", 27: "ESC", 32: "SP", 127: "DEL"}


def bytes_view(data: bytes, *, title: str = "bytes", alt: str = "") -> Picture:
    """Draw a hex dump of the first 64 bytes, 16 per row."""
    head = data[:MAX_BYTES]
    columns = min(_PER_ROW, max(8, len(head)))
    canvas = Canvas(2 * _LEFT + columns * _CELL_WIDTH)
    count = f"{len(data)} byte{'' if len(data) == 1 else 's'}"
    canvas.text(_LEFT, 24, fit(f"{title}: {count}", canvas.width - _LEFT, 8.6), "big")
    for offset, byte in enumerate(head):
        row, column = divmod(offset, _PER_ROW)
        draw_cell(canvas, _LEFT + column * _CELL_WIDTH, _TOP + row * _ROW_HEIGHT, byte)
    rows = max(1, -(-len(head) // _PER_ROW))
    height = _TOP + rows * _ROW_HEIGHT + 4
    if len(data) > len(head):
        omitted = len(data) - len(head)
        canvas.text(_LEFT, height + 10, f"… {omitted} more", "small")
        height += 18
    if not data:
        canvas.text(_LEFT, _TOP + 24, "empty (0 bytes)")
    alt_text = alt or _build_alt_text(title, count, data)
    return Picture(canvas.render(height, title, alt_text), alt_text, _build_table(head))


def draw_cell(canvas: Canvas, x: float, y: float, byte: int) -> None:
    """Draw one byte as its hexadecimal value above its character."""
    special = byte in BYTE_NAMES and byte != 32
    canvas.rect(x, y, _CELL_WIDTH, _CELL_HEIGHT, "boxed")
    edge = "candidate-edge" if special else "line-edge"
    canvas.rect(x, y, _CELL_WIDTH, _CELL_HEIGHT, edge, stroke_width="2" if special else "1")
    middle = x + _CELL_WIDTH / 2
    canvas.text(middle, y + 16, f"{byte:02x}", "mono small follower", text_anchor="middle")
    style = "mono bold candidate" if special else "mono bold"
    canvas.text(middle, y + 33, format_byte(byte), style, text_anchor="middle")


def format_byte(byte: int) -> str:
    """Return a byte's ASCII character, its control name, or a dot if it has neither."""
    if byte in BYTE_NAMES:
        return BYTE_NAMES[byte]
    return chr(byte) if 32 < byte < 127 else "·"


def _build_alt_text(title: str, count: str, data: bytes) -> str:
    control_names = [
        BYTE_NAMES[byte] for byte in dict.fromkeys(data) if byte in BYTE_NAMES and byte != 32
    ]
    ending = f", including {', '.join(control_names)}" if control_names else ""
    end = f"; the last byte is {format_byte(data[-1])}" if data else ""
    return f"{title}: {count}{ending}{end}."


def _build_table(data: bytes) -> Table:
    """Build a hex dump table with 16 bytes per row."""
    rows = []
    for start in range(0, len(data), _PER_ROW):
        part = data[start : start + _PER_ROW]
        text = " ".join(format_byte(byte) for byte in part)
        rows.append((str(start), part.hex(" "), text))
    return Table(("offset", "bytes", "characters"), tuple(rows))
