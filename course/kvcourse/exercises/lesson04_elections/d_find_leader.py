"""04d: compare the learner's `leader_of` with the simulator's actual leader.

Server names are random, so they can't be hard-coded. The same client asks again after a
leadership transfer, after a leader crash and after the quorum is lost.
"""

import asyncio
import contextlib
import json
from collections.abc import Iterable
from functools import partial
from random import Random
from typing import Any

from nats.aio.client import Client
from nats.errors import Error
from nats.errors import Error as NatsError

from kvcore.cluster import BaseCluster, Cluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, not_yet, passed, short_repr
from kvcore.lab.checks.simulated_check import call_answer, in_simulation
from kvcore.lab.diagrams.cluster_diagrams import group_servers
from kvcore.viz.servercard import state_cards

NAMES = ("ash", "birch", "cedar", "elm", "fir", "hazel", "larch", "maple", "oak", "pine")
SERVERS_COUNT = 5
DECOY_BUCKET = "audit"
_SETTLE_SECONDS = 0.05
_WAIT_SECONDS = 5.0


@exercise(
    "04d",
    names=("leader_of",),
    seeds=2,
    hints=(
        "A bucket is a stream. What does a request for the stream's information return besides message counts?",
        "The STREAM.INFO reply for KV_<bucket> has a `cluster` object with a `leader` field. Send the request on every call. If the reply is an error, return None.",
        "reply = json.loads((await nc.request('$JS.API.STREAM.INFO.KV_' + bucket, timeout=2)).data); return reply.get('cluster', {}).get('leader') or None; and on nats.errors.Error return None.",
    ),
    wrong={
        "hard_coded_name": "That is not one of this bucket's servers. Which request returns their names?",
        "returns_connected_server": "That is the server your client is connected to. It forwards your requests, but does it lead this bucket?",
        "queries_wrong_stream": "That server leads another bucket. Each bucket has its own leader: which stream did you ask about?",
        "returns_follower": "That server is a follower. Which field names its leader?",
        "caches_leader": "That server was the leader earlier. Do you query the cluster on every call?",
        "mishandles_no_leader": "Without a quorum there is no leader, and the request fails. What should your function return?",
        "misses_leader": "The bucket has a leader, but you returned none. Do you send your request through `nc`?",
        "returns_former_leader": "You returned a leader although a majority is down. Where did that name come from?",
    },
    compare="One solution sends the API request and parses the JSON; the other uses nats-py. Neither caches the result, because the leader can change at any time.",
)
def check(leader_of: Any, seeds: Iterable[int]) -> Verdict:
    """Check `leader_of` in a new cluster for each seed."""
    for seed in seeds:
        names = Random(f"{seed}/names").sample(NAMES, SERVERS_COUNT)
        verdict = in_simulation(
            _check_failovers, leader_of, seed=seed, servers=SERVERS_COUNT, names=names
        )
        if verdict is not None:
            return verdict
    return passed("correct initially and after a leadership transfer, a crash and quorum loss")


async def _check_failovers(cluster: BaseCluster, leader_of: Any, seed: int) -> Verdict | None:
    assert isinstance(cluster, SimulatedCluster)
    bucket = Random(f"{seed}/bucket").choice(("flags", "routes", "limits"))
    group, simulation = f"KV_{bucket}", cluster.simulation
    admin = await cluster.connect()
    await admin.jetstream().create_key_value(bucket=bucket, replicas=3)
    client = await _connect_to_non_replica(cluster, group)
    members = {view.server for view in simulation.views(group)}
    await _create_decoy(cluster, admin, members | {_server_of(client)})
    trace: list[str] = []
    former_leaders: list[str] = []
    for stage in ("at first", "after a leadership transfer", "after a leader crash"):
        old = simulation.leader(group)
        if stage == "after a leadership transfer":
            simulation.step_down(group)
        elif stage == "after a leader crash":
            await cluster.crash(old)
        await _wait_for_new_leader(cluster, client, group, "" if stage == "at first" else old)
        leader = simulation.leader(group)
        actual = await call_answer(leader_of, client, bucket)
        trace.append(f"{stage}: {leader} leads {bucket}, leader_of returned {short_repr(actual)}")
        if actual != leader:
            hint = _choose_hint(cluster, client, group, actual, former_leaders)
            return not_yet(
                f"{stage}, leader_of(nc, {bucket!r}) is {short_repr(actual)}",
                f"{leader!r}, the current leader",
                seed=seed,
                hint=hint,
                trace=trace,
                diagram=partial(state_cards, group_servers(cluster, bucket)),
            )
        former_leaders.append(leader)
    return await _check_without_quorum(cluster, client, bucket, (leader_of, seed, trace))


async def _create_decoy(cluster: SimulatedCluster, admin: Client, excluded: set[str]) -> None:
    """Create a bucket that is listed first and whose leader is not in `excluded`."""
    await admin.jetstream().create_key_value(bucket=DECOY_BUCKET, replicas=SERVERS_COUNT)
    free = next(server.name for server in cluster.servers if server.name not in excluded)
    while (leader := cluster.simulation.leader(f"KV_{DECOY_BUCKET}")) != free:
        if leader:
            await cluster.step_down(DECOY_BUCKET, free)
        await asyncio.sleep(_SETTLE_SECONDS)


async def _connect_to_non_replica(cluster: SimulatedCluster, group: str) -> Client:
    """Connect to a server that holds no replica of the group."""
    members = [view.server for view in cluster.simulation.views(group)]
    ordered = sorted(cluster.servers, key=lambda server: server.name in members)
    return await cluster.connect(
        servers=[server.url for server in ordered],
        dont_randomize=True,
        reconnect_time_wait=0.05,
        max_reconnect_attempts=-1,
    )


def _server_of(client: Client) -> str:
    url = client.connected_url
    return (url.hostname or "") if url is not None else ""


async def _check_without_quorum(
    cluster: SimulatedCluster, client: Client, bucket: str, case: tuple[Any, int, list[str]]
) -> Verdict | None:
    """Check that `leader_of` returns None while two of three replicas are down."""
    leader_of, seed, trace = case
    await cluster.crash(cluster.simulation.leader(f"KV_{bucket}"))
    await asyncio.sleep(2.0)
    try:
        actual = await call_answer(leader_of, client, bucket)
    except (NatsError, KeyError, TypeError, AttributeError, TimeoutError) as error:
        observed, hint = f"raised {type(error).__name__}", "mishandles_no_leader"
    else:
        if actual is None:
            return None
        observed, hint = (
            f"is {short_repr(actual)}",
            "returns_former_leader" if actual else "mishandles_no_leader",
        )
    return not_yet(
        f"two of three replicas are down, and leader_of(nc, {bucket!r}) {observed}",
        "None while there is no leader",
        seed=seed,
        hint=hint,
        trace=[*trace, "two of three replicas are down: no leader"],
        diagram=partial(state_cards, group_servers(cluster, bucket)),
    )


def _choose_hint(
    cluster: SimulatedCluster, client: Client, group: str, actual: object, former_leaders: list[str]
) -> str:
    simulation = cluster.simulation
    if actual in former_leaders:
        return "caches_leader"
    if actual == simulation.leader(f"KV_{DECOY_BUCKET}"):
        return "queries_wrong_stream"
    if not isinstance(actual, str) or actual not in simulation.hosts:
        return "hard_coded_name" if actual else "misses_leader"
    if actual == _server_of(client):
        return "returns_connected_server"
    return (
        "returns_follower"
        if any(view.server == actual for view in simulation.views(group))
        else "hard_coded_name"
    )


async def _wait_for_new_leader(
    cluster: SimulatedCluster, client: Client, group: str, old: str
) -> None:
    """Wait until the leader is not `old` and the client is connected."""
    simulation = cluster.simulation
    waited = 0.0
    while waited < _WAIT_SECONDS:
        await asyncio.sleep(_SETTLE_SECONDS)
        waited += _SETTLE_SECONDS
        if simulation.leader(group) not in ("", old) and client.is_connected:
            break
    await asyncio.sleep(1.0)


# Solutions, which `reveal` prints.


@solution
async def leader_of_by_subject(nc, bucket):
    """Send the API request and parse the JSON reply."""
    try:
        reply = await nc.request(f"$JS.API.STREAM.INFO.KV_{bucket}", b"", timeout=2)
    except Error:
        return None
    answer = json.loads(reply.data)
    return answer.get("cluster", {}).get("leader") or None


@solution
async def leader_of_by_nats_py(nc, bucket):
    """Use nats-py's stream_info, which raises on an error reply."""
    try:
        info = await nc.jetstream().stream_info(f"KV_{bucket}")
    except Error:
        return None
    return info.cluster.leader if info.cluster else None


# Wrong answers, which test the check.


async def _fetch_info(nc, bucket):
    reply = await nc.request(f"$JS.API.STREAM.INFO.KV_{bucket}", b"", timeout=2)
    return json.loads(reply.data)


@wrong_answer(hint="hard_coded_name")
async def leader_of_hard_coded_name(nc, bucket):
    return "n1"


@wrong_answer(hint="returns_connected_server")
async def leader_of_connected_server(nc, bucket):
    return nc.connected_url.hostname


@wrong_answer(hint="returns_follower")
async def leader_of_returns_follower(nc, bucket):
    return (await _fetch_info(nc, bucket))["cluster"]["replicas"][0]["name"]


@wrong_answer(hint="queries_wrong_stream")
async def leader_of_first_stream(nc, bucket):
    reply = await nc.request("$JS.API.STREAM.LIST", b"", timeout=2)
    return json.loads(reply.data)["streams"][0]["cluster"]["leader"]


_LEADER_CACHE: dict[int, str] = {}


@wrong_answer(hint="caches_leader")
async def leader_of_caches_first_leader(nc, bucket):
    if id(nc) not in _LEADER_CACHE:
        _LEADER_CACHE.clear()
        _LEADER_CACHE[id(nc)] = (await _fetch_info(nc, bucket))["cluster"]["leader"]
    return _LEADER_CACHE[id(nc)]


@wrong_answer(hint="mishandles_no_leader")
async def leader_of_raises_without_leader(nc, bucket):
    return (await _fetch_info(nc, bucket))["cluster"]["leader"]


@wrong_answer(hint="mishandles_no_leader")
async def leader_of_returns_empty_string(nc, bucket):
    try:
        return (await _fetch_info(nc, bucket))["cluster"]["leader"]
    except (Error, KeyError):
        return ""


@wrong_answer(hint="misses_leader")
async def leader_of_another_cluster(nc, bucket):
    other = Cluster.sim(servers=3, seed=1)
    await other.crash("n1")  # otherwise leader() would report the missing bucket
    return await other.leader(bucket)


@wrong_answer(hint="misses_leader")
async def leader_of_always_none(nc, bucket):
    return None


@wrong_answer(hint="returns_former_leader")
async def leader_of_returns_former_leader(nc, bucket):
    with contextlib.suppress(Error, KeyError):
        _LEADER_CACHE[0] = (await _fetch_info(nc, bucket))["cluster"]["leader"]
    return _LEADER_CACHE[0]
