"""Map the measurements of extra 2 to the options of its predictions."""

from kvcore.lab.predictions import ExpectedOutcome


def _classify_split_votes(count: int) -> str:
    return "none" if count == 0 else "more than half" if count > 50 else "about 5"


OUTCOMES = {"x2.jitter": ExpectedOutcome("more than half", _classify_split_votes)}
