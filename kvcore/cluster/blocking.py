"""Run async code that opens its own clusters from synchronous code."""

import asyncio
import math
import signal
import sys
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager, closing
from typing import Any, TypeVar

from kvcore.cluster.remote import run_and_close
from kvcore.cluster.scope import RUN_SCOPE, ClusterScope
from kvcore.portable import keep_wakeup_fd
from kvcore.sim.runtime import runner
from kvcore.sim.runtime.loop import VirtualLoop

T = TypeVar("T")


def run(main: Coroutine[Any, Any, T] | Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Run an async experiment from synchronous code, such as a script or a widget's callback.

    The experiment opens its own cluster, which is closed afterward. In a notebook, the current
    cluster stays open.

    Args:
        main: A coroutine, or an async function without arguments.

    Example:
        >>> operations = run(measure(replicas=3))
    """
    __tracebackhide__ = True
    coroutine = main() if callable(main) else main

    async def run_in_scope() -> T:
        __tracebackhide__ = True
        scope = ClusterScope()
        RUN_SCOPE.set(scope)
        return await run_and_close(lambda: scope.run(coroutine))

    if sys.platform == "emscripten":  # a browser cannot block on a real event loop
        with closing(VirtualLoop()) as loop:
            loop.stall_cpu_ns = math.inf
            return runner.run(loop, run_in_scope())
    return run_on_new_loop(run_in_scope())


def run_on_new_loop(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on a real event loop of its own, even while a cell's loop is running."""
    __tracebackhide__ = True
    real_loop = asyncio.Runner(loop_factory=asyncio.new_event_loop)
    with runner.outside_event_loop(), raise_interrupts(), keep_wakeup_fd(), real_loop:
        return real_loop.run(coroutine)


def raise_interrupts() -> AbstractContextManager[None]:
    """Deliver SIGINT as KeyboardInterrupt; the kernel would defer it to its blocked loop."""
    return runner.handle_sigint(signal.default_int_handler)
