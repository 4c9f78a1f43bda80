"""Tests for fault injection and cleanup in `Cluster.docker`."""

import asyncio
import os
import signal
import subprocess
import sys
from unittest.mock import Mock

import pytest

from kvcore.cluster import NotSupportedError
from kvcore.cluster.docker import engine as docker_engine
from kvcore.cluster.docker.engine import CLUSTER, OWNER
from kvcore.lab import Cluster
from tests.support.require import ROOT
from tests.support.wait import HANG_S, eventually

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("containers")]  # one engine for all


def test_fault_methods_behave_as_on_other_backends() -> None:
    async def main() -> None:
        async with Cluster.docker(3) as cluster:
            client = await cluster.connect(servers=[cluster.servers[0].url])
            bucket = await client.jetstream().create_key_value(bucket="b", replicas=3)
            await bucket.put("k", b"1")
            await cluster.crash("n2")
            assert [handle.status for handle in cluster.servers] == ["up", "crashed", "up"]
            await bucket.put("k", b"2")
            await cluster.restart("n2")
            again = await cluster.connect(servers=[cluster.servers[1].url])
            assert (await (await again.jetstream().key_value("b")).get("k")).value == b"2"
            await cluster.pause("n3")
            assert cluster.servers[2].status == "paused"
            await cluster.resume("n3")
            assert repr(cluster) == "Cluster docker · n1 up, n2 up, n3 up · 2 clients"
            with pytest.raises(NotSupportedError, match=r"Cluster\.sim\(\)"):
                await cluster.power_cut("n1")
            with pytest.raises(ValueError, match="no server 'n9'"):
                await cluster.crash("n9")

    asyncio.run(main())
    assert list_remaining_clusters() == []


def test_restarted_server_keeps_address_and_data() -> None:
    async def main() -> None:
        async with Cluster.docker(1) as cluster:
            client = await cluster.connect()
            bucket = await client.jetstream().create_key_value(bucket="b")
            await bucket.put("k", b"1")
            before = cluster.urls
            await cluster.crash()
            await cluster.restart()
            assert cluster.urls == before
            again = await cluster.connect()
            assert (await (await again.jetstream().key_value("b")).get("k")).value == b"1"

    asyncio.run(main())


def test_cluster_closes_with_one_line_after_docker_has_stopped(monkeypatch, capsys) -> None:
    cluster = Cluster.docker(1)
    # The cleanup process has its own connection, so it still removes the container.
    monkeypatch.setattr(docker_engine, "remove", Mock(side_effect=ConnectionError))
    monkeypatch.setattr("kvcore.cluster.docker.containers.diagnose_docker", lambda: "not running")
    cluster.close()
    assert "kvcore cluster clean" in capsys.readouterr().err


def test_a_killed_kernel_leaves_no_container_network_or_volume() -> None:
    code = (
        "from kvcore.lab import Cluster; c = Cluster.docker(1); print(c.name, flush=True); input()"
    )
    child = subprocess.Popen(
        [sys.executable, "-c", code],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
    )
    assert child.stdin is not None
    assert child.stdout is not None
    lines = iter(child.stdout.readline, "")
    name = next(line for line in lines if line.startswith("kvcore-")).strip()
    assert name in list_remaining_clusters()
    child.send_signal(signal.SIGKILL)
    child.wait(HANG_S)
    child.stdin.close()
    child.stdout.close()
    eventually(lambda: list_remaining_clusters() == [])
    with docker_engine.engine() as client:
        assert client.volumes.list(filters={"name": name}) == []


def test_clean_removes_only_orphaned_clusters_by_default() -> None:
    dead = subprocess.Popen([sys.executable, "-c", ""])
    dead.wait(HANG_S)
    with docker_engine.engine() as client:
        mine = docker_engine.build_labels("kvcore-mine")
        theirs = mine | {CLUSTER: "kvcore-theirs"}
        theirs[OWNER] = theirs[OWNER].rpartition(":")[0] + f":{dead.pid}"
        client.networks.create("kvcore-mine-clients", labels=mine)
        client.networks.create("kvcore-theirs-clients", labels=theirs)
        try:
            assert docker_engine.clean(client) == ["kvcore-theirs"]
            assert list_remaining_clusters() == ["kvcore-mine"]
            assert docker_engine.clean(client, all_owners=True) == ["kvcore-mine"]
        finally:
            docker_engine.remove(client, "kvcore-mine")
            docker_engine.remove(client, "kvcore-theirs")


def list_remaining_clusters() -> list[str]:
    with docker_engine.engine() as client:
        return sorted(docker_engine.list_clusters(client))
