"""A minimal SVG writer, with titles and descriptions for screen readers.

Diagrams are at most 720 units wide, with a font size of at least 11.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from html import escape

from msgspec import Struct

from kvcore.viz.intervals import IntervalSet
from kvcore.viz.palette import stylesheet
from kvcore.viz.text_width import width

WIDTH = 720
SMALL_CHARACTER = 6.65  # width of a monospaced character at 11 units
CHARACTER = 7.25  # and at 12
_LINE_HEIGHT = 13  # minimum distance between baselines of small text


class Canvas(Struct):
    """SVG elements in drawing order. Each `style` argument is a string of CSS classes."""

    width: float = WIDTH
    parts: list[str] = []
    segments: list[tuple[float, float, float, float]] = []  # of the lines, for labels to avoid

    def rect(self, x: float, y: float, w: float, h: float, style: str, **attributes: str) -> None:
        """Draw a rectangle with slightly rounded corners."""
        geometry = f'x="{x:g}" y="{y:g}" width="{w:g}" height="{h:g}" rx="4"'
        self.parts.append(f'<rect class="{style}" {geometry}{_format_attributes(attributes)}/>')

    def line(
        self, x1: float, y1: float, x2: float, y2: float, style: str, **attributes: str
    ) -> None:
        """Draw a straight line."""
        self.segments.append((x1, y1, x2, y2))
        geometry = f'x1="{x1:g}" y1="{y1:g}" x2="{x2:g}" y2="{y2:g}"'
        self.parts.append(f'<line class="{style}" {geometry}{_format_attributes(attributes)}/>')

    def circle(self, x: float, y: float, radius: float, style: str, **attributes: str) -> None:
        """Draw a circle centered on (x, y)."""
        geometry = f'cx="{x:g}" cy="{y:g}" r="{radius:g}"'
        self.parts.append(f'<circle class="{style}" {geometry}{_format_attributes(attributes)}/>')

    def path(self, d: str, style: str, **attributes: str) -> None:
        """Draw a path from the SVG path data `d`."""
        self.parts.append(f'<path class="{style}" d="{d}"{_format_attributes(attributes)}/>')

    def arrow(
        self, start: tuple[float, float], tip: tuple[float, float], color: str, style: str = ""
    ) -> None:
        """Draw an arrow with a filled head. `style` can be "dotted" or "dashed"."""
        (x1, y1), (x2, y2) = start, tip
        self.line(x1, y1, x2, y2, f"{color}-edge {style}".rstrip(), stroke_width="1.4")
        length = max(1.0, ((x2 - x1) ** 2 + (y2 - y1) ** 2) ** 0.5)
        ux, uy = (x2 - x1) / length, (y2 - y1) / length
        bx, by = x2 - 8 * ux, y2 - 8 * uy
        left, right = (bx - 3.5 * uy, by + 3.5 * ux), (bx + 3.5 * uy, by - 3.5 * ux)
        corners = " ".join(f"{x:.1f} {y:.1f}L" for x, y in (left, tip))
        self.path(f"M{corners}{right[0]:.1f} {right[1]:.1f}Z", color)

    def text(self, x: float, y: float, text: str, style: str = "", **attributes: str) -> None:
        """Draw one line of text with its baseline at `y`."""
        kind = f' class="{style}"' if style else ""
        geometry = f'x="{x:g}" y="{y:g}"{_format_attributes(attributes)}'
        self.parts.append(f'<text{kind} {geometry} xml:space="preserve">{_escape(text)}</text>')

    def render(self, height: float, title: str, description: str) -> str:
        """Return the SVG document, with `description` as its alt text."""
        body = "".join(self.parts)
        size = f'width="{self.width:g}" height="{height:g}" viewBox="0 0 {self.width:g} {height:g}"'
        return (
            f'<svg xmlns="http://www.w3.org/2000/svg" class="kv" role="img" {size}>'
            f"<title>{_escape(title)}</title>"
            f"<desc>{_escape(description)}</desc>"
            f"<style>{stylesheet()}</style>"
            f'<rect class="ground" width="{self.width:g}" height="{height:g}"/>{body}</svg>'
        )


class Labels(Struct):
    """A layout helper that places labels on a canvas without overlaps."""

    canvas: Canvas
    left: float
    right: float
    occupied: dict[float, IntervalSet] = {}  # x coordinates, by baseline

    def place(
        self,
        x: float,
        baselines: Sequence[float],
        text: str,
        style: str = "small",
        *,
        required: bool = True,
    ) -> None:
        """Draw `text` on the first free baseline, clamping `x` to the diagram's bounds.

        If no baseline is free, a `required` label uses the last one, and any other is skipped.
        """
        text_width = width(text, style)
        x = round(max(self.left, min(x, self.right - text_width)), 1)
        base = next((y for y in baselines if _is_free(x, x + text_width, y, self.occupied)), None)
        if base is None:
            if not required:
                return
            base = baselines[-1]
        self.block(x, x + text_width, base)
        self.canvas.text(x, base, text, style)

    def place_clear(
        self, spots: Iterable[tuple[float, float]], text: str, style: str, *, may_cover: bool = True
    ) -> None:
        """Draw `text` at the first spot that no line or label touches.

        Without such a spot, the label covers lines if it `may_cover` them, or else is skipped.
        """
        length = width(text, style)
        inside = [(max(self.left, min(x, self.right - length)), round(y, 1)) for x, y in spots]
        # A crowded diagram has thousands of shapes, so select the nearby ones once for all spots.
        xs, ys, reach = [x for x, _ in inside], [y for _, y in inside], _LINE_HEIGHT + 1
        area = min(xs) - reach, min(ys) - reach, max(xs) + length + reach, max(ys) + reach
        occupied = {y: spans for y, spans in self.occupied.items() if area[1] <= y <= area[3]}
        segments = {segment for segment in self.canvas.segments if _crosses(segment, area)}

        free = [(x, y) for x, y in inside if _is_free(x, x + length, y, occupied)]
        for x, y in free:
            box = (x - 4, y - 12, x + length + 4, y + 5)
            if not any(_crosses(segment, box) for segment in segments):
                self.place(x, [y], text, style)
                return
        if free and may_cover:
            x, y = free[0]
            self.canvas.rect(x - 2, y - 10, length + 4, _LINE_HEIGHT, "ground")
            self.place(x, [y], text, style)

    def block(self, left: float, right: float, base: float) -> None:
        """Reserve a span of a baseline so that no label is placed there."""
        self.occupied.setdefault(base, IntervalSet()).add(left, right + 4)


def _is_free(left: float, right: float, base: float, occupied: Mapping[float, IntervalSet]) -> bool:
    return not any(
        abs(base - other) < _LINE_HEIGHT and spans.overlaps(left, right + 4)
        for other, spans in occupied.items()
    )


def _crosses(segment: Sequence[float], box: Sequence[float]) -> bool:
    (x1, y1, x2, y2), (left, top, right, bottom) = segment, box
    if x1 < left > x2 or x1 > right < x2 or y1 < top > y2 or y1 > bottom < y2:
        return False  # both ends are beyond the same side
    corners = ((left, top), (right, top), (left, bottom), (right, bottom))
    sides = [(x2 - x1) * (y - y1) - (y2 - y1) * (x - x1) for x, y in corners]
    return min(sides) <= 0 <= max(sides)


def _format_attributes(attributes: dict[str, str]) -> str:
    return "".join(
        f' {key.replace("_", "-")}="{escape(value)}"' for key, value in attributes.items()
    )


def fit(text: str, width: float, character: float = CHARACTER) -> str:
    """Truncate `text` with an ellipsis to fit `width`."""
    max_chars = int(width / character)
    return text if len(text) <= max_chars else text[: max(1, max_chars - 1)] + "…"


def _escape(text: str) -> str:
    """Escape text for XML, which cannot contain most control characters."""
    return re.sub(r"[\x00-\x08\x0b\x0c\x0e-\x1f]", "\ufffd", escape(text))
