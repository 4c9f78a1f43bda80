"""Run code on a virtual loop, even from a notebook cell that is on the kernel's event loop.

A cell runs as a task of the kernel's loop, and asyncio forbids running another loop inside a task.
`outside_event_loop` therefore leaves the task and the loop temporarily. Python 3.14 checks the
order of these steps.

`run` runs one coroutine to completion. On a stall or an interrupt it cancels the task, as Ctrl-C
cancels asyncio's main task, lets it clean up, and raises the cause instead of CancelledError.
KeyboardInterrupt is raised inside the running code only if that code never awaits, so other tasks
do not see it.

Python handles signals only in the main thread, so `run` cannot be interrupted in other threads.
"""

import asyncio
import ctypes
import signal
import sys
import threading
from _thread import start_new_thread
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, nullcontext
from contextvars import Context, copy_context
from functools import partial
from types import FrameType
from typing import Any, TypeVar

from kvcore.portable import interrupt_main_thread
from kvcore.sim.errors import SimulationStalled
from kvcore.sim.runtime.coroutine_stack import describe_wait, strip_library_frames, trace_wait
from kvcore.sim.runtime.cpu_time import Moment
from kvcore.sim.runtime.loop import VirtualLoop

T = TypeVar("T")
_BUSY_SECONDS = 0.1  # after this long without an await, code counts as busy
_MAX_CANCEL_ATTEMPTS = 3  # a task may ignore cancellation


@contextmanager
def share_variables(task_context: Context) -> Iterator[Context]:
    """Copy the caller's context variables to a task's context, and back after the block."""
    for variable, value in copy_context().items():
        task_context.run(variable.set, value)
    try:
        yield task_context
    finally:
        for variable, value in task_context.items():
            variable.set(value)


@contextmanager
def outside_event_loop() -> Iterator[None]:
    """Leave the running event loop and task, if any, for the duration of the block."""
    loop = asyncio._get_running_loop()  # noqa: SLF001 - asyncio has no public way to step out
    task = asyncio.current_task(loop) if loop else None
    leave_loop(loop, task)
    try:
        yield
    finally:
        enter_loop(loop, task)


def leave_loop(loop: asyncio.AbstractEventLoop | None, task: asyncio.Task[Any] | None) -> None:
    """Tell asyncio that this thread no longer runs the loop and its task."""
    if loop is not None and task is not None:
        asyncio.tasks._leave_task(loop, task)  # noqa: SLF001
    asyncio._set_running_loop(None)  # noqa: SLF001


def enter_loop(loop: asyncio.AbstractEventLoop | None, task: asyncio.Task[Any] | None) -> None:
    """Tell asyncio that this thread runs the loop and its task."""
    asyncio._set_running_loop(loop)  # noqa: SLF001
    if loop is not None and task is not None:
        asyncio.tasks._enter_task(loop, task)  # noqa: SLF001


def run(loop: VirtualLoop, coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to completion on `loop`, which must not be running.

    Raises:
        SimulationStalled: The coroutine was canceled because it stalled.
        KeyboardInterrupt: The coroutine was canceled by an interrupt.
    """
    main: asyncio.Task[T] = loop.create_task(coroutine)
    return run_task(loop, main, coroutine, on_cancel=None)


def run_task(
    loop: VirtualLoop,
    main: asyncio.Task[T],
    coroutine: Coroutine[Any, Any, object],
    on_cancel: Callable[[BaseException], None] | None,
) -> T:
    """Run an existing task to completion. If it stalls, report where `coroutine` is waiting.

    `on_cancel` receives a stall or interrupt before the coroutine is canceled. IPython's coroutine
    swallows CancelledError, so its caller has to display the cause itself.
    """
    __tracebackhide__ = True
    loop.describe_wait = lambda: describe_wait(coroutine)
    reason: BaseException | None = None

    def cancel(cause: BaseException) -> None:
        nonlocal reason
        reason = cause.with_traceback(strip_library_frames(cause.__traceback__))
        if on_cancel is not None:
            on_cancel(cause)
        loop.when_idle(partial(_locate_and_cancel, loop, main, cause))

    def find_unreported_interrupt() -> BaseException | None:
        return reason if isinstance(reason, KeyboardInterrupt) and on_cancel is None else None

    loop.start_statement()
    try:
        with outside_event_loop(), _handle_interrupts(loop, cancel):
            value = _run_until_done(loop, main, cancel)
    except asyncio.CancelledError:
        pass
    except Exception as error:
        if interrupt := find_unreported_interrupt():
            raise interrupt from error  # The error may only describe the task that it hit.
        raise
    else:
        if not find_unreported_interrupt():  # The cancellation can come too late, or be ignored.
            return value
    finally:
        loop.end_statement()
        loop.describe_wait = str
        if not main.done():
            main.cancel()

    raise reason or asyncio.CancelledError


def _run_until_done(
    loop: VirtualLoop, main: asyncio.Task[T], cancel: Callable[[BaseException], None]
) -> T:
    __tracebackhide__ = True
    # `cancel` only requests the cancellation. The loop must run again for the task to receive it
    # and clean up.
    for _ in range(_MAX_CANCEL_ATTEMPTS):
        try:
            loop.run_until_complete(main)
        except KeyboardInterrupt as interrupt:
            if main.done():
                raise  # raised inside the coroutine itself
            cancel(interrupt)
        except SimulationStalled as stall:
            if not main.done():  # It may finish before it can be canceled.
                cancel(stall)
        if main.done():
            return main.result()
    raise asyncio.CancelledError


def _locate_and_cancel(loop: VirtualLoop, main: asyncio.Task[Any], cause: BaseException) -> None:
    """Cancel `main`. An interrupt that hit no line of user code gets the line where it waits."""
    if isinstance(cause, KeyboardInterrupt) and cause.__traceback__ is None:
        waiting = (trace_wait(task.get_coro()) for task in loop.unfinished())
        cause.__traceback__ = next(filter(None, waiting), None)
    main.cancel()


def drain(loop: VirtualLoop) -> None:
    """Cancel all of the loop's tasks except the current one, and wait for them to finish.

    A task that ignores cancellation is abandoned, and asyncio's warning about it is suppressed.
    """
    loop.start_statement()
    current = asyncio.current_task(loop)
    try:
        with nullcontext() if loop.is_running() else outside_event_loop():
            for _ in range(_MAX_CANCEL_ATTEMPTS):
                tasks = [task for task in loop.unfinished() if task is not current]
                for task in tasks:
                    task.cancel()
                if tasks:
                    loop.run_until_complete(asyncio.wait(tasks, timeout=1))
                    _retrieve_exceptions(tasks)
            if current is None:
                loop.run_until_complete(loop.shutdown_asyncgens())
    except SimulationStalled:
        pass  # a task is spinning in its cleanup code
    finally:
        loop.end_statement()
        for task in loop.unfinished():
            if task is not current:
                task._log_destroy_pending = False  # type: ignore[attr-defined]  # noqa: SLF001
                prevent_collection(task)


def prevent_collection(suspended: object) -> None:
    """Prevent garbage collection of a task or coroutine that could not be stopped.

    Collecting a suspended coroutine raises GeneratorExit in it. One that catches every exception
    would then resume, with no way to stop it.
    """
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(suspended))


def _retrieve_exceptions(tasks: list[asyncio.Task[Any]]) -> None:
    """Retrieve the tasks' exceptions, so that asyncio does not log them later."""
    for task in tasks:
        if task.done() and not task.cancelled():
            task.exception()


@contextmanager
def handle_sigint(handler: Callable[[int, FrameType | None], object]) -> Iterator[None]:
    """Replace the handler of SIGINT for the block. Does nothing outside the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    previous_handler = signal.signal(signal.SIGINT, handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous_handler)


class _RepeatTimer:
    """The delay before an interrupt is repeated, which lets the previous one take effect.

    It is a CPU time limit (`cpu_time.py`), so machine load hardly affects it.
    """

    def __init__(self) -> None:
        self._is_paused = False
        self.restart()

    def restart(self) -> None:
        """Start the delay again."""
        self._start = Moment.now()

    def is_due(self) -> bool:
        """Return whether the delay has passed."""
        return not self._is_paused and self._start.is_past(_BUSY_SECONDS, Moment.now())

    @contextmanager
    def pause(self) -> Iterator[None]:
        """Don't repeat interrupts in this block."""
        was_paused, self._is_paused = self._is_paused, True
        try:
            yield
        finally:
            self.restart()
            self._is_paused = was_paused


REPEAT_TIMER = _RepeatTimer()  # shared by nested loops


@contextmanager
def _handle_interrupts(
    loop: VirtualLoop, cancel: Callable[[BaseException], None]
) -> Iterator[None]:
    """Turn the first SIGINT into a call of `cancel`, unless the loop is blocked."""
    is_interrupted = False
    running = threading.Lock()

    def interrupt_while_blocked() -> None:
        """Interrupt each task that blocks the loop before the cancellation can reach it."""
        while not running.acquire(timeout=2 * _BUSY_SECONDS):
            if loop.has_idle_action and loop.is_busy(_BUSY_SECONDS) and REPEAT_TIMER.is_due():
                interrupt_main_thread()

    def cancel_or_raise(_signal: int, _frame: FrameType | None) -> None:
        __tracebackhide__ = True  # show only the user's line
        nonlocal is_interrupted
        was_interrupted, is_interrupted = is_interrupted, True
        REPEAT_TIMER.restart()
        # A browser has no threads, and repeats the interrupt anyway.
        if not was_interrupted and sys.platform != "emscripten":
            start_new_thread(interrupt_while_blocked, ())  # Simulated tests forbid `Thread.start`.
        is_other_loop = asyncio._get_running_loop() not in (loop, None)  # noqa: SLF001
        if was_interrupted or is_other_loop or loop.is_busy(_BUSY_SECONDS):
            raise KeyboardInterrupt
        cancel(KeyboardInterrupt())

    with running, handle_sigint(cancel_or_raise):
        yield
