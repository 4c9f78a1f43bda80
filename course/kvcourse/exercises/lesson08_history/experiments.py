"""Expected outcomes of the predictions in lesson 08."""

from kvcore.lab.predictions import ExpectedOutcome

OUTCOMES = {
    "08.depth": ExpectedOutcome("4"),
    "08.gone": ExpectedOutcome("2"),
    "08.expiry": ExpectedOutcome("nothing", lambda got: "a tombstone" if got[1:] else "nothing"),
}
