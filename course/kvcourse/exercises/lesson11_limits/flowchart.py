"""Draw an ordered list of yes/no checks as a flowchart.

Each question is on the left, and the outcome of "yes" is on the right. A rejection has a dashed
border and a ×, and ends the path. After any other outcome, the path continues.
"""

from collections.abc import Collection, Sequence

from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture, Table
from kvcore.viz.svg import Canvas, wrap

_LEFT, _TOP = 16, 44
_QUESTION_WIDTH, _OUTCOME_X, _OUTCOME_WIDTH = 372, 434, 270
_LINE, _PAD, _GAP = 16, 9, 22
_CHARACTER_WIDTH = 7.3


class Decision(FrozenStruct):
    """A flowchart question and the outcome when its answer is yes."""

    question: str
    outcome: str
    rejects: bool = False


def decision_flow(
    questions: Sequence[Decision],
    *,
    end: str,
    title: str,
    yes: Collection[int] | None = None,
    alt: str = "",
) -> Picture:
    """Draw the flowchart. `yes` highlights a path: the 1-based questions answered with yes."""
    path = _FlowPath.of(questions, yes)
    canvas = Canvas()
    canvas.text(_LEFT, 22, title, "big")
    y: float = _TOP
    for position, decision in enumerate(questions, start=1):
        y = _draw_row(canvas, y, position, decision, path)
    last = len(questions) + 1
    height = _draw_box(
        canvas, _LEFT, y, _QUESTION_WIDTH, [end], is_on_path=path.reaches(last), rejects=False
    )
    description = alt or f"{title} {_describe_path(questions, end, path)}"
    rows: list[tuple[str, ...]] = [
        (
            str(number),
            decision.question,
            ("× " if decision.rejects else "") + decision.outcome,
            path.answer(number),
        )
        for number, decision in enumerate(questions, start=1)
    ]
    rows.append(("", "end", end, "reached" if path.reaches(last) else ""))
    columns: tuple[str, ...] = ("order", "question", "if yes", "this case")
    if yes is None:
        columns, rows = columns[:3], [row[:3] for row in rows]
    table = Table(columns, tuple(rows))
    return Picture(canvas.render(y + height + 12, title, description), description, table)


class _FlowPath(FrozenStruct):
    """The questions answered with yes, and the position where the path ends (0 for no path)."""

    yes: tuple[int, ...]
    stop: int

    @staticmethod
    def of(questions: Sequence[Decision], yes: Collection[int] | None) -> "_FlowPath":
        if yes is None:
            return _FlowPath((), 0)
        rejections = [number for number in sorted(yes) if questions[number - 1].rejects]
        return _FlowPath(tuple(sorted(yes)), rejections[0] if rejections else len(questions) + 1)

    def reaches(self, position: int) -> bool:
        return position <= self.stop

    def says_yes(self, position: int) -> bool:
        return self.reaches(position) and position in self.yes

    def answer(self, position: int) -> str:
        if not self.reaches(position):
            return ""
        return "yes" if position in self.yes else "no"


def _draw_row(
    canvas: Canvas, y: float, position: int, decision: Decision, path: _FlowPath
) -> float:
    """Draw a question and its outcome. Return the y coordinate of the next row."""
    question = wrap(f"{position}  {decision.question}", _QUESTION_WIDTH - 24, _CHARACTER_WIDTH)
    outcome = wrap(
        ("× " if decision.rejects else "") + decision.outcome, _OUTCOME_WIDTH - 24, _CHARACTER_WIDTH
    )
    height = max(len(question), len(outcome)) * _LINE + 2 * _PAD
    style = "bold" if path.reaches(position) else ""
    canvas.rect(_LEFT, y, _QUESTION_WIDTH, height, "line-edge", stroke_width="1.2")
    for number, line in enumerate(question):
        canvas.text(_LEFT + 12 + (20 if number else 0), y + _PAD + 12 + number * _LINE, line, style)
    fires = path.says_yes(position)
    _draw_box(
        canvas,
        _OUTCOME_X,
        y,
        _OUTCOME_WIDTH,
        outcome,
        is_on_path=fires,
        rejects=decision.rejects,
        height=height,
    )
    middle = y + height / 2
    start = _LEFT + _QUESTION_WIDTH
    _draw_arrow(canvas, (start, middle), (_OUTCOME_X, middle), is_on_path=fires)
    canvas.text((start + _OUTCOME_X) / 2, middle - 6, "yes", "small", text_anchor="middle")
    below = y + height + _GAP
    continues = path.reaches(position + 1)
    _draw_arrow(canvas, (_LEFT + 40, y + height), (_LEFT + 40, below), is_on_path=continues)
    canvas.text(_LEFT + 52, y + height + 15, "no" if decision.rejects else "then", "small")
    return below


def _draw_box(
    canvas: Canvas,
    x: float,
    y: float,
    width: float,
    lines: Sequence[str],
    *,
    is_on_path: bool,
    rejects: bool,
    height: float = 0,
) -> float:
    height = height or len(lines) * _LINE + 2 * _PAD
    canvas.rect(x, y, width, height, "boxed")
    edge = "lost-edge dashed" if rejects else "client-edge"
    canvas.rect(x, y, width, height, edge, stroke_width="3" if is_on_path else "1.2")
    for number, line in enumerate(lines):
        canvas.text(x + 12, y + _PAD + 12 + number * _LINE, line, "bold" if is_on_path else "")
    return height


def _draw_arrow(
    canvas: Canvas, start: tuple[float, float], tip: tuple[float, float], *, is_on_path: bool
) -> None:
    style, width = ("ink-edge", "2.4") if is_on_path else ("line-edge", "1.2")
    (x1, y1), (x2, y2) = start, tip
    canvas.line(x1, y1, x2, y2, style, stroke_width=width)
    wings = [(x2 - 6, y2 - 4), tip, (x2 - 6, y2 + 4)]
    if x1 == x2:
        wings = [(x2 - 4, y2 - 6), tip, (x2 + 4, y2 - 6)]
    points = " L".join(f"{x:g} {y:g}" for x, y in wings)
    canvas.path(f"M{points}", style, stroke_width=width)


def _describe_path(questions: Sequence[Decision], end: str, path: _FlowPath) -> str:
    if not path.stop:
        return f"{len(questions)} checks in order; if none rejects, the result is: {end}."
    fired = [
        f"{number} ({questions[number - 1].outcome})"
        for number in path.yes
        if path.says_yes(number)
    ]
    answers = f"Answered yes: {', '.join(fired)}." if fired else "All answers are no."
    return f"{answers} Result: {'rejected' if path.stop <= len(questions) else end}."
