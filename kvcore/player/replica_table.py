"""What `player` shows for real servers, which have no trace to animate."""

import asyncio
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from html import escape
from pathlib import Path
from typing import Any, TypeAlias

from nats.aio.client import Client
from nats.errors import Error as NatsError

from kvcore.cluster import NotSupportedError
from kvcore.cluster.remote import RealCluster
from kvcore.cluster.replicas import INTERNAL_CLIENT, fetch_bucket_names, fetch_replicas
from kvcore.viz.figure import Table
from kvcore.viz.palette import stylesheet

_NEEDS_SIMULATOR = "The animation needs the simulator: open the cluster with Cluster.sim()."
_ERRORS = (NatsError, OSError, RuntimeError)

BucketStates: TypeAlias = dict[str, dict[str, str]]  # by bucket and server; empty without a leader


class ReplicaTable:
    """A Jupyter display object with the current state of one bucket's replicas, or of all."""

    def __init__(self, cluster: RealCluster, bucket: str = "") -> None:
        if cluster.is_closed:
            raise ValueError("this cluster is closed: open it again")
        with ThreadPoolExecutor(1) as thread:  # the caller blocks the kernel's event loop
            states = thread.submit(asyncio.run, _fetch_states(cluster, bucket)).result()
        statuses = {card.name: card.status for card in cluster.servers}
        servers = {server for replicas in states.values() for server in replicas}
        servers |= {name for name, status in statuses.items() if status != "elsewhere"}
        self._table = Table(
            ("server", "state", *(f"replica of {name}" for name in states)),
            tuple(
                (name, statuses.get(name, "unknown"), *(of.get(name, "") for of in states.values()))
                for name in sorted(servers)
            ),
        )
        problems = [f"No leader answers for {name}." for name, of in states.items() if not of]
        if not states:
            problems.append("No server reports a bucket.")
        self._note = " ".join([*problems, _NEEDS_SIMULATOR])

    def save(self, _path: str | Path, _title: str = "") -> None:
        """Raise NotSupportedError, because there is no recording to save."""
        raise NotSupportedError(_NEEDS_SIMULATOR)

    def __repr__(self) -> str:
        return f"{self._table.text()}\n{self._note}"

    def _repr_html_(self) -> str:
        content = f"{self._table.html()}<p>{escape(self._note)}</p>"
        return f'<div class="kv"><style>{stylesheet()}</style>{content}</div>'


async def _fetch_states(cluster: RealCluster, bucket: str) -> BucketStates:
    """Ask one server after another, since one on the minority side knows of no leader."""
    states: BucketStates = {bucket: {}} if bucket else {}
    for url in [card.url for card in cluster.servers if card.status in ("up", "elsewhere")]:
        with suppress(*_ERRORS):
            async with _connect(url, cluster.login) as client:
                for name in list(states) or await fetch_bucket_names(client):
                    states.setdefault(name, {})
                    with suppress(*_ERRORS):
                        replicas = await fetch_replicas(client, name)
                        if any(replica.is_leader for replica in replicas):
                            states[name] = {each.server: each.state for each in replicas}
                if all(states.values()):
                    break
    return states


@asynccontextmanager
async def _connect(url: str, login: dict[str, Any]) -> AsyncIterator[Client]:
    client = Client()
    try:
        await client.connect(
            url, name=INTERNAL_CLIENT, allow_reconnect=False, error_cb=_ignore_error, **login
        )
        yield client
    finally:
        if client._transport is not None:  # noqa: SLF001 - a failed handshake leaves it open
            await client.close()


async def _ignore_error(_error: Exception) -> None:
    """Replace nats-py's error callback, which would log a traceback."""
