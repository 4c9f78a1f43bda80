"""Layout of a space-time diagram: lanes, arrows, bars and labels.

`spacetime.py` supplies the content. Labels are drawn last, the most important first, each in the
nearest free spot. In a crowded diagram, a label without such a spot appears only in the table.
"""

import math
from collections.abc import Collection, Sequence
from enum import IntEnum
from itertools import groupby, pairwise
from typing import TypeAlias

from msgspec import Struct

from kvcore.viz.intervals import IntervalSet
from kvcore.viz.scale import round_step
from kvcore.viz.svg import WIDTH, Canvas, Labels
from kvcore.viz.text_width import shortened, width

Point: TypeAlias = tuple[float, float]

_LEFT, _RIGHT, _TOP = 52, 700, 72
_LANE, _AXIS_GAP = 68, 48  # between lanes; from the last lane to the axis
_BAR = 20
_MAX_TICKS = 9
_LABEL_GAPS = (5, 14, 24, 36)  # horizontal distances to try between a label and its subject
_MAX_LABEL_WIDTH = 480
_MAX_LABELS = 100  # more would not fit, and searching for their spots is slow
_MIN_SERIES_LENGTH = 3
_INKS = {"ok": "client", "failed": "lost", "unknown": "unknown", "fsync": "ink"}


class _Rank(IntEnum):
    PROBLEM = 0
    EVENT = 1
    INTERVAL = 2
    CALL = 3
    SERIES = 4
    LOSS = 5
    MESSAGE = 6


_SIDES = {_Rank.INTERVAL: (1,), _Rank.SERIES: (1,), _Rank.EVENT: (-1, 1)}  # 1: right of the anchor


class SpaceTimeCanvas(Struct):
    """A canvas with a lane for each client and server, and a time axis."""

    canvas: Canvas
    heights: dict[str, float]
    clients: frozenset[str]
    left: float
    bottom: float  # the y coordinate of the time axis
    span: float
    labels: Labels
    queued: list[tuple[_Rank, Sequence[Point], str, str]] = []  # with anchors, text and style
    barriers: dict[float, IntervalSet] = {}  # the x coordinates of partition lines, by y
    losses: dict[float, list[tuple[str, Point]]] = {}  # labels and crosses, by the sender's y

    @staticmethod
    def create(lanes: Sequence[str], clients: Collection[str], span: float) -> "SpaceTimeCanvas":
        """Create an empty diagram and position its lanes."""
        canvas = Canvas()
        left = max([_LEFT, *(24 + width(lane, "bold") for lane in lanes)])
        heights = {lane: float(_TOP + row * _LANE) for row, lane in enumerate(lanes)}
        labels = Labels(canvas, left, WIDTH - 6)
        bottom = max(heights.values()) + _AXIS_GAP
        return SpaceTimeCanvas(canvas, heights, frozenset(clients), left, bottom, span, labels)

    def x(self, moment: float) -> float:
        """Return the x coordinate of a time in ms."""
        return round(self.left + 8 + (_RIGHT - self.left - 16) * moment / self.span, 1)

    def draw_frame(self) -> None:
        """Draw the labeled lanes and the time axis."""
        canvas = self.canvas
        for lane, y in self.heights.items():
            color = "client" if lane in self.clients else "follower"
            canvas.text(16, y + 4, lane, f"bold {color}")
            canvas.line(self.left, y, _RIGHT, y, "line-edge")
        step = round_step(self.span / _MAX_TICKS, 0.1)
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
        covered = sorted(self.heights.keys() & lanes, key=self.heights.__getitem__)
        top, foot = self.heights[covered[0]] - 24, self.heights[covered[-1]] + 24
        left, right = self.x(start), self.x(end)
        canvas.rect(left, top, right - left, foot - top, "boxed")
        baselines = [foot - 6]
        for upper, lower in pairwise(covered):
            if _find_side(sides, upper) != _find_side(sides, lower):
                y = (self.heights[upper] + self.heights[lower]) / 2
                self.barriers.setdefault(y, IntervalSet()).add(left, right)
                canvas.line(left, y - 2, right, y - 2, "lost-edge", stroke_width="2.5")
                canvas.line(left, y + 2, right, y + 2, "lost-edge", stroke_width="2.5")
                baselines = [y + 16, y - 8, *baselines]
        text = label if "‖" in label else f"‖ {label}"
        last = max(left, right - width(text, "bold") - 16)
        self._queue(_Rank.INTERVAL, _spread(last, left, baselines), text, "bold lost")

    def draw_leadership(self, server: str, start: float, end: float | None, term: int) -> None:
        """Draw a thick line for the interval in which a server was the leader."""
        y, left = self.heights[server], self.x(start)
        right = self.x(self.span if end is None else end)
        self.canvas.line(left, y, max(right, left + 3), y, "leader-edge", stroke_width="5")
        # Further to the right, the label would seem to mark a later election.
        anchors = _spread(left, left if start > 0 else right, (y - 9, y - 16, y + 17))
        self._queue(_Rank.INTERVAL, anchors, f"▲ leads term {term}", "small bold leader")

    def draw_outage(self, server: str, start: float, end: float | None, label: str) -> None:
        """Draw a dashed line for the interval in which a server was down."""
        canvas, y, left = self.canvas, self.heights[server], self.x(start)
        right = self.x(self.span if end is None else end)
        canvas.line(left, y, right, y, "ground-edge", stroke_width="6")
        canvas.line(left, y, right, y, "lost-edge dashed", stroke_width="3")
        self._draw_cross(left, y)
        self._queue(_Rank.PROBLEM, _spread(left, right, (y - 9, y + 17)), label, "bold lost")

    def draw_mark(self, server: str, at: float, label: str, *, is_loss: bool) -> None:
        """Draw a labeled dot on a server's lane."""
        y = self.heights[server]
        x = self.x(at)
        ink = "lost" if is_loss else "ink"
        self.canvas.circle(x, y, 5, ink)
        self.canvas.line(x, y - 15, x, y, "ink-edge")  # visible even if a bar covers the dot
        anchors = [(x, y + offset) for offset in (-9, 17, -22, 30)]
        self._queue(_Rank.EVENT, anchors, label, f"small bold {ink}")

    def draw_arrow(
        self,
        sender: tuple[str, float],
        receiver: tuple[str, float | None],
        label: str,
        ink: str,
        *,
        is_reply: bool = False,
        is_in_flight: bool = False,
    ) -> None:
        """Draw a message. One that has not arrived is either in flight, or lost and ends in ×."""
        x1, y1, y2 = self.x(sender[1]), self.heights[sender[0]], self.heights[receiver[0]]
        down, style = math.copysign(1, y2 - y1), "dotted" if is_reply else ""
        if sender[0] in self.clients:
            y1 += down * _BAR / 2
        if receiver[1] is not None:
            x2 = self.x(receiver[1])
            if receiver[0] in self.clients:
                y2 -= down * _BAR / 2
        elif is_in_flight:
            x2, y2 = self.x(self.span), y1 + down * _LANE * 0.6
            label = f"{label} (in flight)".lstrip()
        else:
            self._draw_lost((x1, y1), y2 - down * _LANE / 2, label, style)
            return
        self.canvas.arrow((x1, y1), (x2, y2), ink, style)
        shares = (0.5, 0.65, 0.35, 0.8, 0.2)
        along = [(x1 + (x2 - x1) * share, y1 + (y2 - y1) * share) for share in shares]
        anchors = [(x, y + offset) for x, y in along for offset in (-5, 12)]
        self._queue(_Rank.MESSAGE, anchors, label, f"small {ink}")

    def draw_bar(
        self, lane: str, times: tuple[float, float, float], label: str, kind: str, problem: str = ""
    ) -> None:
        """Draw a call or an fsync, filled if it has a problem.

        `times` are its start, its end, and the start of the lane's next bar, which may cover it.
        """
        canvas, y = self.canvas, self.heights[lane]
        left, right, covered = map(self.x, times)
        right = max(right, left + 6)
        ink = "lost" if problem else _INKS[kind]
        fill = {"unknown": "term3", "fsync": "boxed"}.get(kind, "lost" if problem else "ground")
        edge = f"{ink}-edge dotted" if kind == "unknown" else f"{ink}-edge"
        canvas.rect(left, y - _BAR / 2, right - left, _BAR, fill)
        canvas.rect(left, y - _BAR / 2, right - left, _BAR, edge, stroke_width="1.6")
        self._reserve(left, right, y)
        visible = min(right, covered) - left
        if width(label, "small bold") + 8 <= visible:
            color = {"ground": ink, "lost": "ground"}.get(fill, "ink")
            canvas.text(
                left + visible / 2, y + 4, label, f"small bold {color}", text_anchor="middle"
            )
            label = ""
        offsets = (25, 39, -17) if y + _AXIS_GAP == self.bottom else (-17, -31, 25)
        anchors = [(left - _LABEL_GAPS[0], y + offset) for offset in offsets]
        if problem:
            text = f"{label}: {problem}" if label else problem
            self._queue(_Rank.PROBLEM, anchors, text, "bold lost")
        else:
            rank = _Rank.MESSAGE if kind == "fsync" else _Rank.CALL
            self._queue(rank, anchors, label, f"small bold {ink}")

    def finish(self) -> None:
        """Draw the queued labels, each to the right or left of one of its anchors."""
        for sender_y, losses in self.losses.items():
            for label, series in groupby(losses, key=lambda loss: loss[0]):
                self._label_losses(label, sender_y, [cross for _, cross in series])
        distinct = dict.fromkeys(self.queued)  # a broadcast is lost at a single point
        ranked = sorted(distinct, key=lambda label: label[0])
        for rank, anchors, text, style in ranked[:_MAX_LABELS]:
            length = width(text, style)
            sides = _SIDES.get(rank, (1, -1))
            spots = [
                (x + gap if side > 0 else x - gap - length, y)
                for gap in _LABEL_GAPS
                for x, y in anchors
                for side in sides
            ]
            self.labels.place_clear(spots, text, style, may_cover=rank <= _Rank.SERIES)

    def _queue(self, rank: _Rank, anchors: Sequence[Point], text: str, style: str) -> None:
        if text:
            text = shortened(text[:_MAX_LABEL_WIDTH], _MAX_LABEL_WIDTH, style)
            self.queued.append((rank, tuple(anchors), text, style))

    def _draw_lost(self, start: Point, last_y: float, label: str, style: str) -> None:
        """Draw a line that ends in × at the first partition line, or else at `last_y`."""
        x, (top, foot) = start[0] + 14, sorted((start[1], last_y))
        crossed = [y for y, xs in self.barriers.items() if top < y < foot and start[0] in xs]
        y = min(crossed, key=lambda y: abs(y - start[1]), default=last_y)
        self.canvas.line(*start, x, y, f"lost-edge {style}".rstrip(), stroke_width="2")
        self._draw_cross(x, y)
        self.losses.setdefault(start[1], []).append((label, (x, y)))

    def _label_losses(self, label: str, sender_y: float, crosses: Sequence[Point]) -> None:
        """Label a sender's consecutive losses of one message. A series shares a label."""
        text = f"lost: {label}" if label else "lost"
        count = len({x for x, _ in crosses})  # a broadcast counts once
        for x, y in crosses:
            near, far = (y - 14, y + 22) if sender_y < y else (y + 22, y - 14)
            if count >= _MIN_SERIES_LENGTH:
                anchors = _spread(x, crosses[-1][0], (far, near))
                self._queue(_Rank.SERIES, anchors, f"{text} ({count} times)", "bold lost")
                return
            fallback = far if self.barriers else y + 4  # a partition line runs through the cross
            self._queue(_Rank.LOSS, [(x, near), (x, fallback)], text, "bold lost")

    def _draw_cross(self, x: float, y: float) -> None:
        self.canvas.circle(x, y, 8, "lost")
        self.canvas.text(x, y + 5, "×", "big ground", text_anchor="middle")
        self._reserve(x - 8, x + 8, y)

    def _reserve(self, left: float, right: float, y: float) -> None:
        """Keep labels off a shape that is centered on `y` and as high as a bar."""
        self.labels.block(left, right, y - 1)
        self.labels.block(left, right, y + 8)


def _spread(first: float, last: float, baselines: Sequence[float]) -> list[Point]:
    """Return anchors along an interval."""
    return [(first + (last - first) * step / 16, y) for y in baselines for step in range(16)]


def _find_side(sides: Sequence[Sequence[str]], lane: str) -> int:
    return next((at for at, side in enumerate(sides) if lane in side), -1)


assert _RIGHT < WIDTH
