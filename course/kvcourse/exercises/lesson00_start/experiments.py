"""Map the measurements of lesson 00 to the options of its predictions."""

from kvcore.lab.predictions import ExpectedOutcome

OUTCOMES = {
    "00.leader": ExpectedOutcome("hello", bytes.decode),
    "00.timeout": ExpectedOutcome("bye", bytes.decode),
}
