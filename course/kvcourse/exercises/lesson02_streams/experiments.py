"""Expected outcomes of the predictions in lesson 02."""

from kvcore.lab.predictions import ExpectedOutcome


def _format_revisions(*revisions: int) -> str:
    return ", ".join(map(str, revisions))


def _describe_message_count_change(before: int, after: int) -> str:
    changes = {-1: "one message fewer", 0: "the same count", 1: "one message more"}
    return changes.get(after - before, "no messages for a")


OUTCOMES = {
    "02.revisions": ExpectedOutcome("1, 2, 3", _format_revisions),
    "02.delete": ExpectedOutcome("one message more", _describe_message_count_change),
}
