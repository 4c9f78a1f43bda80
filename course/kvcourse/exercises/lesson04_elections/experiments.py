"""Map the measurements of lesson 04 to the options of its predictions."""

from collections.abc import Mapping, Sequence

from kvcore.lab.predictions import ExpectedOutcome


def _compare_availability(trials: Sequence[Mapping[str, int]]) -> str:
    acked = [trial["replicas"] for trial in trials if trial["down"] == 1 and trial["acked"]]
    r1_acks, r2_acks = acked.count(1), acked.count(2)
    return (
        "both the same"
        if r1_acks == r2_acks
        else "one replica"
        if r1_acks > r2_acks
        else "two replicas"
    )


def _classify_wins(count: int) -> str:
    return "about half of the time" if count else "never"


OUTCOMES = {
    "04.winner": ExpectedOutcome("never", _classify_wins),
    "04.two": ExpectedOutcome("one replica", _compare_availability),
}
