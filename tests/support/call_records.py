"""Record the results of client calls as plain values, and compare two recordings.

A recording is a list of `Fact`s: case, call, field path and value. Return values and exceptions are
both flattened into fields. `Allowed` entries list the fields that may differ; such a field must
still exist on both sides with the same type.
"""

import asyncio
import dataclasses
import re
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

import nats
import nats.js
import nats.js.kv

from kvcore.sim.simulation import Simulation
from tests.support.servers import running

CALL_S = 60.0  # an answer takes milliseconds


class Fact(NamedTuple):
    """One field of a call's flattened result."""

    case: str
    call: str
    path: str
    value: object

    def __str__(self) -> str:
        return f"{self.case}: {self.call} {self.path} = {self.value!r}"


@dataclass(frozen=True)
class Allowed:
    """A field that may differ: patterns for `case: call` and for the path, and the reason."""

    call: str
    path: str
    reason: str

    def covers(self, fact: Fact) -> bool:
        whole = re.fullmatch(self.path, fact.path) is not None
        return whole and re.search(self.call, f"{fact.case}: {fact.call}") is not None


def walk(value: object, path: str = "") -> Iterator[tuple[str, object]]:
    """Yield the path and value of each leaf in a nested value."""
    match value:
        case nats.js.kv.KeyValue():
            yield from walk({"stream": value._stream, "direct": value._direct}, path)
        case BaseException():
            yield from walk(_exception(value), path)
        case _ if dataclasses.is_dataclass(value) and not isinstance(value, type):
            names = [f.name for f in dataclasses.fields(value)]
            yield from walk({name: getattr(value, name) for name in names}, path)
        case dict():
            yield f"{path}{{}}", sorted(value)
            for key in sorted(value):
                yield from walk(value[key], f"{path}.{key}".lstrip("."))
        case list() | tuple():
            yield f"{path}[]", len(value)
            for at, item in enumerate(value):
                yield from walk(item, f"{path}[{at}]")
        case nats.aio.msg.Msg():
            yield from walk(
                {"subject": value.subject, "data": value.data, "headers": value.headers}, path
            )
        case _:
            yield path, value


def _exception(error: BaseException) -> dict[str, object]:
    kind = type(error)
    facts: dict[str, object] = {
        "raises": f"{kind.__module__}.{kind.__qualname__}",
        "text": str(error),
    }
    for name in ("code", "err_code", "description"):
        if hasattr(error, name):
            facts[name] = getattr(error, name)
    return facts


class _FailedCallResult:
    """A placeholder for the result of a failed call, so that the case can continue."""

    def __init__(self, call: str) -> None:
        self._call = call

    def __getattr__(self, name: str) -> Callable[..., Awaitable[None]]:
        async def method(*_: object, **__: object) -> None:
            raise LookupError(f"{self._call} gave nothing to call {name} on")

        return method


@dataclass
class Recorder:
    """A recorder for the calls of one case, on one connection."""

    case: str
    nc: nats.NATS
    facts: list[Fact] = field(default_factory=list)

    @property
    def js(self) -> nats.js.JetStreamContext:
        return self.nc.jetstream(timeout=CALL_S)

    async def __call__(self, call: str, result: Awaitable[Any]) -> Any:
        """Await, record and return a result. On error, return a placeholder that raises."""
        try:
            value = await asyncio.wait_for(result, CALL_S)
        except Exception as error:  # noqa: BLE001 (an exception is a result here)
            self.note(call, error)
            return _FailedCallResult(call)
        self.note(call, value)
        return value

    def note(self, call: str, value: object) -> None:
        self.facts += [Fact(self.case, call, path, leaf) for path, leaf in walk(value)]

    async def watching(self, kv: Any, pattern: str = ">", **options: Any) -> "Watching":
        """Start a watch and wait for the end of its initial values."""
        before = (await self.js.stream_info(kv._stream)).state.last_seq
        watching = Watching(await kv.watch(pattern, **options), before)
        await watching.read(lambda update: update is None)
        return watching

    async def live(self, call: str, watching: "Watching", last: Callable[[Any], bool]) -> None:
        """Record a watch's updates until one satisfies `last`, then stop the watch.

        nats-py can yield the end-of-initial-values marker before the values. Markers are therefore
        only counted, and the revision distinguishes initial values from live updates.
        """
        await watching.read(last)
        await watching.watcher.stop()
        entries = [update for update in watching.updates if update is not None]
        self.note(f"{call}, markers", len(watching.updates) - len(entries))
        initial = [entry for entry in entries if entry.revision <= watching.before]
        self.note(f"{call}, initial", initial)
        self.note(f"{call}, live", entries[len(initial) :])

    async def until(self, condition: Callable[[], Awaitable[bool]]) -> None:
        """Poll until the condition holds, in real or simulated time."""
        never = asyncio.Event()
        loop = asyncio.get_running_loop()
        deadline = loop.time() + CALL_S
        while not await condition():
            assert loop.time() < deadline, f"{self.case}: never came true"
            try:
                await asyncio.wait_for(never.wait(), 0.02)
            except TimeoutError:
                continue


@dataclass
class Watching:
    """A watch, the stream's last revision when it began, and the updates so far."""

    watcher: Any
    before: int
    updates: list[Any] = field(default_factory=list)

    async def read(self, last: Callable[[Any], bool]) -> None:
        while True:
            self.updates.append(await self.watcher.updates(timeout=CALL_S))
            if last(self.updates[-1]):
                return


Case = Callable[[Recorder], Awaitable[None]]


async def record(connect: Callable[[], Awaitable[nats.NATS]], cases: dict[str, Case]) -> list[Fact]:
    """Run the cases concurrently on separate connections, and return their facts in order."""

    async def run_case(name: str, case: Case) -> list[Fact]:
        nc = await connect()
        recorder = Recorder(name, nc)
        try:
            await case(recorder)
        except Exception as error:  # noqa: BLE001 (one case must not end the others)
            recorder.note("the case ended early", error)
        finally:
            await nc.close()
        return recorder.facts

    parts = await asyncio.gather(*(run_case(name, case) for name, case in cases.items()))
    return [fact for part in parts for fact in part]


def record_on(kind: str, run_cases: Callable) -> tuple[Fact, ...]:
    """Start a server of this kind, and return the facts that `run_cases(connect)` records."""
    if kind == "simulator":
        with Simulation(seed=1, names=["interop"]) as simulation:
            connect = partial(simulation.connect, allow_reconnect=False)
            return tuple(simulation.run(run_cases(connect)))
    with running(kind) as server:
        connect = partial(nats.connect, server.url, allow_reconnect=False)
        return tuple(asyncio.run(run_cases(connect)))


def compare(ours: Sequence[Fact], theirs: Sequence[Fact], allowed: Sequence[Allowed]) -> list[str]:
    """Return a readable description of each difference between two recordings."""
    differences = []
    mine = {fact[:3]: fact for fact in ours}
    other = {fact[:3]: fact for fact in theirs}
    reported: set[tuple[str, str]] = set()  # calls with a different outcome, reported once
    for key, fact in other.items():
        if key[:2] in reported:
            continue
        if key not in mine:
            differences.append(f"missing  {fact}")
        elif not _same(mine[key], fact, allowed):
            differences.append(f"ours     {mine[key]}\n  theirs {' ' * 7}{fact.value!r}")
            if key[2] == "{}":
                reported.add((key[0], key[1]))
                text = mine.get((*key[:2], "text")) or other.get((*key[:2], "text"))
                differences[-1] += f"\n  text   {text.value!r}" if text else ""
    differences += [
        f"too many {fact}"
        for key, fact in mine.items()
        if key not in other and key[:2] not in reported
    ]
    return differences


def _same(a: Fact, b: Fact, allowed: Sequence[Allowed]) -> bool:
    if a.value == b.value and type(a.value) is type(b.value):
        return True
    return type(a.value) is type(b.value) and any(entry.covers(a) for entry in allowed)


def unused(facts: Sequence[Fact], allowed: Sequence[Allowed]) -> list[Allowed]:
    """Return the allow-list entries that cover no fact."""
    return [entry for entry in allowed if not any(entry.covers(fact) for fact in facts)]
