"""Map the measurements of lesson 11 to the options of its predictions."""

from kvcore.lab.predictions import ExpectedOutcome


def _classify_losses(lost_by_kill: int, lost_by_power_cut: int) -> str:
    """Return the option that names the faults that lost acked writes."""
    if lost_by_kill:
        return "both" if lost_by_power_cut else "only kill -9"
    return "only the power cut" if lost_by_power_cut else "neither"


OUTCOMES = {
    "11.engines": ExpectedOutcome("memory, file", ", ".join),
    "11.kill": ExpectedOutcome("only the power cut", _classify_losses),
    "11.single": ExpectedOutcome("yes", lambda lost: "yes" if lost else "no"),
}
