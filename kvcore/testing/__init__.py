"""Test your own NATS application: under faults with `simulate`, or against a `server`.

Example:
    >>> @simulate(seeds=50)
    ... async def test_one_leader_at_a_time(sim):
    ...     sim.spawn(my_service.main, count=3)
    ...     sim.always(lambda: len(my_service.leaders) <= 1)
    ...     await sim.inject_faults(seconds=60)
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvcore.sim.runtime.application import ApplicationProcess
    from kvcore.testing.decorator import simulate
    from kvcore.testing.embedded import EmbeddedServer, ServerFailedError, server
    from kvcore.testing.failure import NondeterminismWarning, ScenarioFailure
    from kvcore.testing.run import ScenarioOptions, ScenarioResult
    from kvcore.testing.scenario import Scenario
    from kvcore.testing.search import find_failure

__all__ = [
    "ApplicationProcess",
    "EmbeddedServer",
    "NondeterminismWarning",
    "Scenario",
    "ScenarioFailure",
    "ScenarioOptions",
    "ScenarioResult",
    "ServerFailedError",
    "find_failure",
    "server",
    "simulate",
]
# pytest imports this package at startup, and `server` must not load the simulator.
_LAZY_EXPORTS = {
    "kvcore.sim.runtime.application": ("ApplicationProcess",),
    "kvcore.testing.decorator": ("simulate",),
    "kvcore.testing.embedded": ("EmbeddedServer", "ServerFailedError", "server"),
    "kvcore.testing.failure": ("NondeterminismWarning", "ScenarioFailure"),
    "kvcore.testing.run": ("ScenarioOptions", "ScenarioResult"),
    "kvcore.testing.scenario": ("Scenario",),
    "kvcore.testing.search": ("find_failure",),
}


def __getattr__(name: str) -> object:
    for module, names in _LAZY_EXPORTS.items():
        if name in names:
            return getattr(import_module(module), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return [*globals(), *__all__]
