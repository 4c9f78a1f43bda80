"""91b: a check that can't decide."""

from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import unknown


@exercise("91b", names=("thing",), hints=("One.", "Two.", "Three."))
def check(thing, seeds):
    return unknown("no server became ready")
