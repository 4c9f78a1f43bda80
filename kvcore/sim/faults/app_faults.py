"""Faults of an application process. Each function injects one, waits, and undoes it."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Literal, TypeAlias

from kvcore.sim.active_faults import ActiveFaults
from kvcore.sim.runtime.application import ApplicationProcess

AppFaultName: TypeAlias = Literal[
    "app-kill", "app-terminate", "app-pause", "app-partition", "app-reset"
]
_GRACE_SECONDS = 30.0  # between SIGTERM and SIGKILL, as in Kubernetes
_POLL_SECONDS = 0.1


async def _stop(
    send_signal: Callable[[ApplicationProcess], None],
    active: ActiveFaults,
    process: ApplicationProcess,
    seconds: float,
) -> None:
    starts = process.starts
    key = "down", process.name, starts

    def is_running() -> bool:
        return process.status != "stopped" and process.starts == starts

    if not is_running() and not active[key]:
        return  # a process that has finished its work must not run again
    with active.hold(key):
        send_signal(process)
        await asyncio.sleep(seconds)
        while is_running() and seconds < _GRACE_SECONDS:
            await asyncio.sleep(_POLL_SECONDS)
            seconds += _POLL_SECONDS
    if process.starts == starts and not active[key]:
        process.restart()
        if active["pause", process.name]:
            process.pause()


async def _pause(active: ActiveFaults, process: ApplicationProcess, seconds: float) -> None:
    key = "pause", process.name
    if process.status == "paused" and not active[key]:
        return  # the test paused it, and decides when it resumes
    with active.hold(key):
        process.pause()
        await asyncio.sleep(seconds)
    if not active[key]:
        process.resume()


async def _partition(active: ActiveFaults, process: ApplicationProcess, seconds: float) -> None:
    key = "partition", process.name
    if process.is_partitioned and not active[key]:
        return  # the test partitioned it, and decides when it heals
    with active.hold(key):
        process.partition()
        await asyncio.sleep(seconds)
    if not active[key]:
        process.heal()


async def _reset(_active: ActiveFaults, process: ApplicationProcess, _seconds: float) -> None:
    process.reset_connections()


APP_INJECTORS: Mapping[
    AppFaultName, Callable[[ActiveFaults, ApplicationProcess, float], Awaitable[None]]
] = {
    "app-kill": partial(_stop, ApplicationProcess.kill),
    "app-terminate": partial(_stop, ApplicationProcess.terminate),
    "app-pause": _pause,
    "app-partition": _partition,
    "app-reset": _reset,
}
