"""Fault injection and core NATS routing in a cluster of real processes."""

import asyncio
import json
import subprocess
import sys
from contextlib import closing, suppress
from unittest.mock import Mock

import nats
import psutil
import pytest

from kvcore.cluster.credentials import Credentials
from kvcore.cluster.local.process_group import ProcessGroup
from kvcore.lab import Cluster
from tests.support.raw_client import RawClient
from tests.support.require import require
from tests.support.servers import is_running
from tests.support.wait import HANG_S, eventually

pytestmark = pytest.mark.slow


@pytest.fixture
def three():
    cluster = Cluster.processes(3)
    yield cluster
    cluster.close()


def run(cluster, main):
    """Run `main`, then close its clients."""

    async def to_the_end():
        try:
            await main()
        finally:
            for client in cluster.clients:
                await client.close()

    asyncio.run(to_the_end())


async def connect_to(cluster, name, **options):
    """Connect a client to the named server."""
    url = next(server.url for server in cluster.servers if server.name == name)
    return await cluster.connect(servers=[url], name=name, **options)


@pytest.mark.parametrize(
    "backend", ["processes", pytest.param("nats_processes", marks=pytest.mark.nats)]
)
def test_other_users_can_neither_connect_nor_read_the_secrets(backend):
    if backend == "nats_processes":
        require("go")
    with closing(getattr(Cluster, backend)(3)) as cluster:
        for member in cluster.members:
            with RawClient(member.port) as wire:
                wire.send(b"CONNECT {}\r\nPING\r\n")
                wire.until("-ERR 'Authorization Violation'")
            config = member.directory / "server.conf"
            assert config.stat().st_mode & 0o777 == 0o600
            settings = json.loads(config.read_bytes())
            command_line = " ".join(psutil.Process(member.pid).cmdline())
            for block in (settings, settings["cluster"]):
                assert block["authorization"]["password"] not in command_line


def test_flags_cannot_replace_the_generated_credentials():
    with pytest.raises(ValueError, match=r"^--pass would replace"):
        Cluster.processes(1, flags=["--pass=secret"])


async def is_delivered(one, other, subject) -> bool:
    """Whether a message published by one client reaches the other soon."""
    subscription = await other.subscribe(subject)
    try:
        await other.flush(timeout=1)
    except nats.errors.Error:  # the client is reconnecting
        return False
    try:
        for _ in range(40):
            await one.publish(subject, b"x")
            try:
                await subscription.next_msg(timeout=0.05)
            except nats.errors.TimeoutError:
                continue
            return True
        return False
    finally:
        await subscription.unsubscribe()


async def until(condition, within=HANG_S):
    async with asyncio.timeout(within):
        while not await condition():
            await asyncio.sleep(0.01)


def test_partition_drops_messages_without_closing_connections(three):
    async def main():
        one, two, third = [await connect_to(three, name) for name in ("n1", "n2", "n3")]
        await until(lambda: is_delivered(one, two, "before"))
        await three.partition(["n1"])
        assert not await is_delivered(one, two, "cut")
        assert not await is_delivered(third, one, "cut.back")
        await until(lambda: is_delivered(two, third, "rest"))
        assert one.is_connected  # packets are dropped; the connection stays open
        assert one.stats["reconnects"] == 0
        await three.heal()
        await until(lambda: is_delivered(one, two, "healed"))
        await until(lambda: is_delivered(third, one, "healed.back"))

    run(three, main)


def test_leader_is_reported_by_majority_during_partition(three):
    async def main():
        client = await three.connect()
        await client.jetstream().create_key_value(bucket="b", replicas=3)

        async def is_first():
            with suppress(RuntimeError):  # not every server knows the leader at once
                await three.step_down("b", "n1")
            return await three.leader("b") == "n1"

        async def is_another():
            return await three.leader("b") in {"n2", "n3"}

        await until(is_first)
        await three.partition(["n1"], ["n2", "n3"])
        await until(is_another)
        await three.heal()

    run(three, main)


def test_partition_isolates_named_client(three):
    async def main():
        one = await connect_to(three, "n1", max_reconnect_attempts=-1, reconnect_time_wait=0.05)
        other = await connect_to(three, "n2")
        await until(lambda: is_delivered(other, one, "before"))
        apart = await three.connect(servers=[three.urls[1]], name="ann", reconnect_time_wait=0.05)
        await three.partition(["n1", "n2", "n3"], ["ann"])
        with pytest.raises(nats.errors.TimeoutError):
            await apart.flush(timeout=1)
        await until(lambda: is_delivered(other, one, "servers"))
        await three.heal()
        await until(lambda: is_delivered(other, apart, "healed"))

    run(three, main)


def test_partition_survives_server_restart(three):
    async def main():
        two, third = await connect_to(three, "n2"), await connect_to(three, "n3")
        await three.crash("n1")
        await three.partition(["n1"])
        await three.restart("n1")
        one = await connect_to(three, "n1")
        assert not await is_delivered(one, two, "cut")
        await until(lambda: is_delivered(two, third, "rest"))
        await three.heal()
        await until(lambda: is_delivered(one, two, "healed"))

    run(three, main)


def test_partition_applies_to_paused_server(three):
    async def main():
        one, two = await connect_to(three, "n1"), await connect_to(three, "n2")
        await until(lambda: is_delivered(one, two, "before"))
        await three.pause("n1")
        await three.partition(["n1"])
        await three.resume("n1")
        assert not await is_delivered(one, two, "cut")
        await three.heal()
        await until(lambda: is_delivered(one, two, "healed"))

    run(three, main)


def test_rejects_invalid_partition_groups(tmp_path):
    group = ProcessGroup(3, tmp_path, (), Credentials())
    with pytest.raises(ValueError, match="no server or client 'n9'; choose from n1, n2, n3"):
        group.partition([["n9"]])
    with pytest.raises(ValueError, match="n1 is in two groups"):
        group.partition([["n1"], ["n1", "n2"]])
    with pytest.raises(TypeError, match=r"a list of names, such as \['n1'\]"):
        group.partition(["n1"])
    with pytest.raises(ValueError, match="specify a server"):
        group.get_member(None)
    group.partition([["n1"], ["n2"]])
    assert [group.cut_from(name) for name in ("n1", "n2", "n3")] == [
        ("n2", "n3"),
        ("n1", "n3"),
        ("n1", "n2"),
    ]


SCRIPT = """
from kvcore.lab import Cluster
cluster = Cluster.processes(3)
print(*(each.pid for each in cluster.members), flush=True)
input()
"""


def test_servers_exit_when_parent_is_killed():
    parent = subprocess.Popen(
        [sys.executable, "-c", SCRIPT], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    with parent:
        pids = [int(pid) for pid in parent.stdout.readline().split()]
        assert len(pids) == 3
        parent.kill()
    eventually(lambda: not any(is_running(pid) for pid in pids))


def test_power_cut_preserves_synced_writes():
    cluster = Cluster.processes(1)

    async def main():
        client = await cluster.connect()
        kv = await client.jetstream().create_key_value(bucket="b")
        for number in range(50):
            await kv.put(f"k{number}", b"v")
        await cluster.power_cut()
        assert cluster.servers[0].status == "crashed"
        await cluster.restart()
        client = await cluster.connect()
        kv = await client.jetstream().key_value("b")
        assert sorted(await kv.keys()) == sorted(f"k{number}" for number in range(50))

    with closing(cluster):
        run(cluster, main)


def test_power_cut_loses_unsynced_writes():
    cluster = Cluster.processes(1, flags=["--sync", "never"])

    async def main():
        client = await cluster.connect()
        kv = await client.jetstream().create_key_value(bucket="b")
        for number in range(200):
            await kv.put(f"k{number}", bytes(1000))
        await cluster.power_cut()
        await cluster.restart()
        client = await cluster.connect()
        found = await client.jetstream().streams_info()
        assert sum(info.state.messages for info in found) < 200

    with closing(cluster):
        run(cluster, main)


def test_pause_and_crash_work_if_proc_hides_other_users(monkeypatch):
    monkeypatch.setattr(psutil.Process, "children", Mock(side_effect=psutil.AccessDenied(1)))

    with closing(Cluster.processes(1)) as cluster:
        pid = cluster.members[0].pid
        asyncio.run(cluster.pause())
        assert psutil.Process(pid).status() == psutil.STATUS_STOPPED
        asyncio.run(cluster.crash())
        assert not is_running(pid)


def test_sigterm_stops_server_and_removes_port_files(three):
    three.members[0].stop()
    assert three.servers[0].status == "crashed"
    left = [each.name for each in three.members[0].directory.iterdir()]
    assert not [name for name in left if name.endswith((".ports", ".admin"))]
