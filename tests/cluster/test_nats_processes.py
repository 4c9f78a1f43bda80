"""The nats-processes backend: fault methods and process cleanup."""

import asyncio
import os
import signal
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import psutil
import pytest

from kvcore import doctor
from kvcore.cluster import Cluster, NotSupportedError
from kvcore.cluster.local import nats_processes
from kvcore.cluster.local.nats_processes import NoNatsServer
from kvcore.cluster.programs import can_place_replicas, request
from kvcore.cluster.remote import run_and_close
from tests.support.require import require
from tests.support.retry import retry_until_available
from tests.support.servers import is_running
from tests.support.wait import HANG_S, eventually

pytestmark = pytest.mark.nats

KERNEL = """
import asyncio, signal, sys
from kvcore.lab import Cluster
cluster = Cluster.nats_processes(1)
if sys.argv[1] == "paused":
    asyncio.run(cluster.pause())
print(cluster.members[0].pid, cluster.directory, flush=True)
signal.pause()
"""


async def bucket(cluster, name, **settings):
    client = await cluster.connect()
    js = client.jetstream(timeout=HANG_S)  # a new group may need a second election
    await js.create_key_value(bucket=name, **settings)
    return await open_bucket(client, name)


async def open_bucket(client, name):
    return await retry_until_available(partial(client.jetstream(timeout=2).key_value, name))


async def wait_for_leader(cluster, name, within=HANG_S):
    """Wait until a majority agrees on a leader, and return its name."""
    deadline = time.monotonic() + within
    while not (leader := await cluster.leader(name)):
        assert time.monotonic() < deadline, f"no leader within {within} s"
    return leader


async def value(cluster, name, key):
    kv = await open_bucket(await cluster.connect(), name)
    return (await retry_until_available(partial(kv.get, key))).value


def test_nats_server_lifecycle_preserves_data(monkeypatch):
    require("go")
    monkeypatch.setenv("KVCORE_BACKEND", "nats-processes")

    async def main():
        cluster = Cluster.open(servers=1)
        pid, directory = cluster.members[0].pid, cluster.directory
        assert set(cluster.supported_methods) == {
            *("crash", "restart", "pause", "resume", "step_down", "disconnect"),
            *("shell", "shell_output", "output"),
        }
        kv = await bucket(cluster, "b")
        assert await kv.put("key", b"value") == 1
        assert cluster.clients[0]._server_info["go"].startswith("go1.")
        with pytest.raises(NotSupportedError, match="direct=False"):
            await cluster.set_read_mode("b", "leader")
        assert repr(cluster) == "Cluster nats-processes · n1 up · 1 client"
        await cluster.pause()
        assert repr(cluster.servers) == "[n1 paused]"
        await cluster.resume()
        await cluster.crash()
        assert repr(cluster.servers) == "[n1 crashed]"
        assert not is_running(pid)
        await cluster.restart()
        assert await value(cluster, "b", "key") == b"value"
        pid = cluster.members[0].pid
        cluster.close()
        assert repr(cluster) == "Cluster nats-processes · closed"
        assert not is_running(pid)
        assert not directory.exists()

    asyncio.run(run_and_close(main))


def test_cluster_stays_available_through_follower_crash():
    require("go")

    async def main():
        cluster = Cluster.nats_processes(3)
        kv = await bucket(cluster, "b", replicas=3)
        await retry_until_available(partial(kv.put, "key", b"before"))
        leader = await wait_for_leader(cluster, "b")
        url = next(each.url for each in cluster.servers if each.name == leader)
        other = next(each.name for each in cluster.servers if each.name != leader)
        await cluster.crash(other)  # perhaps the one that the client is connected to
        client = await cluster.connect(servers=[url])
        kv = await open_bucket(client, "b")
        await retry_until_available(partial(kv.put, "key", b"after"))
        await cluster.restart(other)
        assert await value(cluster, "b", "key") == b"after"
        cluster.close()

    asyncio.run(run_and_close(main))


def test_startup_waits_until_replicas_can_be_placed(monkeypatch):
    require("go")
    answers = [False, False, True]
    monkeypatch.setattr(nats_processes, "can_place_replicas", lambda _url: answers.pop(0))
    Cluster.nats_processes(3).close()
    assert not answers


def test_placement_probe_detects_a_peer_without_a_status_report():
    require("go")

    def list_streams(url):
        return [reply for reply in request(url, "$JS.API.STREAM.NAMES") if "error" not in reply]

    async def main():
        cluster = Cluster.nats_processes(3)
        await bucket(cluster, "b", replicas=3)
        url = cluster.urls[0]
        for name in ("n3", "n2", "n1"):
            await cluster.crash(name)
        for name in ("n1", "n2"):
            await cluster.restart(name)
        eventually(partial(list_streams, url))
        assert not can_place_replicas(url)
        await cluster.restart("n3")
        eventually(partial(can_place_replicas, url))
        assert eventually(partial(list_streams, url))[0]["streams"] == ["KV_b"]

    asyncio.run(run_and_close(main))


@pytest.mark.parametrize("method", ["partition", "heal"])
def test_partition_is_rejected_and_suggests_docker(method):
    require("go")

    async def main():
        cluster = Cluster.nats_processes(1)
        with pytest.raises(NotSupportedError, match=r'Use Cluster\.docker\(3, image="nats"\)'):
            await getattr(cluster, method)()
        with pytest.raises(
            NotSupportedError, match=r"does not support power_cut\. Use Cluster\.sim\(\)"
        ):
            await cluster.power_cut()
        cluster.close()

    asyncio.run(run_and_close(main))


def test_not_ready_while_ports_file_is_incomplete():
    require("go")

    async def main():
        cluster = Cluster.nats_processes(1)
        process, port = cluster.members[0], cluster.members[0].port
        (file,) = process.directory.glob("*.ports")
        whole = file.read_text()
        file.write_text(whole[: len(whole) // 2])
        assert not process.ready()
        file.write_text(whole)
        assert process.ready()
        assert process.port == port
        cluster.close()

    asyncio.run(run_and_close(main))


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports the state of each thread")
def test_a_paused_server_has_stopped_when_pause_returns():
    require("go")

    async def main():
        cluster = Cluster.nats_processes(1)
        for _ in range(20):
            await cluster.pause()
            threads = psutil.Process(cluster.members[0].pid).threads()
            states = {psutil.Process(thread.id).status() for thread in threads}
            assert states == {psutil.STATUS_STOPPED}
            await cluster.resume()
        cluster.close()

    asyncio.run(run_and_close(main))


def test_nats_backend_starts_local_servers_even_if_url_is_set(monkeypatch):
    require("go")
    monkeypatch.setenv("KVCORE_BACKEND", "nats")
    monkeypatch.setenv("NATS_URL", "nats://127.0.0.1:1")

    async def main():
        cluster = Cluster.open(servers=1)
        beside = Cluster.auxiliary(1)
        assert (cluster.backend, beside.backend) == ("nats-processes", "nats-processes")
        beside.close()
        monkeypatch.setenv("KVCORE_BACKEND", "sim")
        beside = Cluster.auxiliary(1)
        assert beside.backend == "processes"
        beside.close()

    asyncio.run(run_and_close(main))


def test_missing_nats_server_gives_install_instructions(monkeypatch):
    monkeypatch.setattr(doctor, "find_executables", lambda _name: iter(()))
    with pytest.raises(NoNatsServer, match=r"go install .*nats-server.*Cluster\.processes\(3\)"):
        Cluster.nats_processes(3)


@pytest.mark.parametrize("state", ["serving", "paused"])
def test_no_nats_server_outlives_a_kernel_that_was_killed(state, tmp_path):
    require("go")
    kernel = subprocess.Popen(
        [sys.executable, "-c", KERNEL, state],
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, "TMPDIR": str(tmp_path)},
    )
    with kernel:
        pid, directory = kernel.stdout.readline().split()
        assert is_running(int(pid))
        kernel.send_signal(signal.SIGKILL)
    eventually(lambda: not is_running(int(pid)) and not Path(directory).exists())
