"""A cluster of local nats-server processes, which exit with the notebook's kernel.

It uses `process_group.py` with the flags that kvcore and nats-server share. nats-server has no
`--parent-pid`, so a watchdog kills it when this process exits (`watchdog.py`). It keeps its default
fsync interval of two minutes.

`power_cut` is not supported, because nats-server does not report how much of a file is synced.
Neither is `partition`, because it cannot be told to drop traffic; use containers instead.
"""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

from kvcore.cluster.local.processes import LocalCluster
from kvcore.cluster.local.server_process import ServerProcess
from kvcore.cluster.programs import can_place_replicas
from kvcore.doctor import MissingToolError, find_nats_server
from kvcore.sim.errors import NoTracebackError

_DOCKER_ONLY = ("partition", "heal")


class NoNatsServer(NoTracebackError):  # noqa: N818 - a setup notice, not a bug in the caller
    """nats-server is missing or too old. The message explains how to install it."""


class NatsServerProcess(ServerProcess):
    """A nats-server child process with JetStream enabled."""

    def __init__(self, *args: Any, program: str, **options: Any) -> None:
        super().__init__(*args, **options)
        self._program = program

    def _launch(self, flags: Sequence[str]) -> None:
        self.spawn([self._program, "-js"], flags)


class NatsProcessCluster(LocalCluster):
    """A cluster of local nats-server processes. Raises `NoNatsServer` if none is usable."""

    backend = "nats-processes"

    def __init__(
        self, servers: int = 1, *, auxiliary: bool = False, flags: Sequence[str] = ()
    ) -> None:
        if servers < 1:
            raise ValueError("a cluster needs at least one server")
        try:
            program = find_nats_server()
        except MissingToolError as error:
            alternative = "Without it, Cluster.processes(3) runs kvcore's own servers."
            raise NoNatsServer(f"{error} {alternative}") from None
        directory = Path(mkdtemp(prefix="kvcore-nats-"))
        make = partial(NatsServerProcess, program=program)
        super().__init__(servers, directory, flags, make=make, auxiliary=auxiliary)

    def _start(self) -> None:
        super()._start()
        if len(self.members) > 1:
            self._group.wait(partial(can_place_replicas, self.urls[0]))

    def explain_unsupported(self, method: str) -> str:
        if method in _DOCKER_ONLY:
            return (
                f"The {self.backend} backend does not support {method}. "
                'Use Cluster.docker(3, image="nats").'
            )
        return super().explain_unsupported(method)
