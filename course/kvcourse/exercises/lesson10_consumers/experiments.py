"""Expected outcomes of the predictions in lesson 10."""

from kvcore.lab.predictions import ExpectedOutcome


def _name_receivers(by_ann: object, by_bo: object) -> str:
    if by_ann:
        return "both" if by_bo else "only Ann"
    return "only Bo" if by_bo else "neither"


OUTCOMES = {
    "10.kill": ExpectedOutcome("5, 3", lambda orders: ", ".join(map(str, orders))),
    "10.slow": ExpectedOutcome(
        "twice", lambda runs: {0: "never", 1: "once", 2: "twice"}.get(runs, "again and again")
    ),
    "10.failover": ExpectedOutcome("only Bo", _name_receivers),
}
