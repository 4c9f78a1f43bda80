"""Expected outcomes of the predictions in lesson 18."""

from kvcore.lab.predictions import ExpectedOutcome


def _name_answered(put: object, get: object) -> str:
    if isinstance(get, Exception):
        return "neither" if isinstance(put, Exception) else "only the put"
    return "only the get" if isinstance(put, Exception) else "both"


OUTCOMES = {
    "18.failover": ExpectedOutcome(
        "several seconds",
        lambda seconds: "under a second" if seconds < 1 else "several seconds",
    ),
    "18.minority": ExpectedOutcome("only the get", _name_answered),
    "18.batch": ExpectedOutcome("neither", ("neither", "only ann", "both").__getitem__),
}
