"""Let a test control the order in which client requests reach the server.

Each client gets a `RequestGate`, which holds back its outgoing data. `interleave` starts the
clients and waits until each one has a request at its gate or has finished. `pick` then chooses
whose request is delivered. This repeats until all clients have finished. With `Interleavings.pick`,
a test runs every possible order.

    gates = {"A": RequestGate(client_a), "B": RequestGate(client_b)}
    run = await interleave({"A": work(kv_a), "B": work(kv_b)}, gates, interleavings.pick)

A request is a chunk that contains a PUB. Other operations (SUB, PING) pass with the next request. A
client that neither sends a request nor finishes within `idle_timeout` virtual seconds is assumed
to be sleeping or blocked on another client, and the others continue without it.

Don't pause a server while a gate holds its requests: `resume` would open the gate.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Self

from msgspec import Struct
from nats.aio.client import Client

from kvcore.sim.errors import NotSupportedError
from kvcore.sim.network.transport import Channel, Transport

IDLE_TIMEOUT_SECONDS = 1.0
MAX_REQUESTS = 200


def get_transport(client: Client) -> Transport:
    """Return the simulated transport of a nats-py client.

    Raises:
        NotSupportedError: The client is not connected to a simulated server.
    """
    writer = getattr(client._transport, "_io_writer", None)  # noqa: SLF001 - no public way
    transport = writer.transport if writer is not None else None
    if not isinstance(transport, Transport):
        raise NotSupportedError("This client has no connection to a simulated server.")
    return transport


class RequestGate:
    """A gate that holds back a client's outgoing data until `open` is called."""

    def __init__(self, client: Client) -> None:
        self._channel: Channel = get_transport(client).out
        self._arrival = asyncio.Event()
        self._channel.on_held = self._arrival.set
        self._channel.reports_held = False  # record requests in the order of their release
        self._channel.hold(held=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.open()

    @property
    def has_request(self) -> bool:
        """Whether a request is being held. Reading this delivers any data ahead of it."""
        while (head := self._channel.head) is not None and b"PUB " not in head:
            self._channel.deliver_next()
        return head is not None

    @property
    def head(self) -> bytes:
        """The raw bytes of the held request, or b"" if there is none."""
        return (self._channel.head or b"") if self.has_request else b""

    async def wait_for_request(self) -> None:
        """Wait until the gate is holding a request."""
        while not self.has_request:
            self._arrival.clear()
            await self._arrival.wait()

    def deliver_next(self) -> None:
        """Deliver the held request to the server immediately."""
        assert self.has_request
        self._channel.deliver_next()

    def set_on_arrival(self, event: asyncio.Event) -> None:
        """Signal `event`, instead of the gate's own event, whenever the client sends data."""
        self._arrival = event
        self._channel.on_held = event.set

    def open(self) -> None:
        """Deliver all held data and stop holding requests back."""
        self._channel.on_held = _do_nothing
        self._channel.hold(held=False)


class Interleaving(Struct):
    """The result of one run: the order of the requests, and each client's value or error."""

    order: list[str] = []
    values: dict[str, Any] = {}
    errors: dict[str, Exception] = {}
    unfinished: tuple[str, ...] = ()  # clients that were still running after `bound` requests

    @property
    def text(self) -> str:
        """The order of the requests by client name, such as "A B B A"."""
        return " ".join(self.order)


async def interleave(
    work: Mapping[str, Awaitable[Any]],
    gates: Mapping[str, RequestGate],
    pick: Callable[[Sequence[str]], str],
    *,
    bound: int = MAX_REQUESTS,
    idle_timeout: float = IDLE_TIMEOUT_SECONDS,
) -> Interleaving:
    """Run clients concurrently, letting `pick` choose whose request reaches the server next.

    `pick` receives the names of the clients with a held request. Clients that are still running
    after `bound` requests are canceled.
    """
    run = Interleaving()
    arrival = asyncio.Event()
    tasks = {name: asyncio.ensure_future(awaitable) for name, awaitable in work.items()}
    for name, task in tasks.items():
        gates[name].set_on_arrival(arrival)
        task.add_done_callback(lambda _task: arrival.set())

    try:
        while ready := await _wait_for_ready_clients(tasks, gates, arrival, idle_timeout):
            if len(run.order) == bound:
                run.unfinished = tuple(name for name in tasks if not tasks[name].done())
                break
            chosen = pick(ready)
            run.order.append(chosen)
            gates[chosen].deliver_next()
    finally:
        await _cancel_and_wait(tasks)

    for name, task in tasks.items():
        if task.cancelled():
            continue
        error = task.exception()
        if isinstance(error, Exception):
            run.errors[name] = error
        else:
            run.values[name] = task.result()
    return run


async def _wait_for_ready_clients(
    tasks: Mapping[str, asyncio.Future[Any]],
    gates: Mapping[str, RequestGate],
    arrival: asyncio.Event,
    idle_timeout: float,
) -> list[str]:
    """Return the clients with a held request, once no other client is about to send one.

    The list is empty when all clients have finished.
    """
    while True:
        live = [name for name, task in tasks.items() if not task.done()]
        if not live:
            return []
        arrival.clear()
        ready = [name for name in live if gates[name].has_request]
        if len(ready) == len(live):
            return ready
        try:
            async with asyncio.timeout(idle_timeout):
                await arrival.wait()
        except TimeoutError:
            if ready:
                return ready


async def _cancel_and_wait(tasks: Mapping[str, asyncio.Future[Any]]) -> None:
    pending = [task for task in tasks.values() if not task.done()]
    for task in pending:
        task.cancel()
    if pending:
        await asyncio.gather(*pending, return_exceptions=True)


def _do_nothing() -> None:
    """Do nothing (the callback of an open gate)."""
