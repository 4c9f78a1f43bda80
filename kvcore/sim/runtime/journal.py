"""Record a simulation's external inputs, so that it can be replayed up to any point in time.

The seed determines the behavior of servers, disks and links. The only external inputs are client
traffic and calls to methods such as `crash`. To rewind, `replay` feeds the same inputs at the same
times to a new simulation with the same seed, and stops early.

Clients are not replayed, because their state reflects later events. Their connections are closed
when the replay ends.

A journal can only be replayed by the code that recorded it.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Protocol, TypeAlias

from kvcore import limits
from kvcore.limits import Nanos
from kvcore.node.io import ClientClosed, ClientConnected, ClientData
from kvcore.sim.errors import NotSupportedError
from kvcore.storage.base import StorageError
from kvcore.structs import FrozenStruct

ClientEvent: TypeAlias = ClientConnected | ClientData | ClientClosed


class ReplayHost(Protocol):
    """The host interface that a journal replay uses."""

    def replay(self, event: ClientEvent) -> None:
        """Pass a recorded client event to the server, which journals it again."""

    def end_replay(self) -> None:
        """Close the replayed clients' connections."""


class ReplayTarget(Protocol):
    """The interface of the simulation into which a journal is replayed."""

    @property
    def elapsed(self) -> Nanos:
        """Virtual nanoseconds since the simulation started."""

    @property
    def hosts(self) -> Mapping[str, ReplayHost]:
        """The hosts, by server name."""


class ClientInput(FrozenStruct):
    """A recorded client event on one server."""

    at: Nanos
    host: str
    event: ClientEvent


class MethodCall(FrozenStruct):
    """A recorded call to a simulation method, such as `crash`."""

    at: Nanos
    method: str
    arguments: tuple[Any, ...]


class Journal:
    """A simulation's inputs in chronological order, timed from the start of the simulation."""

    def __init__(self) -> None:
        self._entries: list[ClientInput | MethodCall] = []
        self._is_full = False

    def append(self, entry: ClientInput | MethodCall) -> None:
        """Record an input. Beyond `limits.MAX_JOURNAL_INPUTS` inputs, replay is impossible."""
        if len(self._entries) < limits.MAX_JOURNAL_INPUTS:
            self._entries.append(entry)
        else:
            self._is_full = True

    def has_call(self, *methods: str) -> bool:
        """Return whether a call to any of these simulation methods has been recorded."""
        return any(
            isinstance(entry, MethodCall) and entry.method in methods for entry in self._entries
        )

    async def replay(self, simulation: ReplayTarget, until: Nanos) -> None:
        """Replay all inputs before `until`, and advance the simulation to that time.

        Raises:
            NotSupportedError: The journal has overflowed.
        """
        if self._is_full:
            raise NotSupportedError(
                "This simulation has had too many events to be rewound: more than "
                f"{limits.MAX_JOURNAL_INPUTS:,}."
            )
        for entry in self._entries:
            if entry.at >= until:
                break
            await _sleep_until(simulation, entry.at)
            match entry:
                case ClientInput(_, host, event):
                    simulation.hosts[host].replay(event)
                case MethodCall(_, method, arguments):
                    with suppress(StorageError):  # a restart that was refused is refused again
                        getattr(simulation, method)(*arguments)  # it journals its own call
        await _sleep_until(simulation, until)
        for replay_host in simulation.hosts.values():
            replay_host.end_replay()


async def _sleep_until(simulation: ReplayTarget, at: Nanos) -> None:
    loop = asyncio.get_running_loop()
    remaining = at - simulation.elapsed
    if remaining <= 0:
        return
    wakeup = loop.create_future()
    loop.call_at(loop.time() + remaining / limits.SECOND_NS, wakeup.set_result, None)
    await wakeup
