"""The recorded replies of exercise 18a match a real nats-server.

`record` reproduces the seven situations. Its result, as JSON, is the content of
course/kvcourse/exercises/lesson18_real_nats/answers.json.
"""

import asyncio
import json

import pytest
from nats.errors import Error as NatsError

from kvcore.cluster import Cluster
from kvcore.cluster.remote import run_and_close
from kvcourse.exercises.lesson18_real_nats import a_replica_health
from tests.support.require import require

UP = (True, False)  # current, offline
SITUATIONS = (  # method, label, and the follower's status immediately and after 10 s
    ("kill", "killed", UP, (False, False)),
    ("stop", "stopped", (True, True), (False, True)),
)
LONGEST_SECONDS = 120


async def streams(cluster, **copies):
    """Create one stream per name, alternating between discard policies "new" and "old"."""
    client = await cluster.connect()
    for number, (name, count) in enumerate(copies.items()):
        config = {"num_replicas": count, "discard": ("new", "old")[number % 2]}
        while True:
            try:
                await client.jetstream().add_stream(
                    name=f"KV_{name}", subjects=[f"$KV.{name}.>"], max_msgs_per_subject=1, **config
                )
                break
            except NatsError:  # an election is in progress
                await asyncio.sleep(0.2)

    return make_info_requester(client)


def make_info_requester(client):
    """Return a function that requests stream info, retrying until it gets a reply."""

    async def info(name):
        async with asyncio.timeout(LONGEST_SECONDS):
            while True:
                try:
                    reply = await client.request(f"$JS.API.STREAM.INFO.KV_{name}", timeout=1)
                    return reply.data.decode()
                except NatsError:  # no reply during an election
                    await asyncio.sleep(0.1)

    return info


async def record(alone, three):
    """Return the STREAM.INFO reply for each situation."""
    info = await streams(alone, flags=1, desk=1)
    replies = {"a lone server": await info("desk")}
    info = await streams(three, desk=1, routes=3, flags=3)
    replies["three servers, one copy asked for"] = await info("desk")
    leads = {json.loads(await info(name))["cluster"]["leader"] for name in ("routes", "flags")}
    down = next(each for each in three.members if each.name not in leads)
    stay = [each.url for each in three.servers if each.name != down.name]
    info = make_info_requester(await three.connect(servers=stay))
    for method, verb, at_first, later in SITUATIONS:
        for name in ("routes", "flags"):
            replies["three servers, all up"] = await answer(info, name, UP)
        getattr(down, method)()
        replies[f"a server was just {verb}"] = await answer(info, "routes", at_first)
        replies[f"a server was {verb} a while ago"] = await answer(info, "flags", later)
        await three.restart(down.name)
    return replies


async def answer(info, name, one):
    """Return the first reply in which one follower has status `one` and the other is up."""
    async with asyncio.timeout(LONGEST_SECONDS):
        while followers(reply := await info(name)) != sorted((one, UP)):
            await asyncio.sleep(0.1)
    return reply


def followers(reply):
    """Return the followers' sorted (current, offline) pairs."""
    others = json.loads(reply).get("cluster", {}).get("replicas", [])
    return sorted((each["current"], each.get("offline", False)) for each in others)


def record_on_new_servers():
    """Run `record` on temporary servers."""

    async def main():
        alone, three = Cluster.nats_processes(1), Cluster.nats_processes(3, auxiliary=True)
        try:
            return await record(alone, three)
        finally:
            alone.close()
            three.close()

    return asyncio.run(run_and_close(main))


@pytest.mark.nats
@pytest.mark.slow
@pytest.mark.repeat
def test_recorded_replica_status_matches_nats_server():
    require("go")
    recorded = a_replica_health.load_replies()
    replies = record_on_new_servers()
    assert {each: followers(replies[each]) for each in replies} == {
        each: followers(recorded[each]) for each in recorded
    }
