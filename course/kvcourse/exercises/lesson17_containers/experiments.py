"""Expected outcomes of the predictions in lesson 17."""

from kvcore.lab.predictions import ExpectedOutcome

OUTCOMES = {
    "17.disconnect": ExpectedOutcome(
        "another server", lambda leader: {"n1": "n1", "": "no server"}.get(leader, "another server")
    ),
    "17.replace": ExpectedOutcome(
        "yes", lambda entry: "yes" if entry else "no: the container must first join as a new member"
    ),
}
