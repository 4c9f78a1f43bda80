"""Layout of a space-time diagram: lanes, arrows, bars and labels.

`spacetime.py` supplies the content. `Labels` keeps the labels of nearby events from overlapping.
"""

from collections.abc import Sequence
from itertools import pairwise

from msgspec import Struct

from kvcore.viz.scale import round_step
from kvcore.viz.svg import WIDTH, Canvas, Labels
from kvcore.viz.text_width import width

_LEFT, _RIGHT, _TOP = 52, 700, 54
_LANE, _AXIS_GAP = 78, 58  # between lanes; from the last lane to the axis
_CLIENT_LANE, _SERVER_LANE = 74, 58  # lane spacing in diagrams with server events
_BAR = 20
_TICKS_COUNT = 9
_LABEL_SPACING = 60  # minimum distance between identical message labels
_LOST_FRACTION = 0.55  # how much of a lost message's arrow is drawn
_STYLE = {
    "ok": ("client-edge", "client"),
    "failed": ("lost-edge", "lost"),
    "unknown": ("unknown-edge dotted", "unknown"),
}


class SpaceTimeCanvas(Struct):
    """A canvas with a lane for each client and server, and a time axis."""

    canvas: Canvas
    heights: dict[str, float]
    clients: tuple[str, ...]
    left: float
    span: float
    has_server_events: bool
    labels: Labels
    bar_labels: list[tuple[float, float, str, str]]  # drawn on top of the lines
    notes: list[tuple[float, Sequence[float], str, str]]  # always drawn
    message_labels: list[tuple[float, Sequence[float], str, str]]  # drawn if they fit
    barriers: list[tuple[float, float, float]]  # each partition line: left, right and y

    @staticmethod
    def create(
        lanes: Sequence[str], clients: Sequence[str], span: float, *, has_server_events: bool
    ) -> "SpaceTimeCanvas":
        """Create an empty diagram and position its lanes."""
        canvas = Canvas()
        left = max([_LEFT, *(24 + width(lane, "bold") for lane in lanes)])
        heights: dict[str, float] = {}
        y = float(_TOP + 10)
        for lane in lanes:
            heights[lane] = y
            spacing = _CLIENT_LANE if lane in clients else _SERVER_LANE
            y += spacing if has_server_events else _LANE
        labels = Labels(canvas, left, WIDTH - 6)
        scales = heights, tuple(clients), left, span, has_server_events
        return SpaceTimeCanvas(canvas, *scales, labels, [], [], [], [])

    def x(self, moment: float) -> float:
        """Return the x coordinate of a time in ms."""
        return round(self.left + 8 + (_RIGHT - self.left - 16) * moment / self.span, 1)

    @property
    def bottom(self) -> float:
        """The y coordinate of the time axis."""
        return max(self.heights.values()) + _AXIS_GAP

    def draw_frame(self) -> None:
        """Draw the labeled lanes and the time axis."""
        canvas = self.canvas
        for lane, y in self.heights.items():
            color = "client" if lane in self.clients else "leader"
            if self.has_server_events and color == "leader":
                color = "follower"
            canvas.text(16, y + 4, lane, f"bold {color}")
            canvas.line(self.left, y, _RIGHT, y, f"{color}-edge")
        step = round_step(self.span / _TICKS_COUNT, 0.1)
        canvas.line(self.left, self.bottom, _RIGHT, self.bottom, "line-edge")
        for number in range(int(self.span / step) + 1):
            x = self.x(number * step)
            canvas.line(x, self.bottom, x, self.bottom + 4, "line-edge")
            canvas.text(x, self.bottom + 17, f"{number * step:g}", "small", text_anchor="middle")
        canvas.text(16, self.bottom + 17, "ms", "small")

    def draw_band(
        self,
        start: float,
        end: float,
        lanes: Sequence[str],
        label: str,
        sides: Sequence[Sequence[str]],
    ) -> None:
        """Shade an interval of some lanes, with a double line between sides of a partition."""
        canvas = self.canvas
        covered = [lane for lane in self.heights if lane in lanes]
        top, foot = self.heights[covered[0]] - 24, self.heights[covered[-1]] + 24
        left, right = self.x(start), self.x(end)
        if self.has_server_events:
            foot += 8
        canvas.rect(left, top, right - left, foot - top, "boxed")
        canvas.rect(left, top, right - left, foot - top, "lost-edge dashed")
        for upper, lower in pairwise(covered):
            if _find_side(sides, upper) != _find_side(sides, lower):
                y = (self.heights[upper] + self.heights[lower]) / 2
                self.barriers.append((left, right, y))
                canvas.line(left, y - 2, right, y - 2, "lost-edge", stroke_width="1.4")
                canvas.line(left, y + 2, right, y + 2, "lost-edge", stroke_width="1.4")
        text = label if "‖" in label else f"‖ {label}"
        self.labels.place(left + 6, [foot - 6], text, "small lost")

    def draw_leadership(self, server: str, start: float, end: float | None, term: int) -> None:
        """Draw a thick line for the interval in which a server was the leader."""
        y, left = self.heights[server], self.x(start)
        right = self.x(self.span if end is None else end)
        self.canvas.line(left, y, max(right, left + 3), y, "leader-edge", stroke_width="5")
        self._queue_label(
            left, (y - 9, y - 22, y + 17), f"▲ leads term {term}", "small bold leader"
        )

    def draw_outage(self, server: str, start: float, end: float | None, label: str) -> None:
        """Draw a dashed line for the interval in which a server was down."""
        canvas, y, left = self.canvas, self.heights[server], self.x(start)
        right = self.x(self.span if end is None else end)
        canvas.line(left, y, right, y, "ground-edge", stroke_width="6")
        canvas.line(left, y, right, y, "line-edge dashed", stroke_width="2")
        canvas.text(left - 4, y + 5, "×", "bold lost")
        self._queue_label(left + 8, (y - 9, y + 17, y - 22, y + 30), label, "small bold lost")

    def draw_mark(self, server: str, at: float, label: str, *, is_loss: bool) -> None:
        """Draw a labeled dot on a server's lane."""
        y, x, ink = self.heights[server], self.x(at), "lost" if is_loss else "ink"
        self.canvas.circle(x, y, 3.5, ink)
        self._queue_label(x + 5, (y + 17, y + 30, y - 9, y - 22), label, f"small {ink}")

    def draw_message(
        self,
        sender: tuple[str, float],
        receiver: tuple[str, float | None],
        label: str,
        ink: str,
        *,
        is_reply: bool,
    ) -> None:
        """Draw an arrow between two lanes: dotted for a reply, ending in × if lost."""
        start = self.x(sender[1]), self.heights[sender[0]]
        y = self.heights[receiver[0]]
        tip = None if receiver[1] is None else self.x(receiver[1])
        self._draw_arrow(start, (tip, y), ink, "dotted" if is_reply else "")
        if label:
            lane = start[1]
            below, above = (lane + 17, lane + 30), (lane - 9, lane - 22)
            baselines = (*below, *above) if y > lane else (*above, *below)
            weight = "small bold" if is_reply else "small"
            self.message_labels.append((start[0] + 4, baselines, label, f"{weight} {ink}"))

    def draw_call(
        self,
        client: tuple[str, float, float | None],
        server: tuple[str, float | None, float | None],
    ) -> None:
        """Draw the arrows for a request and its reply."""
        (name, start, received), (other, reached, answered) = client, server
        above, below = self.heights[name] + _BAR / 2, self.heights[other]
        tip = None if reached is None else self.x(reached)
        self._draw_arrow((self.x(start), above), (tip, below), "client", "")
        if tip is not None:
            self.canvas.circle(tip, below, 3.5, "client")
        if answered is not None:
            tip = None if received is None else self.x(received)
            self._draw_arrow((self.x(answered), below), (tip, above), "client", "dotted")

    def draw_bar(
        self, client: str, start: float, end: float | None, label: str, outcome: str
    ) -> None:
        """Draw the bar of a client call, with its label inside or, if too long, above."""
        canvas, y = self.canvas, self.heights[client]
        left = self.x(start)
        bar_width = max(self.x(self.span if end is None else end) - left, 6)
        edge, ink = _STYLE[outcome]
        canvas.rect(left, y - _BAR / 2, bar_width, _BAR, "ground")
        canvas.rect(left, y - _BAR / 2, bar_width, _BAR, edge, stroke_width="1.6")
        if width(label, "small bold") + 8 <= bar_width:
            self.bar_labels.append((left + bar_width / 2, y + 4, label, f"small bold {ink}"))
            return
        over = y - _BAR / 2 - 5
        self.labels.place(left, (over, over - 13), label, f"small bold {ink}")

    def finish(self) -> None:
        """Draw the queued labels on top of the lines. Skip message labels that do not fit."""
        for x, y, text, style in self.bar_labels:
            self.canvas.text(x, y, text, f"{style} halo", text_anchor="middle")
        for x, baselines, text, style in self.notes:
            self.labels.place(x, baselines, text, f"{style} halo")
        written: dict[tuple[str, float], float] = {}  # where each label was written last
        for x, baselines, text, style in self.message_labels:
            if x - written.get((text, baselines[0]), -_LABEL_SPACING) >= _LABEL_SPACING:
                written[text, baselines[0]] = x
                self.labels.place(x, baselines, text, f"{style} halo", required=False)

    def _queue_label(self, x: float, baselines: Sequence[float], text: str, style: str) -> None:
        if text:
            self.notes.append((x, baselines, text, style))

    def _draw_arrow(
        self, start: tuple[float, float], end: tuple[float | None, float], ink: str, style: str
    ) -> None:
        """Draw an arrow. If it has no end, it stops with × at a partition line, or halfway."""
        if end[0] is not None:
            self.canvas.arrow(start, (end[0], end[1]), ink, style)
            return
        x, (top, foot) = start[0] + 14, sorted((start[1], end[1]))
        crossed = [
            y for left, right, y in self.barriers if left <= start[0] <= right and top < y < foot
        ]
        halfway = start[1] + (end[1] - start[1]) * _LOST_FRACTION
        y = min(crossed, key=lambda y: abs(y - start[1]), default=halfway)
        self.canvas.line(*start, x, y, f"lost-edge {style}".rstrip(), stroke_width="1.4")
        self.canvas.text(x - 4, y + 5, "×", "bold lost halo")


def _find_side(sides: Sequence[Sequence[str]], lane: str) -> int:
    return next((at for at, side in enumerate(sides) if lane in side), -1)


assert _RIGHT < WIDTH
