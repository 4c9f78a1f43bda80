"""A generated question with its key, as HTML and as text."""

from collections.abc import Iterable
from html import escape

from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture


class Part(FrozenStruct):
    """One thing that a question asks. `answer` covers every right answer."""

    prompt: str
    answer: str
    explanation: str
    lines: int = 1  # to write on, in print


class KeyedQuestion(FrozenStruct):
    """A question and its key. `mistake` names a misconception, and the answer that it leads to."""

    title: str
    setting: str
    picture: Picture
    parts: tuple[Part, ...]
    mistake: str

    def format_html(self, *, has_blanks: bool = False) -> str:
        """Return the question without its key."""
        blank = '<div class="blank"></div>' * has_blanks
        prompts = "".join(
            f"<p>{label}{escape(part.prompt)}</p>{blank * part.lines}"
            for label, part in self._label_parts()
        )
        return f"<p>{escape(self.setting)}</p>{self.picture.html()}{prompts}"

    def format_key_html(self) -> str:
        """Return the answers, their explanations and the likely mistake."""
        answers = "".join(
            f"<p>{label}<b>{escape(part.answer)}.</b> {escape(part.explanation)}</p>"
            for label, part in self._label_parts()
        )
        return f"{answers}<p><i>Likely mistake:</i> {escape(self.mistake)}</p>"

    def format_answers(self) -> str:
        """Return only the answers, on one line."""
        return "; ".join(label + part.answer for label, part in self._label_parts())

    def format_text(self) -> str:
        """Return the question without its key, for a viewer that can't show HTML."""
        prompts = (label + part.prompt for label, part in self._label_parts())
        return "\n".join((self.setting, self.picture.text(), *prompts))

    def _label_parts(self) -> Iterable[tuple[str, Part]]:
        return zip(("(a) ", "(b) ") if len(self.parts) > 1 else ("",), self.parts, strict=True)


def join_words(items: Iterable[object]) -> str:
    """Return a list such as "n1, n2 and n4", or "none"."""
    words = list(map(str, items)) or ["none"]
    return f"{', '.join(words[:-1])} and {words[-1]}" if len(words) > 1 else words[0]
