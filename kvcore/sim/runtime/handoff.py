"""Move a running coroutine to another event loop.

Each simulated cluster has its own loop, so code that opens a cluster and then awaits it has to
change loops halfway. A task belongs to one loop, but a coroutine does not: `Handoff` steps the
coroutine from one task per loop that it visits.

`move_to` makes the new loop and task current at once, so the very next `asyncio.sleep` or
`create_task` already uses the new cluster's clock. When the coroutine next suspends, the old task
ends and the new task waits in its place.
"""

import asyncio
import inspect
import traceback
import types
from collections.abc import Callable, Coroutine, Generator, Iterator
from contextlib import contextmanager
from contextvars import Context
from typing import Any, Generic, NamedTuple, TypeVar

from kvcore.sim.errors import NotSupportedError
from kvcore.sim.runtime import runner
from kvcore.sim.runtime.loop import VirtualLoop

T = TypeVar("T")
_NOT_STARTED = object()


class _Leg(NamedTuple):
    """One stage of a handoff: an event loop and the task that runs the coroutine after `start`."""

    loop: Any
    task: Any
    start: asyncio.Future[None] | None = None
    context: Context | None = None


class Handoff(Generic[T]):
    """Runs one coroutine on the caller's loop and on any virtual loops that it moves to."""

    def __init__(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self._coroutine = coroutine
        self._home = self._leg = _Leg(asyncio.get_running_loop(), asyncio.current_task())
        self._awaited: object = _NOT_STARTED
        self._is_done = False
        self._is_interrupted = False
        self._result: T

    async def run(
        self,
        loop: VirtualLoop | None,
        on_loop_switch: Callable[[], None],
        on_cancel: Callable[[BaseException], None] | None = None,
    ) -> T:
        """Run the coroutine to completion.

        Args:
            loop: The loop to start on; None for the caller's.
            on_loop_switch: Called when the loop that the coroutine left has stopped.
            on_cancel: See `runner.run_task`.
        """
        __tracebackhide__ = True
        self._leg = self._prepare(loop)
        while not self._is_done:
            if self._leg is self._home:
                with self._forward_interrupt():
                    await self._step()
                    on_loop_switch()
            with self._defer_interrupts(on_cancel):
                while not self._is_done and self._leg is not self._home:
                    with self._forward_interrupt():
                        self._run_leg(self._leg, on_cancel)
                        on_loop_switch()
        if self._is_interrupted and on_cancel is None:
            raise KeyboardInterrupt
        return self._result

    @contextmanager
    def _forward_interrupt(self) -> Iterator[None]:
        """Pass a KeyboardInterrupt on to the coroutine if it has just moved to another loop."""
        __tracebackhide__ = True
        leg = self._leg
        try:
            yield
        except KeyboardInterrupt:
            if self._is_done or self._leg is leg:
                raise
            self._is_interrupted = True

    @contextmanager
    def _defer_interrupts(
        self, on_cancel: Callable[[BaseException], None] | None
    ) -> Iterator[None]:
        """Catch SIGINT between two virtual loops. A kernel would queue it on its blocked loop."""
        __tracebackhide__ = True

        def interrupt(*_details: object) -> None:
            if self._is_interrupted:  # cleanup code of the previous cluster may be blocking
                raise KeyboardInterrupt
            self._is_interrupted = True
            if on_cancel is not None:
                on_cancel(KeyboardInterrupt())

        with runner.handle_sigint(interrupt):
            yield

    def _run_leg(self, leg: _Leg, on_cancel: Callable[[BaseException], None] | None) -> None:
        __tracebackhide__ = True
        assert leg.start is not None
        assert leg.context is not None
        reasons: list[BaseException] = []

        def report(reason: BaseException) -> None:
            reasons.append(reason)
            if on_cancel is not None:
                on_cancel(reason)

        leg.start.set_result(None)
        with runner.share_variables(leg.context):
            runner.run_task(leg.loop, leg.task, self._coroutine, report if on_cancel else None)
        # The coroutine may have moved on before the old loop could cancel it.
        if any(isinstance(reason, KeyboardInterrupt) for reason in reasons):
            self._is_interrupted = True

    def check_move(self, *, is_virtual: bool) -> None:
        """Raise NotSupportedError if the running code would have to change loops and cannot."""
        if not is_virtual and self._leg is self._home:
            return
        if not self._is_stepping() or _is_pinned(self._leg):
            raise NotSupportedError(
                "A cluster can't be opened inside a task, gather(), TaskGroup or timeout, because "
                "each simulated cluster has its own event loop. Open the cluster first. To compare "
                "clusters, use a for loop or sweep()."
            )

    def move_to(self, loop: VirtualLoop | None) -> None:
        """From within the coroutine, continue on `loop`, or on the caller's loop if None."""
        if self._is_stepping():
            previous, self._leg = self._leg, self._prepare(loop)
            _switch(previous, self._leg)

    def _is_stepping(self) -> bool:
        loop = asyncio._get_running_loop()  # noqa: SLF001 - None outside a loop
        return loop is self._leg.loop and asyncio.current_task() is self._leg.task

    def _prepare(self, loop: VirtualLoop | None) -> _Leg:
        if loop is None:
            return self._home
        start: asyncio.Future[None] = loop.create_future()

        async def resume() -> None:
            __tracebackhide__ = True
            await start
            await self._step()

        context = Context()  # filled when the leg starts
        return _Leg(loop, loop.create_task(resume(), context=context), start, context)

    @types.coroutine
    def _step(self) -> Generator[object, None, None]:
        """Await the coroutine until it finishes or moves to another event loop."""
        __tracebackhide__ = True
        leg = self._leg
        while self._leg is leg and not self._is_done:
            error: BaseException | None = None
            if self._is_interrupted:
                self._is_interrupted, error = False, KeyboardInterrupt()
            elif self._awaited is not _NOT_STARTED:
                try:
                    yield self._awaited
                except BaseException as thrown:  # noqa: BLE001 - forwarded, as `await` does
                    entry = thrown.__traceback__  # this frame's, which `await` wouldn't add
                    error = thrown.with_traceback(entry.tb_next if entry else None)
            self._advance(error)

    def _advance(self, error: BaseException | None) -> None:
        __tracebackhide__ = True
        leg, coroutine = self._leg, self._coroutine
        self._is_done = True
        try:
            self._awaited = coroutine.send(None) if error is None else coroutine.throw(error)
            self._is_done = False
        except StopIteration as stop:
            self._result = stop.value
        finally:
            if self._leg is not leg:
                _switch(self._leg, leg)
                if self._is_done and self._leg is not self._home:
                    self._leg.task.cancel()


def _switch(old: _Leg, new: _Leg) -> None:
    runner.leave_loop(old.loop, old.task)
    runner.enter_loop(new.loop, new.task)


def _is_pinned(leg: _Leg) -> bool:
    """Whether an open `asyncio.timeout` or `TaskGroup` ties the running code to its task."""
    for timer in getattr(leg.loop, "_scheduled", ()):
        owner: Any = getattr(timer._callback, "__self__", None)  # noqa: SLF001
        if type(owner) is asyncio.Timeout and vars(owner)["_task"] is leg.task:
            return True
    groups = [
        vars(value)
        for frame, _ in traceback.walk_stack(inspect.currentframe())
        for value in list(frame.f_locals.values())
        if type(value) is asyncio.TaskGroup
    ]
    return any(group["_parent_task"] is leg.task and not group["_exiting"] for group in groups)
