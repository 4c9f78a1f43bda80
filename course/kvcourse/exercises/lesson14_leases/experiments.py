"""Helpers for the experiments of lesson 14."""

from collections.abc import Awaitable, Callable

from kvcore.lab.checks.feedback import print_message
from kvcore.testing import ScenarioOptions, ScenarioResult
from kvcore.testing.run import run_scenario
from kvcourse.exercises.lesson14_leases.job import RECORDED, STARTED, STOPPED, Job
from kvcourse.exercises.lesson14_leases.leadership_diagram import draw_leadership

__all__ = ["Job", "draw_leadership", "simulate_once"]


def simulate_once(
    scenario: Callable[..., Awaitable[object]], *args: object, seed: int = 1, servers: int = 3
) -> ScenarioResult:
    """Run `scenario(sim, *args)` on a new simulated cluster, and raise its error if it fails."""
    run = run_scenario(lambda sim: scenario(sim, *args), seed, ScenarioOptions(servers=servers))
    _show_prints(run)
    if run.error:
        raise run.error
    return run


def _show_prints(run: ScenarioResult) -> None:
    """Print the output of the simulated processes, except for the lines that become the diagram."""
    for entry in run.timeline:
        if entry.kind == "log" and not entry.text.startswith((STARTED, STOPPED, RECORDED)):
            print_message(str(entry))
