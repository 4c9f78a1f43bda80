"""Choose a question by its lesson and seed, and show it in a notebook."""

import secrets
from collections.abc import Callable
from html import escape
from random import Random

from kvcore.viz.figure import show_html
from kvcourse.questions.commits import generate_commit_question
from kvcourse.questions.elections import generate_election_question
from kvcourse.questions.linearizability import generate_history_question
from kvcourse.questions.question import KeyedQuestion

_GENERATORS: dict[str, Callable[[Random], KeyedQuestion]] = {
    "04": generate_election_question,
    "05": generate_commit_question,
    "07": generate_history_question,
}
LESSONS = tuple(_GENERATORS)


def normalize_lesson(lesson: object) -> str:
    """Return a lesson's number with its leading zero. Raises `ValueError` if it has no questions."""
    if (number := str(lesson).zfill(2)) not in LESSONS:
        raise ValueError(f"Lesson {lesson!r} has no questions. Choose one of {', '.join(LESSONS)}.")
    return number


def generate_question(lesson: str | int, seed: str | int) -> KeyedQuestion:
    """Return a question on a lesson. Within a release, a seed gives the same one everywhere."""
    number = normalize_lesson(lesson)
    return _GENERATORS[number](Random(f"{seed}/{number}"))


def practice(lesson: str | int, *, seed: str | int | None = None) -> None:
    """Show a new question on lesson 04, 05 or 07, with its answer folded.

    Args:
        lesson: The lesson's number.
        seed: Shows the same question again. Each answer ends with its question's seed.

    Example:
        >>> practice("05")
    """
    seed = secrets.randbelow(10**6) if seed is None else seed
    question = generate_question(lesson, seed)
    again = escape(f'practice("{normalize_lesson(lesson)}", seed={seed!r})')
    show_html(
        f"{question.format_html()}<details><summary><b>Answer</b> (open after you have written "
        f"yours down)</summary>{question.format_key_html()}"
        f"<p>To see this question again: <code>{again}</code></p></details>",
        question.format_text(),
    )
