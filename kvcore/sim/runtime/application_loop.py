"""A virtual loop that several application processes share.

A context variable names the `Incarnation` that owns the running code, and tasks, timers and
connections inherit it. The loop defers the callbacks of an owner that is paused or dead. Servers,
the network and the test itself have no owner.
"""

import asyncio
import itertools
import socket
import sys
import weakref
from collections.abc import AsyncGenerator, Callable
from contextvars import Context, ContextVar, copy_context
from functools import partial
from types import SimpleNamespace
from typing import Any, NoReturn

from kvcore.limits import SECOND_NS, Nanos
from kvcore.sim.errors import NotSupportedError
from kvcore.sim.network.transport import Transport
from kvcore.sim.runtime.loop import VirtualLoop, is_called_by_nats_py
from kvcore.sim.runtime.runner import prevent_collection

_EPHEMERAL_PORT = 49_152
_MAX_SLEEPS_WITHOUT_AWAIT = 10_000
_OFFLOAD_SECONDS = 1e-4
_RETRIEVAL_NS = 1000  # time for the code that awaits a failed task to retrieve its exception


class Incarnation:
    """The resources of an application process, from one start until it exits or is killed."""

    def __init__(self, name: str, on_exit: Callable[[BaseException | None], None]) -> None:
        self.name = name
        self.on_exit = on_exit
        self.is_paused = False
        self.is_dead = False
        self.is_sleeping = False  # in `time.sleep`
        self.swap_modules: Callable[[], None] = _ignore  # called before and after each callback
        self.tasks: dict[asyncio.Task[Any], None] = {}
        self.generators: weakref.WeakSet[AsyncGenerator[Any, Any]] = weakref.WeakSet()
        self.transports: list[Transport] = []
        self.deferred: list[asyncio.Handle] = []
        self.signal_handlers: dict[int, Callable[[], object]] = {}
        self.context = copy_context()
        self.context.run(OWNER.set, self)


OWNER: ContextVar[Incarnation | None] = ContextVar("owner", default=None)


class FailedFuture:
    """A view of a failed task or future that doesn't mark its exception as retrieved."""

    def __init__(self, future: Any, owner: Incarnation | None) -> None:
        self.owner = owner
        self.error: BaseException = future._exception  # noqa: SLF001 - no public way
        self._future = future

    @property
    def is_retrieved(self) -> bool:
        """Whether any code has awaited the future or read its exception."""
        return not self._future._log_traceback  # noqa: SLF001 - no public way

    @property
    def name(self) -> str:
        """For example, "task renew_lease"."""
        if isinstance(self._future, asyncio.Task):
            return f"task {getattr(self._future.get_coro(), '__name__', self._future.get_name())}"
        return "a future"


class _OwnedHandle(asyncio.Handle):
    __slots__ = ()
    _context: Context
    _loop: "ApplicationLoop"

    def _run(self) -> None:
        owner = self._context[OWNER]
        assert owner is not None
        if owner.is_paused or owner.is_dead or owner.is_sleeping:
            owner.deferred.append(self)
            return
        slept = self._loop.slept
        owner.swap_modules()
        try:
            super()._run()
        except SystemExit as error:
            owner.on_exit(error)
        finally:
            owner.swap_modules()
        if self._loop.slept != slept:
            self._loop.suspend_sleeper(owner, slept)
        self._loop.after_step()


class _OwnedTimer(_OwnedHandle, asyncio.TimerHandle):
    __slots__ = ()


class _NumberedHash:
    """Gives sets of futures, as in `asyncio.wait`, an order that is independent of addresses."""

    __slots__ = ()
    _number = 0

    def __hash__(self: Any) -> Any:
        self._number = self._number or next(self.get_loop().future_numbers)
        return self._number


class _NumberedFuture(_NumberedHash, asyncio.Future[Any]):
    pass


class _NumberedTask(_NumberedHash, asyncio.Task[Any]):
    pass


class _OwnedProtocol(asyncio.Protocol):
    """Delivers a connection's events as callbacks of the process that opened it."""

    def __init__(self, loop: VirtualLoop, protocol: Any) -> None:
        self._protocol = protocol
        self._schedule = partial(loop.call_soon, context=copy_context())

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport
        self._schedule(self._protocol.connection_made, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._schedule(self._protocol.connection_lost, exc)

    def data_received(self, data: bytes) -> None:
        self._schedule(self._protocol.data_received, data)

    def eof_received(self) -> bool:
        self._schedule(self._deliver_eof)
        return True

    def _deliver_eof(self) -> None:
        if not self._protocol.eof_received():
            self._transport.close()

    def pause_writing(self) -> None:
        self._schedule(self._protocol.pause_writing)

    def resume_writing(self) -> None:
        self._schedule(self._protocol.resume_writing)


class _UnreachableServer(asyncio.Server):
    """A server without real sockets, such as an application's health check."""

    def __init__(self, loop: VirtualLoop, factory: Any, address: tuple[str, int]) -> None:
        super().__init__(loop, [], factory, None, 0, None)
        self._address = address

    @property
    def sockets(self) -> Any:
        # Applications and web frameworks read the address to log it.
        return (SimpleNamespace(family=socket.AF_INET, getsockname=lambda: self._address),)


def _ignore(*_args: object) -> None:
    """Do nothing (the default hook)."""


class ApplicationLoop(VirtualLoop):
    """A virtual loop on which application processes can be paused and killed.

    Attributes:
        server_addresses: The servers that any NATS host name resolves to.
        after_step: Called after each callback of an application.
        on_error: Called with an exception that no code handles, and the owner that raised it.
        on_task_error: Called with the exception of any application task, even if it is handled.
        on_unretrieved: Called with a task or future that failed while no code was awaiting it.
        on_output: Called with each line that an application prints.
        describe_caller: Returns the application's current line, for error messages.
        slept: The nanoseconds that `sleep_blocking` has added to the clock.
    """

    def __init__(self, seed: int | str = 0) -> None:
        super().__init__(seed)
        self.future_numbers = itertools.count(1)
        self.server_addresses: list[tuple[str, int]] = []
        self.after_step: Callable[[], None] = _ignore
        self.on_error: Callable[[BaseException, Incarnation | None], None] = _ignore
        self.on_task_error: Callable[[BaseException, Incarnation], None] = _ignore
        self.on_unretrieved: Callable[[FailedFuture], None] = _ignore
        self.on_output: Callable[[str, Incarnation], None] = _ignore
        self.describe_caller: Callable[[], str] = str
        self.slept: Nanos = 0
        self._sleep_count = 0
        self._sleeps_started_at: Nanos = 0
        self._unowned = copy_context()
        self._dead: list[Incarnation] = []
        self._owned_transports: list[Transport] = []
        self.set_task_factory(self._make_task)

    def run_unowned(self, function: Callable[..., Any], *args: Any) -> Any:
        """Call a function outside any process, so that faults don't affect what it schedules."""
        return self._unowned.copy().run(function, *args)

    def at(self, when: Nanos, callback: Callable[[], object]) -> asyncio.TimerHandle:
        """Schedule a callback that belongs to no process."""
        if OWNER.get() is None:
            return super().at(when, callback)
        return self._unowned.copy().run(super().at, when, callback)

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        """Schedule a callback, which runs only while its process does."""
        handle = super().call_soon(callback, *args, context=context)
        if OWNER.get() if context is None else context.get(OWNER):
            handle.__class__ = _OwnedHandle  # asyncio has no factory for handles
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: Any = None
    ) -> asyncio.TimerHandle:
        """Schedule a timer, which fires only while its process runs."""
        handle = super().call_at(when, callback, *args, context=context)
        if OWNER.get() if context is None else context.get(OWNER):
            handle.__class__ = _OwnedTimer
        return handle

    # Tasks.

    def create_future(self) -> asyncio.Future[Any]:
        """Create a future with a deterministic hash."""
        return _NumberedFuture(loop=self)

    def _make_task(self, _loop: object, coro: Any, **options: Any) -> asyncio.Task[Any]:
        owner, context = OWNER.get(), options.get("context")
        if context is not None:
            if owner is not None and context.get(OWNER) is None:
                context.run(OWNER.set, owner)  # a new context doesn't leave the process
            owner = context.get(OWNER)
        options["name"] = options.get("name") or f"Task-{self._task_count + 1}"
        task = _NumberedTask(coro, loop=self, **options)
        if owner is not None:
            owner.tasks[task] = None
        task.add_done_callback(partial(self._finish_task, owner), context=self._unowned.copy())
        return task

    def _finish_task(self, owner: Incarnation | None, task: Any) -> None:
        if owner is not None:
            del owner.tasks[task]
        self.report_failure(task, owner)

    def report_failure(self, future: Any, owner: Incarnation | None) -> None:
        """Pass a finished future's exception, if any, to `on_task_error` and `on_unretrieved`."""
        if future._exception is not None:  # noqa: SLF001 - `exception()` marks it as retrieved
            failed = FailedFuture(future, owner)
            if owner is not None:
                self.on_task_error(failed.error, owner)
            self.at(self.now + _RETRIEVAL_NS, partial(self._report_if_unretrieved, failed))

    def _report_if_unretrieved(self, failed: FailedFuture) -> None:
        if not failed.is_retrieved:
            self.on_unretrieved(failed)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Pass a callback's exception to `on_error`."""
        # The garbage collector reports futures at times that vary; see `_report_if_unretrieved`.
        if "exception" in context and "future" not in context:
            handle = context.get("handle")
            owner = handle._context.get(OWNER) if handle else OWNER.get()  # noqa: SLF001
            self.on_error(context["exception"], owner)

    def _asyncgen_firstiter_hook(self, generator: AsyncGenerator[Any, Any]) -> None:
        super()._asyncgen_firstiter_hook(generator)  # type: ignore[misc]
        if owner := OWNER.get():
            owner.generators.add(generator)

    def unfinished(self) -> list[asyncio.Task[Any]]:
        """Return the pending tasks, oldest first, except those of dead processes."""
        dead = {task for owner in self._dead for task in owner.tasks}
        return [task for task in super().unfinished() if task not in dead]

    # Blocking calls. Synchronous code can't be suspended, so it runs ahead: `time.sleep` advances
    # the clock at once. When the code returns, the clock is rewound, and only the sleeper waits.

    def sleep_blocking(self, seconds: float) -> None:
        """Simulate `time.sleep`. In the test itself, this blocks the whole simulation.

        Raises:
            NotSupportedError: The code keeps sleeping without an await.
            ValueError: `seconds` is negative.
        """
        if seconds < 0:
            raise ValueError("sleep length must be non-negative")
        start = self.elapsed - self.slept
        self._sleep_count = self._sleep_count + 1 if start == self._sleeps_started_at else 1
        self._sleeps_started_at = start
        if self._sleep_count > _MAX_SLEEPS_WITHOUT_AWAIT:
            error = NotSupportedError(
                f"A simulated application can't poll with time.sleep(){self.describe_caller()}, "
                "because nothing else runs until it returns. Use `await asyncio.sleep()`."
            )
            self.on_error(error, OWNER.get())
            raise error
        self.slept += round(seconds * SECOND_NS)
        self.elapsed = start + self.slept

    def suspend_sleeper(self, owner: Incarnation, slept_before: Nanos) -> None:
        """Rewind the clock after a callback that slept, and suspend its process for that long."""

        def wake() -> None:
            owner.is_sleeping = False
            self._requeue_deferred(owner)

        owner.is_sleeping = True
        self.at(self.now, wake)
        self._rewind_sleeps(slept_before)

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:  # type: ignore[override]
        """Run the function immediately, and deliver its result after the time that it slept."""
        slept, future = self.slept, self.create_future()
        job = super().run_in_executor(executor, func, *args)
        # Code that offloads in a loop must let time pass, as the handoff to a real thread does.
        self.call_later(_OFFLOAD_SECONDS, self._deliver_outcome, job, future)
        self._rewind_sleeps(slept)
        return future

    def _deliver_outcome(self, job: asyncio.Future[Any], target: asyncio.Future[Any]) -> None:
        if target.cancelled():
            return
        if error := job.exception():
            target.set_exception(error)
            self.report_failure(target, OWNER.get())
        else:
            target.set_result(job.result())

    def _rewind_sleeps(self, slept_before: Nanos) -> None:
        self.elapsed -= self.slept - slept_before
        self.slept = slept_before

    # Process control.

    def kill(self, owner: Incarnation) -> None:
        """Close an owner's connections, and never run its code again."""
        owner.is_dead = True
        self._dead.append(owner)
        generators = list(owner.generators)
        self._asyncgens.difference_update(generators)  # type: ignore[attr-defined]
        if owner.tasks or generators or OWNER.get() is owner:
            prevent_collection((owner, generators))  # collection would run their `finally` blocks
        for transport in owner.transports:
            self.run_unowned(transport.close)  # the kernel still sends the data it has accepted

    def resume(self, owner: Incarnation) -> None:
        """Run the callbacks that became due while an owner was paused."""
        owner.is_paused = False
        self._requeue_deferred(owner)

    def _requeue_deferred(self, owner: Incarnation) -> None:
        self._ready.extendleft(reversed(owner.deferred))  # type: ignore[attr-defined]
        owner.deferred.clear()

    def stop(self) -> None:
        """Stop the loop or, if an application calls this, only its process."""
        if owner := OWNER.get():
            owner.on_exit(None)
        else:
            super().stop()

    def add_signal_handler(self, sig: int, callback: Any, *args: Any) -> None:  # type: ignore[override]
        """Set the calling process's handler for a simulated signal."""
        if owner := OWNER.get():
            owner.signal_handlers[sig] = partial(callback, *args)

    def remove_signal_handler(self, sig: int) -> bool:
        """Remove the calling process's handler, and return whether it had one."""
        owner = OWNER.get()
        return owner is not None and owner.signal_handlers.pop(sig, None) is not None

    def close(self) -> None:
        """Close the loop, and detach it from the cluster, which dead tasks would keep in memory."""
        if self.is_closed():
            return
        super().close()
        self.after_step = self.on_error = self.on_task_error = self.on_unretrieved = _ignore
        self.on_output = _ignore
        self.network = weakref.proxy(self.network)
        for transport in self._owned_transports:
            transport.detach()

    # Networking.

    async def create_connection(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: str | None = None,
        port: int | None = None,
        **options: Any,
    ) -> tuple[asyncio.Transport, asyncio.BaseProtocol]:
        """Connect to the cluster. A host name that is not a server's resolves to a random server.

        Raises:
            NotSupportedError: The connection uses TLS, or is not a NATS connection.
        """
        if options.get("ssl") or host is None or port is None:
            self._reject("use TLS" if options.get("ssl") else "use a real socket")
        address = host, int(port)
        if address not in self.server_addresses:
            if not self._is_nats_connection(address[1]):
                self._reject(f"connect to {host}:{port}")
            address = self.client_rng.choice(self.server_addresses)
        owner = OWNER.get()
        if owner is None:
            return await self.network.connect(protocol_factory, *address)
        protocol = protocol_factory()
        connecting = self._connect_process(owner, _OwnedProtocol(self, protocol), address)
        task = self.run_unowned(self.create_task, connecting)
        # The owner may be paused or dead when the connection is refused.
        task.add_done_callback(_retrieve_exception, context=self._unowned.copy())
        return await task, protocol

    async def _connect_process(
        self, owner: Incarnation, protocol: _OwnedProtocol, address: tuple[str, int]
    ) -> Transport:
        try:
            transport, _ = await self.network.connect(lambda: protocol, *address)
        except (OSError, asyncio.CancelledError) as error:
            raise error.with_traceback(None) from None  # its frames refer to the whole cluster
        self.network.assign_process(transport, owner.name)
        owner.transports.append(transport)
        self._owned_transports.append(transport)
        if owner.is_dead:
            transport.close()
        return transport

    def _is_nats_connection(self, port: int) -> bool:
        task: Any = asyncio.current_task(self)
        # In Python 3.11, `wait_for` moves the call to a task of its own.
        is_own_task = getattr(task.get_coro(), "__name__", "") == "open_connection"
        return (
            any(port == server_port for _, server_port in self.server_addresses)
            or is_called_by_nats_py(sys._getframe(2))  # noqa: SLF001
            or (is_own_task and task in self._nats_py_tasks)
        )

    async def create_server(
        self, protocol_factory: Any, host: object = None, port: int | None = None, **options: Any
    ) -> asyncio.Server:
        """Return a server that no client can reach, so that any process can use any port."""
        address = host if isinstance(host, str) else "localhost", int(port or _EPHEMERAL_PORT)
        server = _UnreachableServer(self, protocol_factory, address)
        if options.get("start_serving", True):
            await server.start_serving()
        return server

    def _reject(self, action: str) -> NoReturn:
        error = NotSupportedError(
            f"A simulated application can't {action}{self.describe_caller()}: "
            "only plain NATS connections are simulated. "
            "Disable that part in the test, or replace it with an in-memory fake."
        )
        if owner := OWNER.get():
            self.on_error(error, owner)  # a retry loop must not hide it
        raise error


def _retrieve_exception(task: asyncio.Task[Any]) -> None:
    if not task.cancelled():
        task.exception()
