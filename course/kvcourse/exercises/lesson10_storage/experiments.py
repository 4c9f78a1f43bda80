"""Map the measurements of lesson 10 to the options of its predictions."""

from kvcore.lab.predictions import ExpectedOutcome


def _classify_losses(lost_by_kill: list[str], lost_by_power_cut: list[str]) -> str:
    """Return the option that names the faults that lost acked writes."""
    if lost_by_kill:
        return "both" if lost_by_power_cut else "only kill -9"
    return "only the power cut" if lost_by_power_cut else "neither"


OUTCOMES = {
    "10.engines": ExpectedOutcome("memory, file", ", ".join),
    "10.kill": ExpectedOutcome("only the power cut", _classify_losses),
    "10.single": ExpectedOutcome("yes", lambda lost: "yes" if lost else "no, a majority had them"),
}
