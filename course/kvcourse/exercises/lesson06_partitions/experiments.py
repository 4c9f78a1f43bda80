"""Map the measurements of lesson 06 to the options of its predictions."""

from kvcore.lab.predictions import ExpectedOutcome


def _classify_acks(ann: object, bo: object) -> str:
    acked = [name for name, reply in (("Ann", ann), ("Bo", bo)) if isinstance(reply, int)]
    return ("neither", f"only {''.join(acked)}'s", "both")[len(acked)]


def _describe_read(reply: object) -> str:
    return "no value" if isinstance(reply, Exception) else "10"


OUTCOMES = {
    "06.cut": ExpectedOutcome("neither", _classify_acks),
    "06.read": ExpectedOutcome("no value", _describe_read),
    "06.late": ExpectedOutcome("11", bytes.decode),
}
