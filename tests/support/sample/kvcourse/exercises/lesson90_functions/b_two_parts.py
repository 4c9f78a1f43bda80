"""90b: two functions, one answer. It has too few wrong answers."""

from kvcore.lab.checks.answers import solution
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Rejected, passed


@exercise(
    "90b",
    names=("there", "back"),
    hints=("Where does it go?", "The way back undoes the way there.", "One adds, one subtracts."),
    wrong={"not_inverse": "Back is the way back."},
)
def check(learner, seeds):
    there, back = learner
    for seed in seeds:
        if back(there(seed)) != seed:
            raise Rejected("there and back ends elsewhere", f"{seed}", hint="not_inverse")
    return passed()


@solution(part="there", approach="shift")
def there_shift(number):
    return number + 1


@solution(part="back", approach="shift")
def back_shift(number):
    return number - 1


@solution(part="there", approach="flip")
def there_flip(number):
    return -number


@solution(part="back", approach="flip")
def back_flip(number):
    return -number
