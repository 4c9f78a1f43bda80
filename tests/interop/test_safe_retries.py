"""The retries that the course recommends report the true outcome on five nats-servers.

The bucket has three replicas. With two of them paused, the meta group still has a majority, so
`history()` can succeed while a write is uncommitted.
"""

import asyncio
from functools import partial

import nats
import pytest
from nats.js.errors import KeyWrongLastSequenceError, NoStreamResponseError

from kvcourse.exercises.lesson06_partitions.scenarios import entries_of
from tests.support.polling import poll
from tests.support.real_cluster import cluster
from tests.support.safe_retries import VALUE, load_retries
from tests.support.wait import HANG_S, eventually

pytestmark = [pytest.mark.nats, pytest.mark.serial, pytest.mark.repeat]

# A random replica serves each history, so some calls wait for a paused one. Each history also
# leaves a consumer behind, and many more calls would reach the stream's limit of 1,000.
CALLS_PER_WRITER = 5


class Writer:
    """A function under test, and how far the fastest of its calls has come."""

    def __init__(self, name, write):
        self.name, self.write = name, write
        self.rejected = asyncio.Event()
        self.read_after_rejection = asyncio.Event()


class PrivateKey:
    """A bucket handle that redirects one call to its own key, and reports the call's progress."""

    def __init__(self, kv, writer, number):
        self.kv, self.writer, self.key = kv, writer, f"{writer.name}.{number}"
        self._was_rejected = False

    async def update(self, _key, value, last):
        try:
            return await self.kv.update(self.key, value, last=last)
        except KeyWrongLastSequenceError:
            self._was_rejected = True
            self.writer.rejected.set()
            raise
        except NoStreamResponseError:  # the leader has stepped down, so no rejection will follow
            self.writer.rejected.set()
            self.writer.read_after_rejection.set()
            raise

    async def get(self, _key):
        return await self.kv.get(self.key)

    async def history(self, _key):
        entries = await self.kv.history(self.key)
        if self._was_rejected:
            self.writer.read_after_rejection.set()
        return entries


@pytest.fixture
def writers(monkeypatch):
    return [Writer(name, write) for name, write in load_retries(monkeypatch).items()]


async def create_bucket(servers):
    """Create the bucket, and return its leader and followers."""
    async with await nats.connect(servers.url("n1")) as client:
        js = client.jetstream()
        await poll(partial(js.create_key_value, bucket="b", replicas=3, history=9))
        info = await poll(partial(js.stream_info, "KV_b"), until=lambda info: info.cluster.leader)
        return info.cluster.leader, [replica.name for replica in info.cluster.replicas]


def try_to_lead_meta_group(servers, name):
    if servers.settled() != name:
        servers.ask(name, "META.LEADER.STEPDOWN", {"placement": {"preferred": name}}, user="sys")
    return servers.settled() == name


async def stall_until_history_is_read(_servers, _leader, writers):
    for writer in writers:
        await writer.read_after_rejection.wait()


async def kill_leader_with_uncommitted_writes(servers, leader, writers):
    for writer in writers:
        await writer.rejected.wait()
    servers.kill(leader)


async def find_stored_revisions(kv, key):
    """Return the revisions of `VALUE`. A final put shows when the history is complete."""
    last = await poll(partial(kv.put, key, b"last"))
    entries = await poll(
        partial(entries_of, kv, key), until=lambda found: found and found[-1].revision >= last
    )
    return [entry.revision for entry in entries if entry.value == VALUE]


@pytest.mark.parametrize(
    "fault", [stall_until_history_is_read, kill_leader_with_uncommitted_writes]
)
def test_retry_stores_once_and_returns_that_revision(writers, fault):
    async def write_during_fault():
        async with await nats.connect(servers.url(bystander)) as client, asyncio.timeout(HANG_S):
            kv = await poll(partial(client.jetstream(timeout=0.5).key_value, "b"))
            keys = [
                PrivateKey(kv, writer, n) for writer in writers for n in range(CALLS_PER_WRITER)
            ]
            revisions = {key: await poll(partial(kv.put, key.key, b"old")) for key in keys}
            servers.pause(*followers)
            calls = (key.writer.write(key, revision=revisions[key]) for key in keys)
            running = asyncio.gather(*calls, return_exceptions=True)
            await fault(servers, leader, writers)
            servers.resume(*followers)
            results = await running
            stored = await asyncio.gather(*(find_stored_revisions(kv, key.key) for key in keys))
            return zip(keys, results, stored, strict=True)

    with cluster("nats-server", 5) as servers:
        leader, followers = asyncio.run(create_bucket(servers))
        bystander = min(set(servers.names) - {leader, *followers})
        eventually(partial(try_to_lead_meta_group, servers, bystander))
        wrong = [
            f"{key.key} returned {result!r}, and was stored at {stored}"
            for key, result, stored in asyncio.run(write_during_fault())
            if [result] != stored
        ]
    assert not wrong, "\n".join(wrong)
