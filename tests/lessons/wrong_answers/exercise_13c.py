"""Wrong answers to exercise 13c, besides those that its questions list."""

from kvcourse.exercises.lesson13_testing.c_violated_guarantees import violated_by_kind_of_violation
from tests.support.wrong_answers import WrongAnswer

violated_for_other_builds = WrongAnswer(
    violated_by_kind_of_violation | {"student": "ada"}, hint="student"
)
