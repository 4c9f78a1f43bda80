"""Expected outcomes of the predictions in lesson 03."""

from kvcore.lab.predictions import ExpectedOutcome


def _describe_total(total: int) -> str:
    if total == 400:
        return "400"
    return "from 200 to 399" if total >= 200 else "less than 200"


def _describe_update(revision_or_error: object) -> str:
    return (
        "stored"
        if isinstance(revision_or_error, int)
        else "rejected: the bucket has a newer revision"
    )


def _describe_rejection_count(count: int) -> str:
    if count > 100:
        return "more than 100"
    return "about 40" if count > 20 else "about 5"


OUTCOMES = {
    "03.put": ExpectedOutcome("less than 200", _describe_total),
    "03.orders": ExpectedOutcome("4 of 6", lambda lost, orders: f"{lost} of {orders}"),
    "03.other": ExpectedOutcome("stored", _describe_update),
    "03.wait": ExpectedOutcome("more than 100", _describe_rejection_count),
    "03.pause": ExpectedOutcome(
        "yes", lambda value: "yes" if value == b"green" else "no: it timed out"
    ),
}
