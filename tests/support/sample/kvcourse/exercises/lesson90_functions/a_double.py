"""90a: a function that doubles."""

from operator import mul

from kvcore.lab.checks.answers import solution
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Rejected, passed, short_repr


@exercise(
    "90a",
    names=("double",),
    hints=("Level one nudges.", "Level two names the idea.", "Level three is nearly code."),
    wrong={"squares": "That is the square.", "returns_none": "An answer is a number."},
    compare="One adds.",
)
def check(double, seeds):
    for seed in seeds:
        got = double(seed)
        if got != 2 * seed:
            key = ""
            if got == seed * seed:
                key = "squares"
            elif got is None:
                key = "returns_none"
            raise Rejected(
                f"double({seed}) gave {short_repr(got)}",
                f"{2 * seed}",
                hint=key,
                trace=["step 1", "step 2"],
            )
    return passed("doubles of 8 numbers")


@solution
def double_add(number):
    """By adding."""
    return number + number


def _twice(number):
    return mul(number, 2)


@solution
def double_multiply(number):
    doubled = _twice(number)
    return doubled  # noqa: RET504
