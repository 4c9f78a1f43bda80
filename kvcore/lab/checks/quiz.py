"""Exercises that are answered by filling in a dict: classifications, predictions, configurations.

    check = questionnaire(
        "90c", kind="classification", names=("verdicts",),
        hints=("…", "…", "…"),
        questions={
            "S3": Question("true-if", wrong={"true": "assumes_replication"}, choices=CHOICES),
            "max_age": Question(0, wrong={None: "confuses_none_with_zero"}),
        },
        wrong={"assumes_replication": "How many replicas?", "confuses_none_with_zero": "…"},
        required="whether the claim holds on nats-server",
        takeaway="Each is backed by a command you ran.",
    )

Each likely wrong answer maps to a hint. The verdict reports the first wrong answer in question
order, and never reveals the correct one. 1 and True are different answers; strings are compared
ignoring case, surrounding whitespace and the order of comma-separated items.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping

from msgspec.structs import replace

from kvcore.lab.checks.exercise import Exercise, ExerciseKind
from kvcore.lab.checks.feedback import Rejected, Verdict, passed, short_repr
from kvcore.structs import FrozenStruct

_LITERAL = re.compile(r"-?\d+(\.\d+)?|True|False|None")


class Question(FrozenStruct):
    """A quiz question, with its correct value or an `accept` predicate.

    `wrong` maps known wrong answers to hint keys, and `hint` is the fallback key. `required` is
    printed in the verdict, so it must not give the answer away.
    """

    right: object
    wrong: Mapping[object, str] = {}
    choices: tuple[object, ...] = ()
    hint: str = ""
    required: str = ""
    accept: Callable[[object], bool] | None = None

    def is_right(self, answer: object) -> bool:
        """Return whether an answer is correct."""
        return self.accept(answer) if self.accept else answers_match(answer, self.right)

    def hint_for(self, answer: object) -> str:
        """Return the hint key for a wrong answer; "" selects the level 1 hint."""
        for mistake, key in self.wrong.items():
            if answers_match(answer, mistake):
                return key
        return self.hint


def questionnaire(
    exercise_id: str,
    *,
    kind: ExerciseKind,
    names: tuple[str],
    hints: tuple[str, str, str],
    questions: Mapping[str, Question],
    wrong: Mapping[str, str] | None = None,
    required: str = "",
    takeaway: str = "",
    compare: str = "",
) -> Exercise:
    """Build an exercise whose answer is a dict with one key per question.

    `required` says what is asked for, in place of each question's own `required`.
    """
    hint_texts = wrong or {}
    questions = {key: replace(q, required=q.required or required) for key, q in questions.items()}
    for question in questions.values():
        assert question.required, f"{exercise_id}: say what is `required`"
        for key in (*question.wrong.values(), *([question.hint] if question.hint else [])):
            assert key in hint_texts, f"{exercise_id}: no hint {key!r}"

    def check(answers: object, _seeds: Iterable[int]) -> Verdict:
        return grade_quiz(answers, questions, names[0], takeaway)

    mistakes = tuple(_list_mistakes(questions))
    return Exercise(exercise_id, kind, names, hints, check, hint_texts, 1, compare, mistakes)


def _list_mistakes(questions: Mapping[str, Question]) -> Iterator[tuple[object, str]]:
    """Yield (answers, hint key) for each known mistake, with all other answers correct."""
    right = {key: question.right for key, question in questions.items()}
    for key, question in questions.items():
        for value, hint in question.wrong.items():
            yield right | {key: value}, hint


def grade_quiz(
    answers: object, questions: Mapping[str, Question], name: str, takeaway: str
) -> Verdict:
    """Grade a dict of quiz answers, or raise `Rejected`. A pass prints `takeaway`."""
    if not isinstance(answers, Mapping):
        raise Rejected(f"{name} is a {type(answers).__name__}", "a dict with one answer per key")

    missing = [key for key in questions if key not in answers]
    right_count = sum(
        key in answers and question.is_right(answers[key]) for key, question in questions.items()
    )
    score = (right_count, len(questions))
    if missing:
        raise Rejected(f"{name} has no {', '.join(missing)}", "one answer per key", score=score)

    for key, question in questions.items():
        value = answers[key]
        if _is_quoted(value, question):
            observed = f"{key}: {short_repr(value)} is a string"
            raise Rejected(observed, "a value without quotes", hint="quotes", score=score)
        if question.choices and not any(
            answers_match(value, choice) for choice in question.choices
        ):
            required = "one of " + ", ".join(repr(choice) for choice in question.choices)
            raise Rejected(f"{key}: {short_repr(value)}", required, score=score)
        if not question.is_right(value):
            raise Rejected(
                f"{key}: {short_repr(value)}",
                question.required,
                hint=question.hint_for(value),
                score=score,
            )

    right = f"{len(questions)} of {len(questions)}"
    return passed(f"{right}. {takeaway}" if takeaway else right)


def _is_quoted(value: object, question: Question) -> bool:
    """Return whether a string stands for a number, True, False or None, be it right or wrong."""
    if not isinstance(value, str) or question.is_right(value):
        return False
    if any(answers_match(value, known) for known in (*question.choices, *question.wrong)):
        return False
    has_literals = not all(isinstance(each, str) for each in (question.right, *question.choices))
    return has_literals and bool(_LITERAL.fullmatch(value.strip()))


def answers_match(first: object, second: object) -> bool:
    """Compare two answers, ignoring case, spacing and order around commas; 1 is not True."""
    if isinstance(first, str) and isinstance(second, str):
        return _split_items(first) == _split_items(second)
    if isinstance(first, bool) or isinstance(second, bool):
        return first is second
    return bool(first == second)


def _split_items(answer: str) -> list[str]:
    return sorted(item.strip().casefold() for item in answer.split(","))
