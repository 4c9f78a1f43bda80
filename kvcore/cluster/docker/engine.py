"""Connect to the Docker engine and clean up cluster resources.

Every resource is labeled with its cluster and the process that created it:

    kvcore.cluster = kvcore-3f2a9c      kvcore.owner = <this machine>:<process id>

Closing a cluster removes its containers, volumes and networks. If the kernel is killed, a helper
process sees its pipe close and removes them (`reap`). If both are killed, `clean` finds the
leftovers by label. Images are kept for reuse.
"""

import os
import platform
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import psutil

from kvcore.doctor import MissingToolError, connect_docker
from kvcore.sim.errors import NoTracebackError

CLUSTER = "kvcore.cluster"
OWNER = "kvcore.owner"
_ENGINE_SECONDS = 120  # stopping a container or importing an image can be slow
_ALTERNATIVE = "In your own code, Cluster.processes(3) runs the same servers without Docker."


class NoEngineError(NoTracebackError):
    """Docker is not usable. The message explains how to fix it."""


@contextmanager
def engine() -> Iterator[Any]:
    """Yield a Docker client from `connect`, and close it on exit."""
    client = connect()
    try:
        yield client
    finally:
        client.close()


def connect(alternative: str = _ALTERNATIVE) -> Any:
    """Return a docker-py client for DOCKER_HOST or the local engine. The caller must close it.

    Raises:
        NoEngineError: No engine can run Linux containers. The message ends with `alternative`.
    """
    try:
        return connect_docker(_ENGINE_SECONDS)
    except MissingToolError as error:
        # Hide the three nested exceptions that docker-py raises for a refused connection.
        raise NoEngineError(f"{error} {alternative}") from None


def build_labels(cluster: str) -> dict[str, str]:
    """Return the labels that mark a resource as belonging to a cluster and to this process."""
    return {CLUSTER: cluster, OWNER: f"{platform.node()}:{os.getpid()}"}


def remove(client: Any, cluster: str) -> int:
    """Remove a cluster's containers, volumes and networks, and return how many."""
    from docker.errors import NotFound

    filters = {"label": f"{CLUSTER}={cluster}"}
    removed = 0
    for container in client.containers.list(all=True, filters=filters, ignore_removed=True):
        try:
            container.remove(v=True, force=True)
            removed += 1
        except NotFound:
            continue  # removed concurrently
    for resource in [*client.volumes.list(filters=filters), *client.networks.list(filters=filters)]:
        try:
            resource.remove()
            removed += 1
        except NotFound:
            continue
    return removed


def list_clusters(client: Any) -> dict[str, str]:
    """Return the owner label of every existing cluster, by cluster name."""
    owners: dict[str, str] = {}
    filters = {"label": CLUSTER}
    for container in client.containers.list(all=True, filters=filters, ignore_removed=True):
        owners[container.labels[CLUSTER]] = container.labels.get(OWNER, "")
    for network in client.networks.list(filters=filters):
        network_labels = network.attrs.get("Labels") or {}
        owners.setdefault(network_labels[CLUSTER], network_labels.get(OWNER, ""))
    return owners


def is_orphan(owner: str) -> bool:
    """Return whether the owner process has exited; False if it ran on another machine."""
    machine, _, pid = owner.rpartition(":")
    if machine != platform.node() or not pid.isdigit():
        return False
    return not psutil.pid_exists(int(pid))


def clean(client: Any, *, all_owners: bool = False) -> list[str]:
    """Remove orphaned clusters, or all clusters with `all_owners`, and return their names."""
    owners = list_clusters(client)
    names = sorted(name for name in owners if all_owners or is_orphan(owners[name]))
    for name in names:
        remove(client, name)
    return names


def reap(cluster: str) -> None:
    """Wait for a line or end of file on standard input, then remove the cluster."""
    sys.stdin.buffer.readline()
    with engine() as client:
        remove(client, cluster)


if __name__ == "__main__":
    reap(sys.argv[1])
