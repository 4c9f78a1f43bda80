"""Expected outcomes of the predictions in lesson 09."""

from collections.abc import Sequence
from typing import TypeAlias

from kvcore.lab.predictions import ExpectedOutcome

ReceivedRevisions: TypeAlias = Sequence[int | None]  # None ends the initial data


def _describe_initial_data(received: ReceivedRevisions) -> str:
    """Classify the deliveries of revisions 1 to 5, of which 4 and 5 are the latest per key."""
    initial = [revision for revision in received if revision is not None and revision <= 5]
    if initial == [4, 5]:
        return "the latest per key, then each new write"
    return "every write to its keys" if initial else "only the new writes"


def _describe_complete_watchers(*watchers: ReceivedRevisions) -> str:
    count = sum(set(received) >= set(range(1, 11)) for received in watchers)
    return ("neither", "only the one with history 64", "both")[count]


OUTCOMES = {
    "09.first": ExpectedOutcome("the latest per key, then each new write", _describe_initial_data),
    "09.skip": ExpectedOutcome("only the one with history 64", _describe_complete_watchers),
}
