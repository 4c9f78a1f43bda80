"""Map the measurements of lesson 04 to the options of its predictions."""

from collections.abc import Mapping, Sequence

from kvcore.lab.predictions import ExpectedOutcome


def _classify_put(reply: str) -> str:
    return "acked" if reply.startswith("acked") else "rejected until it is back"


def _compare_availability(trials: Sequence[Mapping[str, int]]) -> str:
    acked = [trial["replicas"] for trial in trials if trial["down"] == 1 and trial["acked"]]
    r1_acks, r2_acks = acked.count(1), acked.count(2)
    return (
        "both the same"
        if r1_acks == r2_acks
        else "r1, one replica"
        if r1_acks > r2_acks
        else "r2, two replicas"
    )


def _classify_split_votes(count: int) -> str:
    return "none" if count == 0 else "more than half" if count > 100 else "about 10"


OUTCOMES = {
    "04.default": ExpectedOutcome("1"),
    "04.leader": ExpectedOutcome("acked", _classify_put),
    "04.two": ExpectedOutcome("r1, one replica", _compare_availability),
    "04.jitter": ExpectedOutcome("more than half", _classify_split_votes),
}
