"""Map the measurements of lesson 11 to the options of its predictions."""

import re

from kvcore.lab.predictions import ExpectedOutcome
from kvcore.viz.logstrip import StripEntry


def _classify_put(reply: str) -> str:
    """Return the first word of a put's reply: "stored" or "rejected"."""
    return re.split(r"\W", reply)[0]


def _classify_trim(log: list[StripEntry]) -> str:
    """Return the option that says whether lowering the history removed entries immediately."""
    removed = sum(entry.state == "removed" for entry in log)
    return "at once" if removed else "not at once"


OUTCOMES = {
    "11.full": ExpectedOutcome("rejected", _classify_put),
    "11.old": ExpectedOutcome("b, c, d", ", ".join),
    "11.stale": ExpectedOutcome(
        "stored", lambda acked, latest: "stored" if acked == latest else "acked, not stored"
    ),
    "11.net": ExpectedOutcome(
        "rejected, stored", lambda large, small: f"{_classify_put(large)}, {_classify_put(small)}"
    ),
    "11.interest": ExpectedOutcome(
        "nothing / old",
        lambda first, after: f"{'nothing' if first == 'nothing' else 'a value'} / {after}",
    ),
    "11.lower": ExpectedOutcome("at once", _classify_trim),
}
