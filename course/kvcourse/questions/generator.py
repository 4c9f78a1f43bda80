"""Choose a question by its lesson and seed, and show it in a notebook."""

import secrets
from html import escape
from importlib import import_module
from itertools import islice
from random import Random

from nats.errors import Error as NatsError

from kvcore.lessons import QUESTION_MODULES
from kvcore.viz.figure import show_html
from kvcourse.questions.question import KeyedQuestion, Kind


class NoQuestionError(RuntimeError):
    """kvcore doesn't behave as a kind of question expects."""


def normalize_lesson(lesson: object) -> str:
    """Return a lesson's number with its leading zero. Raises `ValueError` if it has no questions."""
    if (number := str(lesson).zfill(2)) not in QUESTION_MODULES:
        choices = ", ".join(QUESTION_MODULES)
        raise ValueError(f"Lesson {lesson!r} has no questions. Choose one of {choices}.")
    return number


def load_kind(lesson: str) -> Kind:
    """Import the kind of question on a lesson, such as "05"."""
    kind: Kind = import_module(f"kvcourse.questions.{QUESTION_MODULES[lesson]}").KIND
    return kind


def generate_question(lesson: str | int, seed: str | int) -> KeyedQuestion:
    """Return a question of any level. Within a release, a seed gives the same one everywhere."""
    number = normalize_lesson(lesson)
    kind, rng = load_kind(number), Random(f"{seed}/{number}")
    return _find_question(number, rng.choice(kind.levels + kind.practice_levels), rng)


def generate_exam_question(lesson: str, seed: str, version: int, position: int) -> KeyedQuestion:
    """Return one of a lesson's questions on a sheet. Its level is the same in all versions."""
    levels = load_kind(lesson).levels
    level = Random(f"{seed}/{lesson}").sample(levels, len(levels))[position % len(levels)]
    return _find_question(lesson, level, Random(f"{seed}/{version}/{position}/{lesson}"))


def _find_question(lesson: str, level: str, rng: Random) -> KeyedQuestion:
    kind = load_kind(lesson)
    failure = f"Found no question on lesson {lesson} ({level}). Has one of kvcore's rules changed?"
    try:
        question = next(filter(None, islice(kind.search(rng, level), kind.max_attempts)), None)
    except (AssertionError, IndexError, NatsError, TimeoutError) as error:  # from a broken group
        raise NoQuestionError(f"{failure} A run raised {error!r}.") from error
    if not question:
        raise NoQuestionError(f"{failure} None of {kind.max_attempts:,} attempts was suitable.")
    return question


def practice(lesson: str | int, *, seed: str | int | None = None) -> None:
    """Show a new question on a lesson that has a "More practice" section, with its answer folded.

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
