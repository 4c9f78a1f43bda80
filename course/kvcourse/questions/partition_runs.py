"""Run a story of two partitions, with writes that time out and are resent, on five servers."""

import asyncio
from collections.abc import Sequence
from itertools import permutations
from typing import NamedTuple

from nats.js import JetStreamContext
from nats.js.errors import APIError

from kvcore.cluster import BaseCluster, run_isolated
from kvcore.cluster.buckets import read_entries
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.structs import FrozenStruct
from kvcourse.questions.calls import REJECTED, Reply
from kvcourse.questions.raft_runs import NAMES

FIRST_VALUE, QUORUM = 10, 3
PUT, PUT_WITH_ID, UPDATE = "put", "put with an ID", "update"
_BUCKET, _KEY = "prices", "tea"
_SUBJECT = f"$KV.{_BUCKET}.{_KEY}"
_WRONG_LAST_SEQUENCE = 10071
_TIMEOUT_SECONDS = 0.7  # longer than an election timeout
_POLL_SECONDS, _MAX_POLLS = 0.05, 1000


class Write(FrozenStruct):
    """A client's request. An update expects revision `last`, or else the one after the heal."""

    client: str
    server: str
    method: str
    value: int
    last: int | None = 1


class Story(FrozenStruct):
    """What happens to a bucket with one value."""

    leader: str
    groups: tuple[tuple[str, ...], ...]  # of the first partition; the leader's is first
    inside: Write  # sent in the leader's group
    outside: Write  # sent in another
    majority: tuple[str, ...]  # connected during the second partition
    after_heal: tuple[Write, ...]


class Ending(NamedTuple):
    """The value during the second partition, and the results after the heal."""

    value: int
    replies: list[Reply]
    history: list[int]


def simulate_story(story: Story, favorite: str) -> Ending:
    """Return the ending in which `favorite` leads the second partition, if any timing lets it."""
    return run_isolated(lambda it: run_story(it, story, favorite), seed=1, servers=len(NAMES))


async def run_story(
    cluster: BaseCluster, story: Story, favorite: str = "", timeout: float = _TIMEOUT_SECONDS
) -> Ending:
    """Run the story. Clients wait for `timeout` seconds, and so does each partition at least."""
    assert isinstance(cluster, SimulatedCluster)
    connections = {name: await cluster.connect(server=name) for name in NAMES}
    clients = {name: it.jetstream() for name, it in connections.items()}
    kv = await clients["n1"].create_key_value(bucket=_BUCKET, replicas=len(NAMES), history=10)
    await cluster.move_leader(_BUCKET, story.leader)
    await _settle(cluster, NAMES)
    await kv.put(_KEY, b"%d" % FIRST_VALUE)
    await _settle(cluster, NAMES)

    await cluster.partition(*story.groups)
    timed = {name: it.jetstream(timeout=timeout) for name, it in connections.items()}
    await asyncio.gather(*(_send(timed[it.server], it) for it in (story.inside, story.outside)))
    for group in story.groups:
        await _settle(cluster, group)

    groups = story.majority, *([name] for name in NAMES if name not in story.majority)
    await cluster.partition(*groups)
    if favorite:  # only its links work, so no other server can get three votes
        for link in permutations([name for name in story.majority if name != favorite], 2):
            await cluster.cut(*link)
    await asyncio.sleep(timeout)
    await cluster.heal()  # the only way to undo a cut; no time passes before the next line
    await cluster.partition(*groups)
    (leader,) = await _settle(cluster, story.majority)
    latest = await clients[leader].get_last_msg(f"KV_{_BUCKET}", _SUBJECT)

    await cluster.heal()
    await _settle(cluster, NAMES)
    await asyncio.sleep(timeout / 5)  # until each server can forward requests again
    replies = [await _send(clients[it.server], it, latest.seq) for it in story.after_heal]
    entries = await read_entries(clients[leader], _BUCKET, cluster.now())
    return Ending(int(latest.data), replies, [int(it.value) for it in entries])


async def _send(js: JetStreamContext, write: Write, latest: int = 0) -> Reply:
    headers = {
        PUT: None,
        PUT_WITH_ID: {"Nats-Msg-Id": write.client},
        UPDATE: {"Nats-Expected-Last-Subject-Sequence": str(write.last or latest)},
    }[write.method]
    try:
        return int((await js.publish(_SUBJECT, b"%d" % write.value, headers=headers)).seq)
    except TimeoutError:
        return None
    except APIError as error:
        if error.err_code != _WRONG_LAST_SEQUENCE:
            raise
        return REJECTED


async def _settle(cluster: SimulatedCluster, group: Sequence[str]) -> list[str]:
    """Wait until a minority has no leader, or a majority has one and equal logs. Return it."""
    for _ in range(_MAX_POLLS):
        views = [it for it in cluster.views(_BUCKET) if it.server in group]
        leaders = [it.server for it in views if it.role == "leader"]
        states = {(it.term, index) for it in views for index in (it.last_index, it.applied)}
        is_settled = len(leaders) == len(states) == 1 if len(group) >= QUORUM else not leaders
        if is_settled:
            return leaders
        await asyncio.sleep(_POLL_SECONDS)
    raise TimeoutError(f"{', '.join(group)} don't agree on a leader and a log")
