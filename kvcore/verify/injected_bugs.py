"""Inject a bug into simulated servers, to test the checkers.

A bug is a function that takes `patch`, which replaces an attribute like `setattr`. Pass it as
`FaultRunConfig(bug=…)`, and it is active only during that run.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, TypeAlias

Patch: TypeAlias = Callable[[Any, str, Any], None]
Bug: TypeAlias = Callable[[Patch], None]


@contextmanager
def inject_bug(bug: Bug) -> Iterator[None]:
    """Inject a bug into all servers in this process for the duration of the block."""
    originals: list[tuple[Any, str, Any]] = []

    def patch(target: Any, name: str, value: Any) -> None:
        originals.append((target, name, getattr(target, name)))
        setattr(target, name, value)

    try:
        bug(patch)
        yield
    finally:
        for target, name, value in reversed(originals):
            setattr(target, name, value)


def no_bug(_patch: Patch) -> None:
    """Leave the servers unmodified."""
