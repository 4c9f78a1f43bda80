"""Open a cluster on any backend.

    cluster = Cluster.open(servers=1, seed=1)
    client = await cluster.connect()            # nats-py's own client

`open` reads the backend from KVCORE_BACKEND: `sim` (the default), `processes`, `docker`, or
`nats` (also called `nats-processes`) for local nats-server processes. It always starts its own
servers; only `Cluster.nats(url)` uses existing ones. The same client code runs on all of them.

Async methods inject faults: `crash`, `restart`, `pause`, `resume` and `power_cut` for servers,
`disconnect` for clients, and `partition`, `cut` and `heal` for the network. `leader` and `replicas`
inspect a bucket, and `step_down` transfers its leadership. Unsupported methods raise
`NotSupportedError`; `supported_methods` lists the others.

`operations`, `messages`, `raft_states` and `entries` return what happened as DataFrames. Times are
float seconds since the cluster started (`time`).

One cluster is current at a time. Opening another closes it, and so does `close`.
"""

import os
import sys
from typing import Any, Never

from kvcore.cluster.base import BaseCluster
from kvcore.cluster.no_servers import NoServers
from kvcore.cluster.notebook.shell import current_scope
from kvcore.cluster.remote import NatsCluster
from kvcore.cluster.simulated import SimulatedCluster

# Backends that start processes are imported on first use, so a browser never loads them.
_IN_BROWSER = sys.platform == "emscripten"  # Pyodide has no processes or sockets


class Cluster(BaseCluster):
    """The entry point for opening simulated, process-based, containerized or external clusters.

    Each factory method returns a `BaseCluster`, the type to use in annotations and with
    `isinstance`. This class inherits from it so that `help(Cluster)` lists its methods too.

    Example:
        >>> cluster = Cluster.sim(servers=3)
        >>> nc = await cluster.connect()
        >>> js = nc.jetstream()
        >>> kv = await js.create_key_value(bucket="flags", replicas=3, direct=True)
    """

    @staticmethod
    def open(
        servers: int = 1, seed: int = 1, *, stall_seconds: float | None = None, **unsupported: Never
    ) -> BaseCluster:
        """Start a cluster on the backend selected by KVCORE_BACKEND, by default the simulator.

        `seed` and `stall_seconds` apply only to the simulator. For its other options, such as
        `sync` or `election_timeout`, use `Cluster.sim`.

        Raises:
            TypeError: Another option was passed.
            ValueError: KVCORE_BACKEND names an unknown backend.

        Example:
            >>> cluster = Cluster.open(servers=3, seed=1)
        """
        if unsupported:
            raise TypeError(
                "Cluster.open() takes servers, seed and stall_seconds, "
                f"not {', '.join(unsupported)}. For the simulator's options, use Cluster.sim()."
            )
        backend = get_backend_name()
        if backend == "sim":
            options = {} if stall_seconds is None else {"stall_seconds": stall_seconds}
            return Cluster.sim(servers=servers, seed=seed, **options)
        if backend == "processes":
            return Cluster.processes(servers)
        if backend == "docker":
            return Cluster.docker(servers)
        if backend in ("nats", "nats-processes"):
            return Cluster.nats_processes(servers)
        choices = "sim, processes, docker, nats-processes and nats"
        raise ValueError(f"KVCORE_BACKEND is {backend!r}; expected {choices}")

    @staticmethod
    def auxiliary(servers: int = 1) -> BaseCluster:
        """Start real servers for `shell`, leaving the current cluster open.

        They run nats-server if KVCORE_BACKEND selects a NATS backend, and kvcore otherwise.
        Each call closes the servers of the previous call, so that a cell can be run again. To keep
        several, use `Cluster.processes(auxiliary=True)`.

        Example:
            >>> terminal = Cluster.auxiliary()
            >>> terminal.shell("nats kv add flags")
        """
        is_nats = get_backend_name() in ("nats", "nats-processes")
        cluster = (Cluster.nats_processes if is_nats else Cluster.processes)(
            servers, auxiliary=True
        )
        scope = current_scope()
        if scope.auxiliary is not None:
            scope.auxiliary.close()
        scope.auxiliary = cluster
        return cluster

    @staticmethod
    def sim(servers: int = 1, seed: int = 1, **options: Any) -> BaseCluster:
        """Open a simulated cluster, which runs in virtual time, and close the previous cluster.

        Args:
            servers: The number of servers, which are named n1, n2 and so on.
            seed: Determines all randomness: the same seed and code give the same run.
            **options: `sync` is the fsync policy: "always" (default), "interval" (every two
                minutes, as in nats-server) or "never".
                `election_timeout` is a (shortest, longest) pair in seconds, by default (0.3, 0.6).
                `heartbeat` is the heartbeat interval in seconds, by default 0.05.
                `like="nats"` replaces these defaults with nats-server's, and adds its stale gets,
                rejections, timeouts, stalled watches and memory-bucket behavior; see
                `docs/like-nats.md`.
                `jetstream=False` starts the servers without JetStream.
                `stall_seconds` is the CPU time that one statement may use, by default 60.
                `consensus`, `store` and `log` take your own classes; see `Simulation`.

        Example:
            >>> cluster = Cluster.sim(servers=3, seed=7, election_timeout=(0.15, 0.3))
        """
        return SimulatedCluster.current(servers, seed, **options)

    @staticmethod
    def processes(servers: int = 1, *, auxiliary: bool = False, **options: Any) -> BaseCluster:
        """Start kvcore servers as local processes, which exit with this Python process.

        `auxiliary=True` leaves the current cluster open, for cells that only call `shell`. The
        option `flags` adds command-line arguments to every server.

        Example:
            >>> cluster = Cluster.processes(3)
        """
        if _IN_BROWSER:
            return NoServers()
        from kvcore.cluster.local.processes import ProcessCluster

        return ProcessCluster(servers, auxiliary=auxiliary, **options)

    @staticmethod
    def docker(servers: int = 3, *, image: str = "kvcore", **options: Any) -> BaseCluster:
        """Start servers in Docker containers, which are removed when this Python process exits.

        `image` is "kvcore", or "nats" for nats-server. A missing image is built or pulled first.
        Each server's disk is a volume. `crash` is `docker kill`, `pause` is `docker pause`, and
        `partition` moves containers to separate networks.

        Raises:
            NoEngineError: Docker is not reachable, or cannot run Linux containers.
            ImageError: The image cannot be built or pulled.

        Example:
            >>> cluster = Cluster.docker(3, image="nats")
        """
        if _IN_BROWSER:
            return NoServers()
        from kvcore.cluster.docker.containers import DockerCluster

        return DockerCluster(servers, image=image, **options)

    @staticmethod
    def nats_processes(servers: int = 1, *, auxiliary: bool = False, **options: Any) -> BaseCluster:
        """Start local nats-server processes, which exit with this Python process.

        Raises:
            NoNatsServer: nats-server is not installed, or is older than 2.12.1.

        Example:
            >>> cluster = Cluster.nats_processes(3)
        """
        if _IN_BROWSER:
            return NoServers()
        from kvcore.cluster.local.nats_processes import NatsProcessCluster

        return NatsProcessCluster(servers, auxiliary=auxiliary, **options)

    @staticmethod
    def nats(url: str = "nats://127.0.0.1:4222") -> BaseCluster:
        """Use a running NATS server or cluster. Separate multiple URLs with commas.

        Example:
            >>> cluster = Cluster.nats("nats://127.0.0.1:4222")
        """
        if _IN_BROWSER:
            return NoServers()
        return NatsCluster(url)


def get_backend_name() -> str:
    """Return the backend that KVCORE_BACKEND selects."""
    return os.environ.get("KVCORE_BACKEND") or "sim"
