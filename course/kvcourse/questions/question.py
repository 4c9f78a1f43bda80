"""A generated question with its key, as HTML and as text."""

from collections.abc import Callable, Iterable, Iterator
from html import escape
from random import Random
from string import ascii_lowercase, ascii_uppercase

from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture, Table
from kvcore.viz.palette import format_html_rules

STEP_NAMES = ascii_uppercase  # numbers would look like revisions
_LEFT_ALIGNED = ".kv-steps :is(th,td){text-align:left!important}"  # overrides JupyterLab


class Part(FrozenStruct):
    """One thing that a question asks.

    `answer` covers every right answer. `mistake` names a misconception, and its wrong answer.
    """

    prompt: str
    answer: str
    explanation: str
    mistake: str
    points: int
    lines: int = 1  # to write on, in print


class KeyedQuestion(FrozenStruct):
    """A question and its key."""

    title: str
    setting: str
    figure: Picture | Table
    parts: tuple[Part, ...]

    def format_html(self, *, has_points: bool = False, has_blanks: bool = False) -> str:
        """Return the question without its key."""
        figure = self.figure.html()
        if isinstance(self.figure, Table):
            style = format_html_rules() + _LEFT_ALIGNED
            figure = f'<div class="kv kv-steps"><style>{style}</style>{figure}</div>'
        blank = '<div class="blank"></div>' * has_blanks
        prompts = "".join(
            f"<p>{label}{'<br>'.join(escape(part.prompt).splitlines())}"
            f"{_format_points(part) * has_points}</p>{blank * part.lines}"
            for label, part in self._label_parts()
        )
        return f"<p>{escape(self.setting)}</p>{figure}{prompts}"

    def format_key_html(self) -> str:
        """Return each part's answer, explanation and likely mistake."""
        return "".join(
            f"<p>{label}<b>{escape(part.answer)}.</b> {escape(part.explanation)}<br>"
            f"<i>Likely mistake:</i> {escape(part.mistake)}</p>"
            for label, part in self._label_parts()
        )

    def format_answers(self, *, has_points: bool = False) -> str:
        """Return only the answers, on one line."""
        return "; ".join(
            label + part.answer + _format_points(part) * has_points
            for label, part in self._label_parts()
        )

    def format_text(self) -> str:
        """Return the question without its key, for a viewer that can't show HTML."""
        prompts = (label + part.prompt for label, part in self._label_parts())
        return "\n".join((self.setting, self.figure.text(), *prompts))

    def _label_parts(self) -> Iterable[tuple[str, Part]]:
        return zip(map("({}) ".format, ascii_lowercase), self.parts, strict=False)


class Kind(FrozenStruct):
    """The questions on one lesson.

    Attributes:
        search: Takes a random generator and a level, and yields once per attempt: a question, or
            None if the attempt is unsuitable. It never loops without yielding.
        levels: The difficulties that an exam draws from. Questions of one level are equally hard.
        max_attempts: About 30 times the mean for the rarest answer, so that no seed fails.
        practice_levels: Further difficulties, which only `practice` uses.
    """

    search: Callable[[Random, str], Iterator[KeyedQuestion | None]]
    levels: tuple[str, ...]
    max_attempts: int
    practice_levels: tuple[str, ...] = ()


def _format_points(part: Part) -> str:
    return f" [{part.points}\N{NO-BREAK SPACE}point{'s' * (part.points != 1)}]"


def tabulate_steps(columns: Iterable[str], rows: Iterable[Iterable[str]]) -> Table:
    """Return a table whose rows are the steps A, B and so on."""
    steps = tuple((name, *row) for name, row in zip(STEP_NAMES, rows, strict=False))
    return Table(("step", *columns), steps)


def join_commas(items: Iterable[object]) -> str:
    """Return a sequence such as "2, rejected, 3"."""
    return ", ".join(map(str, items))


def join_words(items: Iterable[object], conjunction: str = "and") -> str:
    """Return a list such as "n1, n2 and n4"."""
    *others, last = map(str, items)
    return f"{join_commas(others)} {conjunction} {last}" if others else last
