"""A supervised application process that can be killed, paused and partitioned."""

import asyncio
import signal
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Literal

from kvcore.limits import SECOND_NS
from kvcore.sim.runtime.application_loop import ApplicationLoop, Incarnation

_RESTART_NS = SECOND_NS
_CLEANUP_SECONDS = 10.0  # a task may ignore cancellation


class ApplicationProcess:
    """One instance of an application, with all its tasks, timers and connections.

    If its main function raises an exception, the process restarts after one second. If the function
    returns, the process stays stopped. Either way, its other tasks are canceled first, as in
    `asyncio.run`. Signals to a stopped process have no effect.

    Attributes:
        name: For example, "app1".
        starts: How many times the process has started.
        crashes: The time in seconds and the exception of each crash.
        has_finished: Whether the main function has ever returned.
    """

    def __init__(
        self,
        loop: ApplicationLoop,
        name: str,
        main: Callable[[], Awaitable[object]],
        record: Callable[[Literal["fault", "process"], str, str], None],
    ) -> None:
        self.name = name
        self.starts = 0
        self.crashes: list[tuple[float, BaseException]] = []
        self.has_finished = False
        self._loop = loop
        self._main = main
        self._record = record
        self._current: Incarnation | None = None
        self._restart_timer: asyncio.TimerHandle | None = None
        self._is_supervised = True
        self._is_exiting = False
        self._started_at = 0.0
        self._past_uptimes: list[float] = []
        loop.network.client_names[name] = None
        loop.run_unowned(self._start)

    def __repr__(self) -> str:
        return f"{self.name} {self.status}"

    @property
    def status(self) -> Literal["up", "paused", "stopped"]:
        """Whether the process is "up", "paused" or "stopped"."""
        if self._current is None:
            return "stopped"
        return "paused" if self._current.is_paused else "up"

    @property
    def is_partitioned(self) -> bool:
        """Whether `partition` is in force."""
        return self.name in self._loop.network.isolated_processes

    @property
    def uptimes(self) -> list[float]:
        """The seconds that the process has run after each start."""
        current = [self._loop.time() - self._started_at] if self._current else []
        return self._past_uptimes + current

    def kill(self) -> None:
        """Stop the process until `restart`, as SIGKILL does. No `finally` block runs.

        A process that kills itself runs on until it next suspends, but can send nothing.
        """
        if self._current is not None:
            self._record("fault", self.name, "killed")
        self._stop()

    def terminate(self) -> None:
        """Send SIGTERM, which kills a process that has no handler. It is not restarted."""
        self._is_supervised = False
        if owner := self._current:
            self._record("fault", self.name, "received SIGTERM")
            if handler := owner.signal_handlers.get(signal.SIGTERM):
                self._loop.call_soon(handler, context=owner.context.copy())
                return
        self._stop()

    def restart(self) -> None:
        """Call the main function again, killing the process first if it is running."""
        self.kill()
        self._loop.run_unowned(self._start)

    def pause(self) -> None:
        """Suspend the process, as SIGSTOP does. Time passes, and its connections stay open."""
        if self._current is not None and not self._current.is_paused:
            self._record("fault", self.name, "paused")
            self._current.is_paused = True

    def resume(self) -> None:
        """Resume a paused process."""
        if self._current is not None and self._current.is_paused:
            self._record("fault", self.name, "resumed")
            self._loop.resume(self._current)

    def partition(self) -> None:
        """Partition the process from all servers until its `heal`, even across restarts."""
        self._set_isolated(is_isolated=True)

    def heal(self) -> None:
        """Undo `partition`."""
        self._set_isolated(is_isolated=False)

    def reset_connections(self) -> None:
        """Reset the process's TCP connections, which loses the data in flight."""
        if self._current is not None:
            self._record("fault", self.name, "connections reset")
            for transport in self._current.transports:
                if not transport.is_closing():
                    transport.reset_both_ends()

    def release(self) -> None:
        """Stop supervising the process, so that the simulation can cancel its tasks and close."""
        self._is_supervised = False
        self.resume()
        if self._restart_timer is not None:
            self._restart_timer.cancel()

    def _set_isolated(self, *, is_isolated: bool) -> None:
        network = self._loop.network
        if is_isolated != self.is_partitioned:
            self._record("fault", self.name, "partitioned" if is_isolated else "partition healed")
            network.isolated_processes ^= {self.name}
            self._loop.run_unowned(network.cut, network.partitioned)

    def _start(self) -> None:
        self._record("process", self.name, "restarted" if self.starts else "started")
        self.starts += 1
        self._is_exiting = False
        self._is_supervised, self._started_at = True, self._loop.time()
        owner = self._current = Incarnation(self.name, partial(self._exit, self.starts))
        task = self._loop.create_task(self._run(), context=owner.context)
        task.add_done_callback(partial(self._finish_main, owner))

    async def _run(self) -> None:
        await self._main()

    def _finish_main(self, owner: Incarnation, task: asyncio.Task[Any]) -> None:
        if task.cancelled():
            owner.on_exit(asyncio.CancelledError() if self._is_supervised else None)
        else:
            owner.on_exit(task.exception())

    def _exit(self, start: int, error: BaseException | None) -> None:
        owner = self._current
        if owner is None or start != self.starts or self._is_exiting:
            return
        self._is_exiting = True
        if error is None or (isinstance(error, SystemExit) and not error.code):
            self.has_finished, self._is_supervised = True, False
            event = "exited"
        else:
            self.crashes.append((self._loop.time(), error))
            self._loop.on_error(error, owner)
            event = "crashed"
        cleanup = self._loop.create_task(_cancel_tasks(list(owner.tasks)), context=owner.context)
        self._loop.run_unowned(cleanup.add_done_callback, lambda _: self._finish_exit(owner, event))

    def _finish_exit(self, owner: Incarnation, event: str) -> None:
        if owner is self._current:
            self._stop()
            self._record("process", self.name, event)
            if self._is_supervised:
                self._restart_timer = self._loop.at(self._loop.now + _RESTART_NS, self._start)

    def _stop(self) -> None:
        if self._restart_timer is not None:
            self._restart_timer.cancel()
        if self._current is not None:
            self._past_uptimes = self.uptimes
            self._loop.kill(self._current)
            self._current = None


async def _cancel_tasks(tasks: list[asyncio.Task[Any]]) -> None:
    # Canceling a failed task would mark its exception as retrieved.
    pending = [task for task in tasks if not task.done()]
    for task in pending:
        task.cancel()
    if pending:
        await asyncio.wait(pending, timeout=_CLEANUP_SECONDS)
