"""Expected outcomes of the predictions in lesson 12."""

from kvcore.lab.predictions import ExpectedOutcome

OUTCOMES = {
    "12.full": ExpectedOutcome(
        "it is rejected",
        lambda reply: "it is stored, and a is removed" if reply == "ok" else "it is rejected",
    ),
    "12.old": ExpectedOutcome("b, c", ", ".join),
    "12.interest": ExpectedOutcome("old", bytes.decode),
}
