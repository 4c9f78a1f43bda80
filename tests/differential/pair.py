"""Run scripts concurrently on one kvcore server and one nats-server.

nats-server's replies can depend on thread scheduling, so a difference counts only if it occurs in
three consecutive runs. Otherwise the script is listed as `flaky`. A timeout on kvcore counts the
first time.
"""

import asyncio
import itertools
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass, field

from tests.differential import session
from tests.differential.comparer import LATE, Comparer, Difference
from tests.differential.script import Script
from tests.differential.session import Step
from tests.support.servers import running

IN_FLIGHT = 16
CONFIRMATION_RUNS = 3  # consecutive runs in which a script must differ

Steps = list[Step]
Alter = Callable[[Steps], Steps]


@dataclass(frozen=True, slots=True)
class ScriptComparison:
    """A script, its results on both servers, and their differences."""

    script: Script
    ours: Steps
    theirs: Steps
    differences: list[Difference]


def as_is(steps: Steps) -> Steps:
    return steps


@dataclass
class Pair:
    """The URLs of both servers, and statistics of the scripts run so far."""

    ours: str
    theirs: str
    comparer: Comparer = field(default_factory=Comparer)
    outcomes: Counter[tuple[str, str]] = field(default_factory=Counter)
    flaky: list[ScriptComparison] = field(default_factory=list)
    count: Iterator[int] = field(default_factory=lambda: itertools.count(1))

    async def once(self, script: Script, alter: Alter = as_is) -> ScriptComparison:
        bucket = f"d{next(self.count):06d}"  # fixed length, since it affects byte counts
        ours, theirs = await asyncio.gather(
            session.run(self.ours, bucket, script), session.run(self.theirs, bucket, script)
        )
        ours = alter(ours)
        return ScriptComparison(script, ours, theirs, self.comparer.compare(ours, theirs))

    async def run_and_confirm(self, script: Script) -> ScriptComparison:
        first = await self.once(script)
        for step in first.theirs:
            self.outcomes[step.op.kind, step.outcome] += 1
        again = first
        for _ in range(CONFIRMATION_RUNS - 1):
            if not again.differences or again.differences[0].path == LATE:
                break
            again = await self.once(script)
        if first.differences and not again.differences:
            self.flaky.append(first)
        return again

    async def all(self, scripts: Iterable[Script]) -> AsyncIterator[ScriptComparison]:
        """Run the scripts concurrently, and yield each result as it completes."""
        waiting = iter(scripts)
        tasks = {
            asyncio.ensure_future(self.run_and_confirm(script))
            for script in itertools.islice(waiting, IN_FLIGHT)
        }
        while tasks:
            done, tasks = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for script in itertools.islice(waiting, len(done)):
                tasks.add(asyncio.ensure_future(self.run_and_confirm(script)))
            for task in done:
                yield task.result()

    def missing(self, expected: Sequence[tuple[str, str]]) -> list[tuple[str, str]]:
        return [each for each in expected if not self.outcomes[each]]


@asynccontextmanager
async def servers(ours: str = "kvcore") -> AsyncIterator[Pair]:
    """Run one server of each kind for the duration of a `with` block."""
    with ExitStack() as stack:
        yield Pair(
            stack.enter_context(running(ours)).url,
            stack.enter_context(running("nats-server")).url,
        )
