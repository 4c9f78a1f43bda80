"""Query a bucket's replicas, transfer its leadership and remove servers through the JetStream API.

Each stream is a Raft group, whose leader lists the replicas in the `cluster` field of STREAM.INFO.
During a partition, servers may report different leaders. The replies carry no term to break the
tie, so the leader that the most servers report is used.
"""

import asyncio
import json
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any, Protocol

from nats.aio.client import Client
from nats.errors import Error as NatsError

from kvcore.jetstream.errors import SERVER_NOT_MEMBER, SYSTEM_UNAVAILABLE
from kvcore.structs import FrozenStruct

INTERNAL_CLIENT = "kvcore-lab"  # hidden from `Cluster.operations` and the player
_REQUEST_SECONDS = 2.0
_REMOVAL_SECONDS = 30.0
_RETRY_SECONDS = 0.1


class Connectable(Protocol):
    """The cluster interface needed to query leaders and replicas."""

    login: dict[str, Any]

    @property
    def urls(self) -> list[str]:
        """The client URL of each server."""

    async def connect(self, **options: Any) -> Client:
        """Return a connected nats-py client."""


class ReplicaStatus(FrozenStruct):
    """The status of one replica, as reported by the bucket's leader."""

    server: str
    is_leader: bool = False
    is_current: bool = True
    lag: int = 0  # entries behind the leader
    is_offline: bool = False

    def __repr__(self) -> str:
        if self.is_leader:
            return f"{self.server} leader"
        if self.is_offline:
            return f"{self.server} offline"
        return f"{self.server} {'current' if self.is_current else f'{self.lag} behind'}"


async def find_leader(cluster: Connectable, bucket: str) -> str:
    """Return the leader that the most servers report, or "" if there is none or a tie.

    All servers are queried, because a partitioned one may report a stale leader, or none.
    """
    replies = asyncio.gather(*(_query_leader(cluster, url, bucket) for url in cluster.urls))
    counts = Counter(name for name in await replies if name).most_common(2)
    is_tie = len(counts) > 1 and counts[0][1] == counts[1][1]
    return "" if is_tie or not counts else counts[0][0]


async def _query_leader(cluster: Connectable, url: str, bucket: str) -> str:
    """Return the leader according to one server, or "" if it has none or does not reply."""
    try:
        async with connect_briefly(cluster, servers=[url], allow_reconnect=False) as client:
            return str((await _fetch_cluster_info(client, bucket)).get("leader") or "")
    except (NatsError, OSError, RuntimeError):
        return ""


async def list_replicas(cluster: Connectable, bucket: str) -> list[ReplicaStatus]:
    """Return the status of a bucket's replicas, sorted by server name."""
    async with connect_briefly(cluster) as client:
        info = await _fetch_cluster_info(client, bucket)
    statuses = [
        ReplicaStatus(
            server=replica["name"],
            is_current=bool(replica.get("current")),
            lag=int(replica.get("lag", 0)),
            is_offline=bool(replica.get("offline")),
        )
        for replica in info.get("replicas") or ()
    ]
    if info.get("leader"):
        statuses.append(ReplicaStatus(info["leader"], is_leader=True))
    return sorted(statuses, key=lambda replica: replica.server)


async def step_down(cluster: Connectable, bucket: str, to: str = "") -> None:
    """Request a leadership transfer; raise RuntimeError if the server rejects it."""
    body = json.dumps({"placement": {"preferred": to}}).encode() if to else b""
    async with connect_briefly(cluster) as client:
        await _request(client, f"$JS.API.STREAM.LEADER.STEPDOWN.KV_{bucket}", body)


async def remove_server(cluster: Connectable, name: str) -> None:
    """Remove a server from a kvcore cluster, retrying while the meta group has no leader."""
    if len(cluster.urls) == 1:
        raise ValueError("a standalone server has no cluster to leave")
    body = json.dumps({"peer": name}).encode()
    clock = asyncio.get_running_loop().time
    deadline = clock() + _REMOVAL_SECONDS
    while clock() < deadline:
        with suppress(NatsError, OSError):
            async with connect_briefly(cluster) as client:
                reply = await client.request("$JS.API.SERVER.REMOVE", body, _REQUEST_SECONDS)
            error = json.loads(reply.data).get("error")
            # An earlier attempt may have succeeded without a reply.
            if error is None or error["err_code"] == SERVER_NOT_MEMBER.err_code:
                return
            if error["err_code"] != SYSTEM_UNAVAILABLE.err_code:
                raise RuntimeError(error["description"])
        await asyncio.sleep(_RETRY_SECONDS)
    raise TimeoutError(
        f"The removal of {name} was not confirmed. A membership change needs a majority of the "
        "cluster's servers."
    )


async def _fetch_cluster_info(client: Client, bucket: str) -> dict[str, Any]:
    reply = await _request(client, f"$JS.API.STREAM.INFO.KV_{bucket}", b"")
    cluster_info: dict[str, Any] = reply.get("cluster") or {}
    return cluster_info


async def _request(client: Client, subject: str, body: bytes) -> dict[str, Any]:
    message = await client.request(subject, body, timeout=_REQUEST_SECONDS)
    if not message.data:  # a status without a body: no responders
        raise RuntimeError(f"no responders for {subject}")
    reply: dict[str, Any] = json.loads(message.data)
    if "error" in reply:
        raise RuntimeError(reply["error"].get("description", "refused"))
    return reply


@asynccontextmanager
async def connect_briefly(cluster: Connectable, **options: Any) -> AsyncIterator[Client]:
    """Yield a temporary client, whose requests are not listed in `Cluster.operations`."""
    client = await cluster.connect(
        name=INTERNAL_CLIENT, max_reconnect_attempts=1, **cluster.login, **options
    )
    try:
        yield client
    finally:
        await client.close()
