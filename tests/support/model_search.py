"""Run the model checker, by default on three servers with the paper's rules."""

from kvcore.raft.rules import PAPER
from kvcore.verify.model_checker import Bounds, DriverModel, ModelChecker


def check_model(
    *, servers=3, spares=0, rules=PAPER, bounds=Bounds(), driver=DriverModel(), start=()
):
    """Search all executions within `bounds` that follow the script `start`."""
    return ModelChecker(servers, rules, bounds, driver, spares).search(start)
