"""Expected outcomes of the predictions in lesson 03."""

from kvcore.lab.predictions import ExpectedOutcome


def _describe_total(total: int) -> str:
    if total == 400:
        return "400"
    return "from 200 to 399" if total >= 200 else "less than 200"


def _describe_update(revision: int) -> str:
    return "stored" if revision else "rejected: the bucket has a newer revision"


OUTCOMES = {
    "03.put": ExpectedOutcome("less than 200", _describe_total),
    "03.other": ExpectedOutcome("stored", _describe_update),
    "03.resend": ExpectedOutcome("6", bytes.decode),
}
