"""Helpers and expected prediction outcomes for lesson 14."""

from collections.abc import Awaitable, Callable, Sequence

from kvcore.lab.predictions import ExpectedOutcome
from kvcore.testing import ScenarioOptions, ScenarioResult
from kvcore.testing.run import run_scenario
from kvcourse.exercises.lesson14_leases.job import Job
from kvcourse.exercises.lesson14_leases.leadership_diagram import draw_leadership, find_overlaps

__all__ = ["OUTCOMES", "Job", "draw_leadership", "simulate_once"]


def simulate_once(
    scenario: Callable[..., Awaitable[object]], *args: object, seed: int = 1, servers: int = 3
) -> ScenarioResult:
    """Run `scenario(sim, *args)` on a new simulated cluster, and raise its error if it fails."""
    run = run_scenario(lambda sim: scenario(sim, *args), seed, ScenarioOptions(servers=servers))
    if run.error:
        raise run.error
    return run


def _describe_renewal(revision_or_error: object) -> str:
    return "stored" if isinstance(revision_or_error, int) else "rejected"


def _describe_late_write(tokens: Sequence[int]) -> str:
    return "no: it renews first" if list(tokens) == sorted(tokens) else "yes"


def _describe_overlap(run: ScenarioResult) -> str:
    seconds = sum(span.end - span.start for span in find_overlaps(run))
    return "several seconds" if seconds > 1 else "a few milliseconds" if seconds else "never"


OUTCOMES = {
    "14.late": ExpectedOutcome("rejected", _describe_renewal),
    "14.pause": ExpectedOutcome("yes", _describe_late_write),
    "14.fence": ExpectedOutcome("several seconds", _describe_overlap),
}
