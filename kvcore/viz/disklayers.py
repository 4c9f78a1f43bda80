"""Diagram of the write path: application buffer, page cache and disk.

`kill -9` loses the application buffer. A power cut also loses the page cache. The diagram omits
the drive's own cache, which may acknowledge a flush before the data is durable.
"""

from kvcore.viz.figure import Picture, Table
from kvcore.viz.svg import WIDTH, Canvas

_LEFT = 16
_LAYERS = (
    ("application buffer", "process memory"),
    ("page cache", "kernel memory"),
    ("disk", "durable storage"),
)
_BOX_WIDTH, _BOX_HEIGHT, _STEP, _BOX_TOP = 180, 92, 254, 42
_FAULTS = (("kill -9 loses", 1), ("a power cut loses up to", 2))


def disk_layers(
    *, buffered: int, cached: int, stored: int, title: str = "The write path", alt: str = ""
) -> Picture:
    """Draw the number of writes in each layer of the write path, and how many each fault loses.

    The layers are the application buffer (`buffered`), page cache (`cached`) and disk (`stored`).

    Example:
        >>> show(disk_layers(buffered=3, cached=52, stored=345))
    """
    counts = (buffered, cached, stored)
    canvas = Canvas()
    canvas.text(_LEFT, 22, title, "big")
    for column, count in enumerate(counts):
        _draw_layer(canvas, column, count)

    for column, call in enumerate(("write()", "fsync()")):
        start = _LEFT + column * _STEP + _BOX_WIDTH + 6
        end = start + _STEP - _BOX_WIDTH - 12
        y = _BOX_TOP + _BOX_HEIGHT / 2
        canvas.arrow((start, y), (end, y), "client")
        canvas.text((start + end) / 2, y - 9, call, "small mono bold", text_anchor="middle")

    for line, (fault, layers) in enumerate(_FAULTS):
        _draw_bracket(
            canvas, _BOX_TOP + _BOX_HEIGHT + 18 + 40 * line, fault, layers, sum(counts[:layers])
        )

    description = alt or (
        f"{title}: {_format_write_count(buffered)} in the application's buffer, "
        f"{_format_write_count(cached)} in the "
        f"page cache, {_format_write_count(stored)} on disk. "
        f"kill -9 loses {buffered}, a power cut up "
        f"to {buffered + cached}."
    )
    faults = (("kill -9", "power cut"), ("power cut",), ())
    rows = tuple(
        (name, location, f"{count:,}", " and ".join(lost_by) or "neither fault")
        for (name, location), count, lost_by in zip(_LAYERS, counts, faults, strict=True)
    )
    table = Table(("layer", "location", "writes", "lost by"), rows)
    return Picture(
        canvas.render(_BOX_TOP + _BOX_HEIGHT + 98, title, description), description, table
    )


def _draw_layer(canvas: Canvas, column: int, count: int) -> None:
    name, location = _LAYERS[column]
    x = _LEFT + column * _STEP
    is_durable = column == len(_LAYERS) - 1
    if is_durable:
        fill, edge = "boxed", "client-edge"
    elif count:
        fill, edge = "lost", "lost-edge"
    else:
        fill, edge = "ground", "line-edge dashed"
    ink = " ground" if fill == "lost" else ""
    canvas.rect(x, _BOX_TOP, _BOX_WIDTH, _BOX_HEIGHT, fill)
    canvas.rect(x, _BOX_TOP, _BOX_WIDTH, _BOX_HEIGHT, edge, stroke_width="2")
    canvas.text(x + 12, _BOX_TOP + 24, name, f"bold{ink}")
    canvas.text(x + 12, _BOX_TOP + 42, location, f"small{ink}")
    canvas.text(x + 12, _BOX_TOP + 74, _format_write_count(count), f"big{ink}")


def _draw_bracket(canvas: Canvas, y: float, fault: str, layers: int, count: int) -> None:
    """Draw a bracket under the layers that a fault erases."""
    right = _LEFT + (layers - 1) * _STEP + _BOX_WIDTH
    color, sign = ("lost", "× ") if count else ("follower", "")
    loss = fault if count else fault.removesuffix(" up to")
    canvas.path(f"M{_LEFT} {y - 6:g}V{y:g}H{right}V{y - 6:g}", f"{color}-edge", stroke_width="2")
    canvas.text(_LEFT + 4, y + 16, f"{sign}{loss} {_format_write_count(count)}", f"bold {color}")


def _format_write_count(count: int) -> str:
    if not count:
        return "nothing"
    return "1 write" if count == 1 else f"{count:,} writes"


assert _LEFT + 2 * _STEP + _BOX_WIDTH <= WIDTH
