"""Watchers in three clients receive every update exactly once across a failover.

The CLI represents the Go client. The fault hits the bucket's leader or the server that the watcher
is connected to. Recovery time is measured in the simulator tests, in virtual time.
"""

import asyncio
import itertools
import re
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from typing import Protocol

import nats
import pytest

from tests.support.client_builds import build_node
from tests.support.real_cluster import ConfiguredCluster, cluster
from tests.support.require import program, require
from tests.support.wait import HANG_S, eventually

pytestmark = pytest.mark.nats


@pytest.fixture(scope="module")
def servers() -> Iterator[ConfiguredCluster]:
    require("go")
    with cluster("kvcore") as found:
        yield found


class Watcher(Protocol):
    """A bucket watcher. `keys` lists the updated keys in the order received."""

    keys: list[str]

    def end(self) -> None: ...


class SubprocessWatcher:
    """A watcher subprocess that prints a key for each update."""

    def __init__(self, words: list[str], pattern: str) -> None:
        self.process = subprocess.Popen(
            words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        self.keys: list[str] = []
        self._pattern = pattern
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        with self.process.stdout as lines:
            for line in lines:
                self.keys += re.findall(self._pattern, line)

    def end(self) -> None:
        self.process.kill()
        self.process.wait(HANG_S)
        self._reader.join(HANG_S)


class NatsPyWatcher:
    """nats-py's `watchall`, in a loop and thread of its own."""

    def __init__(self, url: str, bucket: str) -> None:
        self.keys: list[str] = []
        self._loop = asyncio.new_event_loop()
        self._ended = asyncio.Event()
        self._thread = threading.Thread(
            target=self._loop.run_until_complete, args=[self._watch(url, bucket)]
        )
        self._thread.start()

    async def _watch(self, url: str, bucket: str) -> None:
        client = await nats.connect(url, error_cb=_ignore_error, reconnect_time_wait=0.1)
        watcher = await (await client.jetstream().key_value(bucket)).watchall()
        reading = asyncio.create_task(self._read(watcher))
        await self._ended.wait()
        reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)
        await client.close()

    async def _read(self, watcher) -> None:
        while True:
            entry = await watcher._updates.get()
            if entry is not None:
                self.keys.append(entry.key)

    def end(self) -> None:
        self._loop.call_soon_threadsafe(self._ended.set)
        self._thread.join(HANG_S)
        assert not self._thread.is_alive()
        self._loop.close()


async def _ignore_error(_: Exception) -> None:
    """Ignore connection errors, which the test causes on purpose."""


def by_cli(servers: ConfiguredCluster, at: str, bucket: str, *flags: str) -> Watcher:
    words = [program("nats"), "--server", servers.url(at), "--no-context", "kv", "watch", bucket]
    return SubprocessWatcher([*words, *flags], r"\bk\d+\b")


def by_nats_py(servers: ConfiguredCluster, at: str, bucket: str) -> Watcher:
    return NatsPyWatcher(servers.url(at), bucket)


def by_nats_js(servers: ConfiguredCluster, at: str, bucket: str, *flags: str) -> Watcher:
    require("node")
    words = [*build_node("follow.mjs"), servers.url(at), bucket, *flags]
    return SubprocessWatcher(words, r"^k\d+$")


CLIENTS = {"cli": by_cli, "nats-py": by_nats_py, "nats.js": by_nats_js}


def leader_of(servers: ConfiguredCluster, stream: str, at: str) -> str:
    info = servers.ask(at, f"STREAM.INFO.{stream}", within=2.0) or {}
    return str(info.get("cluster", {}).get("leader", ""))


def run_until_success(servers: ConfiguredCluster, *words: str, at: str = "") -> None:
    eventually(lambda: not servers.cli(*words, at=at, check=False).returncode)


def create_bucket(servers: ConfiguredCluster, bucket: str) -> list[str]:
    """Create a bucket with three replicas, and return its servers, the leader first."""
    servers.settled()
    run_until_success(servers, "kv", "add", bucket, "--replicas", "3")
    leader = eventually(lambda: leader_of(servers, f"KV_{bucket}", "n1"))
    return sorted(servers.names, key=lambda name: name != leader)


def wait_for_subscriber(servers: ConfiguredCluster, bucket: str, at: str) -> None:
    def is_bound() -> bool:
        reply = servers.ask(at, f"CONSUMER.LIST.KV_{bucket}", within=2.0) or {}
        return any(consumer.get("push_bound") for consumer in reply.get("consumers", ()))

    eventually(is_bound, what="the watch's subscription")


FAULTS = ("step-down", "leader's SIGKILL", "own server's SIGKILL")
DEFAULT_PAIRS = tuple(zip(FAULTS, CLIENTS, strict=True))  # the other pairs run in soaks


@pytest.mark.parametrize(
    ("how", "client"),
    [
        pytest.param(*pair, marks=() if pair in DEFAULT_PAIRS else pytest.mark.soak)
        for pair in itertools.product(FAULTS, CLIENTS)
    ],
)
def test_watcher_receives_every_update_once_across_failover(servers, how, client):
    bucket = f"w_{how[0]}_{client.replace('.', '_')}"
    stream = f"KV_{bucket}"
    leader, at, third = create_bucket(servers, bucket)
    killed = {"step-down": "", "leader's SIGKILL": leader}.get(how, at)
    watcher = CLIENTS[client](servers, at, bucket)
    acked: list[str] = []
    tries = itertools.count()

    def put() -> bool:
        key = f"k{next(tries)}"  # new key per attempt: a timeout is an unknown outcome
        done = servers.cli("kv", "put", bucket, key, "v", at=third, check=False)
        acked.extend([] if done.returncode else [key])
        return not done.returncode

    def shows_all() -> bool:
        return set(acked) <= set(watcher.keys)

    try:
        eventually(put)
        eventually(shows_all, what="the initial values")
        if killed:
            servers.kill(killed)
        else:
            servers.cli("stream", "cluster", "step-down", stream, at=third)
        for _ in range(5):
            eventually(put)
        eventually(shows_all, what=f"none missed of {acked}")
        eventually(put)
        eventually(shows_all, what=f"none missed of {acked}")
        twice = [key for key, count in Counter(watcher.keys).items() if count > 1]
        assert twice == [], "none twice"
        assert watcher.keys == sorted(watcher.keys, key=lambda key: int(key[1:])), "in order"
    finally:
        watcher.end()
        if killed:
            servers.start(killed)


@pytest.mark.parametrize("has_failover", [False, True])
@pytest.mark.parametrize("client", CLIENTS)
def test_watcher_receives_a_last_write_whose_delivery_was_lost(servers, client, has_failover):
    bucket = f"lost_{has_failover}_{client.replace('.', '_')}"
    leader, at, third = create_bucket(servers, bucket)
    watcher = CLIENTS[client](servers, at, bucket)
    try:
        wait_for_subscriber(servers, bucket, third)
        servers.pause(at)  # it will be killed with the delivery unread
        run_until_success(servers, "kv", "put", bucket, "k1", "v", at=third)
        if has_failover:
            servers.ask(third, f"STREAM.LEADER.STEPDOWN.KV_{bucket}")
            eventually(lambda: leader_of(servers, f"KV_{bucket}", leader))
        servers.kill(at)
        servers.start(at)
        eventually(lambda: "k1" in watcher.keys, what="the last write")
    finally:
        watcher.end()


@pytest.mark.parametrize("client", ["cli", "nats.js"])  # nats-py's `watch` has no such option
def test_step_down_replays_nothing_to_an_idle_updates_only_watcher(servers, client):
    bucket = f"updates_{client.replace('.', '_')}"
    leader, at, third = create_bucket(servers, bucket)
    run_until_success(servers, "kv", "put", bucket, "k0", "old")
    watcher = CLIENTS[client](servers, at, bucket, "--updates")
    try:
        wait_for_subscriber(servers, bucket, third)
        run_until_success(servers, "stream", "cluster", "step-down", f"KV_{bucket}")
        eventually(lambda: leader_of(servers, f"KV_{bucket}", third) not in ("", leader))
        run_until_success(servers, "kv", "put", bucket, "k1", "new")
        eventually(lambda: "k1" in watcher.keys, what="the update")
        assert "k0" not in watcher.keys
    finally:
        watcher.end()
