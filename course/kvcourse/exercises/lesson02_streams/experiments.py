"""Expected outcomes of the predictions in lesson 02."""

from collections.abc import Mapping, Sequence

from nats.js.errors import KeyNotFoundError
from nats.js.kv import KeyValue

from kvcore.lab.predictions import ExpectedOutcome


def _format_revisions(*revisions: int) -> str:
    return ", ".join(map(str, revisions))


def _describe_get(result: KeyValue.Entry | KeyNotFoundError) -> str:
    if isinstance(result, KeyNotFoundError):
        return "key not found"
    return "a value and its revision" if result.revision else "a value without a revision"


def _describe_message_count_change(before: int, after: int) -> str:
    changes = {-1: "one message fewer", 0: "the same count", 1: "one message more"}
    return changes.get(after - before, "no messages for a")


def _describe_unacked_puts(trials: Sequence[Mapping[str, bool]]) -> str:
    unacked = [trial["stored"] for trial in trials if not trial["acked"]]
    stored, lost = any(unacked), not all(unacked)
    return "sometimes" if stored and lost else "yes, always" if stored else "no, never"


OUTCOMES = {
    "02.revisions": ExpectedOutcome("1, 2, 3", _format_revisions),
    "02.raw": ExpectedOutcome("a value and its revision", _describe_get),
    "02.delete": ExpectedOutcome("one message more", _describe_message_count_change),
    "02.limit": ExpectedOutcome("1"),
    "02.cut": ExpectedOutcome("sometimes", _describe_unacked_puts),
}
