"""Give each simulated process its own output, task list and signal handlers.

Python keeps these per interpreter. The replacements are active during a scenario, and defer to the
originals for code outside an application process.
"""

import asyncio
import re
import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial, partialmethod
from typing import Any

from nats.aio.client import Client
from nats.aio.subscription import Subscription

from kvcore.sim.runtime.application_loop import OWNER, ApplicationLoop
from kvcore.sim.runtime.loop import get_virtual_loop
from kvcore.testing.monitor import ScenarioMonitor
from kvcore.testing.output import capture_output


@contextmanager
def patch_process_state(monitor: ScenarioMonitor) -> Iterator[None]:
    """Replace interpreter-wide state with per-process state for the duration of the block."""
    wrappers: list[tuple[object, str, Callable[[Any], object]]] = [
        (Subscription, "_start", lambda real: partialmethod(_start_subscription, real, monitor)),
        (Client, "connect", lambda real: partialmethod(_connect_without_tls, real)),
        (asyncio.tasks, "_GatheringFuture", _report_failed_gathers),
        (asyncio, "all_tasks", lambda real: partial(_list_tasks, real)),
        (asyncio, "as_completed", lambda real: partial(_start_in_order, real)),
        (signal, "signal", lambda real: partial(_set_signal_handler, real)),
        (signal, "raise_signal", lambda real: partial(_raise_signal, real)),
    ]

    def wrap(target: object, name: str, make_wrapper: Callable[[Any], object]) -> None:
        original = vars(target)[name]
        stack.callback(setattr, target, name, original)
        setattr(target, name, make_wrapper(original))

    with ExitStack() as stack:
        capture_output(monitor, stack, wrap)
        for wrapper in wrappers:
            wrap(*wrapper)
        yield


def _start_subscription(
    subscription: Subscription, real: Any, monitor: ScenarioMonitor, error_cb: Any
) -> None:
    # nats-py passes a callback's exception to `error_cb`, which may ignore it.
    async def report(error: Exception) -> None:
        monitor.report_unhandled(error, OWNER.get())
        await error_cb(error)

    real(subscription, report if get_virtual_loop() else error_cb)


def _connect_without_tls(
    client: Client, real: Any, servers: Any = "nats://localhost:4222", *args: Any, **options: Any
) -> Any:
    # nats-py would retry a failed TLS or WebSocket handshake for minutes, and the test would pass.
    if get_virtual_loop():
        use_tcp = partial(re.sub, r"^(tls|wss?)://", "nats://")
        servers = use_tcp(servers) if isinstance(servers, str) else list(map(use_tcp, servers))
        options = {name: value for name, value in options.items() if not name.startswith("tls")}
    return real(client, servers, *args, **options)


def _report_failed_gathers(real: Any) -> type:
    # `gather` retrieves the exceptions of its tasks, even if no code awaits its own result.
    def set_exception(future: asyncio.Future[Any], error: BaseException) -> None:
        real.set_exception(future, error)
        if isinstance(loop := future.get_loop(), ApplicationLoop):
            loop.report_failure(future, OWNER.get())

    return type(real.__name__, (real,), {"set_exception": set_exception})


def _list_tasks(real: Any, loop: asyncio.AbstractEventLoop | None = None) -> Any:
    owner = OWNER.get()
    return real(loop) if owner is None else {task for task in owner.tasks if not task.done()}


def _start_in_order(real: Any, fs: Iterable[Any], **options: Any) -> Any:
    # asyncio puts the coroutines in a set before it starts them.
    if get_virtual_loop():
        fs = [asyncio.ensure_future(awaitable) for awaitable in dict.fromkeys(fs)]
    return real(fs, **options)


def _set_signal_handler(real: Any, number: int, handler: Any) -> Any:
    owner = OWNER.get()
    if owner is None:
        return real(number, handler)
    previous = owner.signal_handlers.pop(number, None)
    if callable(handler):
        owner.signal_handlers[number] = partial(handler, number, None)
    elif handler == signal.SIG_IGN:
        owner.signal_handlers[number] = lambda: None
    return getattr(previous, "func", signal.SIG_DFL)


def _raise_signal(real: Any, number: int) -> None:
    # uvicorn raises SIGTERM again after its shutdown, which would kill pytest.
    owner = OWNER.get()
    if owner is None:
        real(number)
    elif handler := owner.signal_handlers.get(number):
        handler()
    else:
        owner.on_exit(SystemExit(128 + number))  # the status that a shell reports
