"""Interrupt snapshot transfers after their first chunks, with a link reset or a pause.

A transfer takes milliseconds, and usually starts when a fault ends. A scheduled fault rarely hits
one.
"""

import asyncio
from random import Random

from kvcore import limits
from kvcore.node.node import Node
from kvcore.sim.faults.server_faults import ServerFaults
from kvcore.sim.faults.triggers import wait_for_trigger
from kvcore.sim.hosts.host import HostState
from kvcore.sim.simulation import Simulation

_POLL_SECONDS = 0.001  # about the time that one chunk takes
_MAX_POLLS = 500
_WAIT_SECONDS = 3600.0  # longer than any run
_PAUSE_SECONDS = (0.1, 2.5)
_MAX_CHUNKS = 3


class SnapshotInterrupter:
    """A background task that interrupts up to `count` transfers of any group.

    Attributes:
        injected: Each interruption and its server.
        lock: Held during an interruption. Acquire it to keep the cluster free of them.
    """

    def __init__(self, simulation: Simulation, seed: int, count: int) -> None:
        self.injected: list[str] = []
        self.lock = asyncio.Lock()
        self._simulation = simulation
        self._rng = Random(f"interruptions {seed}")
        self._task = asyncio.create_task(self._run(count))

    async def stop(self) -> None:
        """Wait for the current interruption to end, and start no other."""
        async with self.lock:
            self._task.cancel()

    async def _run(self, count: int) -> None:
        while len(self.injected) < count:
            await wait_for_trigger(self._simulation, "on snapshot", 1, _WAIT_SECONDS)
            offset = self._rng.randint(1, _MAX_CHUNKS) * limits.MAX_INSTALL_CHUNK_BYTES
            for _ in range(_MAX_POLLS):
                async with self.lock:
                    if transfers := self._list_transfers(offset):
                        await self._interrupt(*self._rng.choice(transfers))
                        break
                await asyncio.sleep(_POLL_SECONDS)

    def _list_transfers(self, offset: int) -> list[tuple[str, str]]:
        """Return the follower and leader of each unfinished transfer that has reached `offset`."""
        return [
            (name, group.leader)
            for name, host in self._simulation.hosts.items()
            if host.state is HostState.UP and isinstance(host.node, Node)
            for group in host.node.groups.values()
            if (install := group.raft.state.installing) and group.leader
            if install.offset >= offset and not install.is_complete
        ]

    async def _interrupt(self, follower: str, leader: str) -> None:
        if self._rng.random() < 0.5:
            self.injected.append(f"reset {follower} in a snapshot")
            self._simulation.links.unlink(follower, leader)
        else:
            self.injected.append(f"pause {follower} in a snapshot")
            faults = ServerFaults(self._simulation, "", {})
            await faults.inject("pause", follower, self._rng.uniform(*_PAUSE_SECONDS), self._rng)
