"""91c: a check with a fault of its own."""

from kvcore.lab.checks.exercise import exercise


@exercise("91c", names=("thing",), hints=("One.", "Two.", "Three."))
def check(thing, seeds):
    return {}["missing"]
