"""Check an async answer in a separate simulated cluster.

`in_simulation` creates a cluster from a seed, runs a coroutine in it and closes it. It works from
pytest and from a notebook, where it leaves the learner's cluster untouched.

    def check(get_text, seeds):
        for seed in seeds:
            in_simulation(run_case, get_text, seed=seed)
        return passed()

    async def run_case(cluster, get_text, seed):
        client = await cluster.connect()
        ...
        text = await call_answer(get_text, kv, "greeting")

`call_answer` calls the learner's function, sync or async, and gives up after ten minutes of virtual
time, which take no real time.
"""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from kvcore.cluster import BaseCluster, run_isolated
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.custom_code import from_numpy
from kvcore.lab.checks import sandbox
from kvcore.lab.checks.feedback import clip, short_repr
from kvcore.lab.checks.slips import note_returned_call
from kvcore.limits import SECOND_NS

VIRTUAL_SECONDS = 600.0
MAX_RECENT = 8
MESSAGE_CHARACTERS = 96

T = TypeVar("T")


def in_simulation(
    scenario: Callable[..., Awaitable[T]],
    *answers: object,
    seed: int,
    servers: int = 1,
    **options: Any,
) -> T:
    """Run `scenario(cluster, *answers, seed)` in a new cluster and return its result.

    `options` are passed to `Simulation`, such as `names=("harbor",)`.
    """

    async def main(cluster: BaseCluster) -> T:
        try:
            with sandbox.extend_trace(lambda: format_recent_messages(cluster)):
                return await scenario(cluster, *answers, seed)
        finally:
            _silence_abandoned_tasks(asyncio.get_running_loop())

    return run_isolated(main, seed=seed, servers=servers, **options)


def _silence_abandoned_tasks(loop: asyncio.AbstractEventLoop) -> None:
    """Ignore errors of tasks once the loop is closed.

    asyncio reports them when a task is freed, which may be during the next check or another cell.
    """
    report = loop.get_exception_handler() or type(loop).default_exception_handler
    loop.set_exception_handler(lambda _, event: None if loop.is_closed() else report(loop, event))


def format_recent_messages(cluster: BaseCluster) -> tuple[str, ...]:
    """Format the most recent client-server messages of a simulated cluster, one per line."""
    if not isinstance(cluster, SimulatedCluster):
        return ()
    records = cluster.simulation.records
    clients = records.without_messages()
    recent = [record for record in clients if record.kind in ("receive", "send")][-MAX_RECENT:]
    lines = []
    for record in recent:
        elapsed = (record.time - records.first) / SECOND_NS
        text = clip(str(record.fields.get("text", "")).replace("\r\n", " "), MESSAGE_CHARACTERS)
        verb = "receives" if record.kind == "receive" else "sends"
        lines.append(f"    {elapsed:10.3f} s  {record.server} {verb:<8}  {text}")
    return ("most recent client messages:", *lines) if lines else ()


async def call_answer(
    function: object, *arguments: object, seconds: float = VIRTUAL_SECONDS
) -> Any:
    """Call a sync or async answer; raise `NeverReturned` after `seconds` of virtual time."""
    if not callable(function):
        raise TypeError(f"{function!r} is not a function")
    try:
        async with asyncio.timeout(seconds) as limit:
            value = function(*arguments)
            note_returned_call(value)
            if inspect.iscoroutine(value):
                value = await sandbox.await_limited(value)
                if inspect.iscoroutine(value):
                    value.close()  # the verdict reports the missing `await`
                return from_numpy(value)
            return from_numpy(await value if inspect.isawaitable(value) else value)
    except TimeoutError as error:
        if limit.expired():
            raise sandbox.NeverReturned(
                f"never returned in {seconds:g} simulated seconds"
            ) from error
        raise


def describe_outcome(result: object, error: BaseException | None) -> str:
    """Say how a call ended: "returned 3", "raised TimeoutError" or "never returned in …"."""
    if isinstance(error, sandbox.NeverReturned):
        return str(error)
    return f"raised {type(error).__name__}" if error else f"returned {short_repr(result)}"
