"""The pytest plugin: the `kvcore_server` fixture and the command-line options of `simulate`."""

import hashlib
import os
import re
import sys
import tempfile
from collections.abc import Generator, Iterator, Sequence
from pathlib import Path

import pytest

from kvcore.testing.invocation import INVOCATION


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that override the arguments of `simulate`."""
    group = parser.getgroup("kvcore", "simulated tests (kvcore.testing.simulate)")
    group.addoption("--sim-seeds", type=int, metavar="COUNT", help="Run this many seeds per test")
    group.addoption("--sim-seed", type=int, metavar="SEED", help="Run only this seed")
    group.addoption("--sim-faults", metavar="SCHEDULE", help="Inject these faults, not random ones")
    group.addoption("--sim-timeline", action="store_true", help="Print each run's full timeline")


def pytest_configure(config: pytest.Config) -> None:
    """Reject invalid options before any test runs."""
    option = config.option
    if option.sim_seeds is not None and option.sim_seeds < 1:
        raise pytest.UsageError("--sim-seeds must be at least 1.")
    if option.sim_faults:
        from kvcore.sim.faults.nemesis import read_faults

        try:
            read_faults(option.sim_faults)
        except ValueError as error:
            raise pytest.UsageError(f"--sim-faults: {error}") from None


def pytest_itemcollected(item: pytest.Item) -> None:
    """Allow simulated tests in a module that marks all its tests for pytest-asyncio."""
    if isinstance(item, pytest.Function) and hasattr(item.function, "search_settings"):
        warning = "ignore:.*pytest.mark.asyncio.* not an async function"
        item.add_marker(pytest.mark.filterwarnings(warning))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, object, None]:
    """Tell `simulate` which test is running."""
    token = INVOCATION.set(_PytestInvocation(item))
    yield
    INVOCATION.reset(token)


class _PytestInvocation:
    def __init__(self, item: pytest.Item) -> None:
        option = item.config.option
        self._item = item
        self.faults: str | None = option.sim_faults
        self.prints_timeline: bool = option.sim_timeline
        self.seeds: Sequence[int] | None = None
        if option.sim_seed is not None:
            self.seeds = [option.sim_seed]
        elif option.sim_seeds is not None:
            self.seeds = range(option.sim_seeds)

    def format_command(self, seed: int, faults: str) -> str:
        from kvcore.portable import quote  # every pytest run imports this module

        # A node ID is relative to the root directory, and xdist can append a group name to it.
        item, config = self._item, self._item.config
        directory = config.invocation_params.dir
        classes = [node.name for node in item.listchain() if isinstance(node, pytest.Class)]
        test = "::".join([os.path.relpath(item.path, directory), *classes, item.name])
        # `python -m pytest` makes the current directory importable, and the test may rely on that.
        program = getattr(config, "workerinput", {}).get("mainargv", sys.argv)[0]
        words = ["python", "-m", "pytest"] if program.endswith("__main__.py") else ["pytest"]
        if config.option.markexpr:  # the project's default may deselect this test
            words += ["-m", config.option.markexpr]
        command = " ".join(map(quote, [*words, test]))
        return f"{command} --sim-seed={seed} --sim-faults={quote(faults)}"

    def prepare_page_path(self) -> Path:
        cache = getattr(self._item.config, "cache", None)
        folder = cache.mkdir("kvcore") if cache else tempfile.mkdtemp(prefix="kvcore-")
        name = re.sub(r"\W+", "-", self._item.name, flags=re.ASCII)[:80].strip("-")
        suffix = hashlib.sha256(self._item.nodeid.encode()).hexdigest()[:6]
        return Path(folder, f"{name}-{suffix}.html")


@pytest.fixture
def kvcore_server() -> Iterator[object]:
    """Provide a new in-memory `kvcore.testing.EmbeddedServer` for the duration of a test.

    The server runs on a separate thread, so the test can be sync or async. For other options or a
    wider scope, write your own fixture around `kvcore.testing.server`.

    Example:
        >>> async def test_connect(kvcore_server):
        ...     nc = await nats.connect(kvcore_server.url)
        ...     await nc.close()
    """
    from kvcore.testing import server  # imported lazily to keep pytest startup fast

    with server() as running:
        yield running
