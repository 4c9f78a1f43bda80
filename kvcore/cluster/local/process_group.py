"""Start the server processes of a local cluster, and inject faults into them.

Every server receives the same route list, so peer ports are chosen before any server starts. The
ports are not reserved, and startup can occasionally fail if another program takes one.

The current partition is stored here, and applied to a crashed or paused server when it returns.
Both ends of a partitioned link drop traffic.

The methods block. Call them from the thread that starts the servers, because the servers exit with
it. `processes.py` provides the async interface.
"""

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from random import Random

from kvcore.cluster.base import complete_partition
from kvcore.cluster.credentials import Credentials, check_flags
from kvcore.cluster.local.server_process import AdminError, ServerProcess
from kvcore.cluster.programs import free_ports, request

START_SECONDS = 300.0  # bounds a hung start; an exit is detected immediately
_POLL_SECONDS = 0.005
_REQUEST_SECONDS = 0.5
_Cut = tuple[tuple[str, ...], tuple[str, ...]]  # peers and clients whose traffic is dropped


class ProcessGroup:
    """Local server processes n1, n2, …, each with its own subdirectory of `directory`."""

    def __init__(
        self,
        count: int,
        directory: Path,
        flags: Sequence[str],
        credentials: Credentials,
        *,
        first_port: int = -1,  # -1 picks free ports
        make: Callable[..., ServerProcess] = ServerProcess,
    ) -> None:
        check_flags(flags)
        routes = [f"127.0.0.1:{port}" for port in free_ports(count)]
        clients = free_ports(count) if first_port < 0 else range(first_port, first_port + count)
        self.members = [
            make(
                f"n{index + 1}",
                directory / f"n{index + 1}",
                flags,
                clients[index],
                config=credentials.format_config(routes[index], routes),
            )
            for index in range(count)
        ]
        self._credentials = credentials
        self._cuts: dict[str, _Cut] = {}
        self._applied: dict[str, _Cut] = {}  # last sent to each server
        self._random = Random(0)  # picks the truncation points of a power cut, repeatably

    def get_member(self, name: str | None) -> ServerProcess:
        """Return the named server, or the only one for None; raise ValueError otherwise."""
        if name is None and len(self.members) == 1:
            return self.members[0]
        for process in self.members:
            if process.name == name:
                return process
        names = ", ".join(process.name for process in self.members)
        if name is None:
            raise ValueError(f"specify a server; choose from {names}")
        raise ValueError(f"no server {name!r}; choose from {names}")

    def get_url(self, process: ServerProcess) -> str:
        """Return a server's client URL, with the password if there is one."""
        return self._credentials.format_url(process.port)

    # Startup.

    def start(self) -> None:
        """Start all servers, and wait for a meta leader or a report of mismatched clusters."""
        for process in self.members:
            process.start()
        names = [process.name for process in self.members]
        self.wait(lambda: all(self.is_listening(name) for name in names))
        if len(self.members) > 1:
            self.wait(lambda: self.has_meta_leader() or self.is_split())

    def is_listening(self, name: str) -> bool:
        """Return whether a server accepts clients, and if so apply the current partition.

        Raises:
            RuntimeError: The server has exited.
        """
        if not self.get_member(name).ready():
            return False
        self._apply_partition(name)
        return True

    def has_meta_leader(self) -> bool:
        """Return whether every running server can reach the meta group's leader."""
        up = [process for process in self.members if process.status == "up"]
        for process in up:
            replies = request(self.get_url(process), "$JS.API.INFO", within=_REQUEST_SECONDS)
            if not replies or "error" in replies[0]:
                return False
        return bool(up)

    def is_split(self) -> bool:
        """Return whether a running server rejects a peer that belongs to another cluster."""
        return any(
            "rejected_servers" in reply.get("data", {})
            for process in self.members
            if process.status == "up"
            for reply in request(
                self.get_url(process), "$SYS.REQ.SERVER.PING.JSZ", within=_REQUEST_SECONDS
            )
        )

    def wait(self, condition: Callable[[], bool], within: float = START_SECONDS) -> None:
        """Block until `condition` is true; raise TimeoutError after `within` seconds."""
        deadline = time.monotonic() + within
        pause = threading.Event()
        while not condition():
            if time.monotonic() > deadline:
                location = self.members[0].directory.parent
                raise TimeoutError(f"the servers were not ready after {within:g} s; see {location}")
            pause.wait(_POLL_SECONDS)

    # Server faults.

    def crash(self, name: str | None) -> None:
        """Kill a server."""
        process = self.get_member(name)
        process.kill()
        self._applied.pop(process.name, None)

    def power_cut(self, name: str | None) -> int:
        """Kill a server, discard a random part of its unsynced data, and return the bytes lost."""
        process = self.get_member(name)
        self._applied.pop(process.name, None)
        return process.power_cut(self._random)

    def begin_restart(self, name: str | None) -> str:
        """Restart a server on the same port and directory, and return its name.

        This does not wait for the server to accept clients; poll `is_listening` for that.
        """
        process = self.get_member(name)
        process.stop()
        self._applied.pop(process.name, None)
        process.start()
        return process.name

    def pause(self, name: str | None) -> None:
        """Suspend a server."""
        process = self.get_member(name)
        process.freeze()

    def resume(self, name: str | None) -> None:
        """Resume a server, and apply the current partition."""
        process = self.get_member(name)
        process.resume()
        self._apply_partition(process.name)

    def end(self) -> None:
        """Stop all servers, including paused ones."""
        for process in self.members:
            process.request_stop()
        for process in self.members:
            process.stop()

    # Network faults.

    def partition(
        self, groups: Sequence[Sequence[str]], clients: Mapping[str, Sequence[str]] | None = None
    ) -> None:
        """Partition the network into groups; unlisted servers form one more group.

        `clients` maps client names to their addresses. Unlisted clients reach every server.
        """
        names = [process.name for process in self.members]
        addresses = clients or {}
        parts = complete_partition(groups, names, addresses)
        for name in names:
            side = next(part for part in parts if name in part)
            unreachable = [other for part in parts if part is not side for other in part]
            peers = tuple(other for other in unreachable if other in names)
            cut = [address for other in unreachable for address in addresses.get(other, ())]
            self._cuts[name] = (peers, tuple(cut))
        for name in names:
            self._apply_partition(name)

    def heal(self) -> None:
        """Heal the partition on all running servers."""
        self._cuts.clear()
        for process in self.members:
            self._apply_partition(process.name)

    def cut_from(self, name: str) -> tuple[str, ...]:
        """Return the servers from which a server is partitioned."""
        return self._cuts.get(name, ((), ()))[0]

    def _apply_partition(self, name: str) -> None:
        """Tell a running server whose traffic to drop."""
        process, cut = self.get_member(name), self._cuts.get(name, ((), ()))
        if process.status != "up" or self._applied.get(name, ((), ())) == cut:
            return
        try:
            process.cut_off(*cut)
            self._applied[name] = cut
        except AdminError:
            if process.status == "up":
                raise
