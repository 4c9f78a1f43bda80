"""Helpers for the experiments of lesson 14."""

from collections.abc import Awaitable, Callable

from kvcore.testing import ScenarioOptions, ScenarioResult
from kvcore.testing.run import run_scenario
from kvcourse.exercises.lesson14_leases.job import Job
from kvcourse.exercises.lesson14_leases.leadership_diagram import draw_leadership

__all__ = ["Job", "draw_leadership", "simulate_once"]


def simulate_once(
    scenario: Callable[..., Awaitable[object]], *args: object, seed: int = 1, servers: int = 3
) -> ScenarioResult:
    """Run `scenario(sim, *args)` on a new simulated cluster, and raise its error if it fails."""
    run = run_scenario(lambda sim: scenario(sim, *args), seed, ScenarioOptions(servers=servers))
    if run.error:
        raise run.error
    return run
