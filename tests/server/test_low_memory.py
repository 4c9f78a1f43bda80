"""A server rejects new messages before they exhaust its memory."""

import json
import sys
from unittest.mock import Mock

import psutil
import pytest

from kvcore.limits import MIB, SECOND_NS
from kvcore.node.io import MemoryReport
from kvcore.server.memory import MemoryMonitor, measure_free_bytes
from kvcore.storage.base import Batch
from kvcore.storage.memory import MemoryStorage
from tests.support.cluster_harness import ClusterHarness
from tests.support.raw_client import RawClient
from tests.support.servers import command, running

V1 = {
    "memory.limit_in_bytes": 1000,
    "memory.usage_in_bytes": 900,
    "memory.stat": "active_file 1\ntotal_active_file 20\ntotal_inactive_file 30",
}
V2 = {
    "memory.max": 1000,
    "memory.current": 900,
    "memory.stat": "active_file 20\ninactive_file 25\nslab_reclaimable 5\nslab_unreclaimable 7",
}


@pytest.mark.parametrize(
    ("membership", "folders"),
    [
        ("0::/", {"": V2}),
        ("0::/user/app", {"user": V2, "user/app": {"memory.max": "max"}}),
        ("0::/user/app", {"user": {**V2, "memory.max": 5000}, "user/app": V2}),
        ("5:cpu,cpuacct:/a\n4:memory:/docker/id\n0::/", {"memory": V1}),
    ],
    ids=["container", "parent's limit", "tighter limit", "version 1"],
)
def test_free_memory_is_a_cgroups_limit_less_its_usage_without_cache(tmp_path, membership, folders):
    (tmp_path / "proc/self").mkdir(parents=True)
    (tmp_path / "proc/self/cgroup").write_text(f"{membership}\n", "utf-8")
    for name, files in folders.items():
        (folder := tmp_path / "sys/fs/cgroup" / name).mkdir(parents=True, exist_ok=True)
        for file, content in files.items():
            (folder / file).write_text(f"{content}\n", "utf-8")
    assert measure_free_bytes(tmp_path) == 150


def test_machine_limits_free_memory_without_cgroups(tmp_path, monkeypatch):
    monkeypatch.setattr(psutil, "virtual_memory", Mock(return_value=Mock(available=MIB)))
    assert measure_free_bytes(tmp_path) == MIB


def test_failed_measurement_is_no_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(psutil, "virtual_memory", Mock(side_effect=RuntimeError))
    (tmp_path / "proc/self").mkdir(parents=True)
    (tmp_path / "proc/self/cgroup").write_text("unknown format", "utf-8")
    assert measure_free_bytes(tmp_path) == sys.maxsize


def test_burst_of_input_counts_before_it_is_stored_and_for_a_second_after_its_fsync():
    monitor = MemoryMonitor([MemoryStorage()], lambda: 100 * MIB)
    assert [monitor.is_low(0, size * MIB) for size in (10, 50, 0)] == [False, True, True]
    assert [monitor.is_low(now, 0) for now in (SECOND_NS - 1, SECOND_NS)] == [True, False]


def test_measures_rarely_while_memory_is_plentiful():
    measure = Mock(return_value=10_000 * MIB)
    monitor = MemoryMonitor([], measure)
    assert not any(monitor.is_low(0, size * MIB) for size in range(100))
    assert measure.call_count == 1


def test_purge_ends_low_memory_although_none_is_returned_to_the_system():
    store, free_bytes = MemoryStorage(), [0]
    monitor = MemoryMonitor([store], lambda: free_bytes[0])
    store.write(Batch([(b"lesson", bytes(100_000))]))
    assert not monitor.is_low(0)
    free_bytes[0] = 140 * MIB
    value = bytes(MIB)
    store.write(Batch([(b"%d" % n, value) for n in range(200)]))
    assert monitor.is_low(0)
    free_bytes[0] = 200 * MIB  # another program has ended
    assert not monitor.is_low(SECOND_NS)
    free_bytes[0] = 140 * MIB
    assert monitor.is_low(2 * SECOND_NS)
    store.write(Batch([(b"%d" % n, None) for n in range(100)]))
    assert not monitor.is_low(2 * SECOND_NS)


def report(servers, *names, is_low=True):
    for name in names:
        servers.iterate(name, MemoryReport(is_low))


@pytest.mark.parametrize("storage", ["file", "memory"])
def test_leader_rejects_values_before_the_log_and_followers_apply_everything(storage):
    servers = ClusterHarness(3)
    servers.create("b", storage=storage, allow_rollup_hdrs=True)
    leader = servers.leader("b")
    conn = servers.client(leader)
    report(servers, *(name for name in servers.names if name != leader))
    assert servers.put(conn, "b", "k", b"v")["seq"] == 1
    assert all(len(servers.contents(name, "b")) == 1 for name in servers.names)

    report(servers, leader)
    last_index = servers.replica(leader, "b").group.last_index
    for value, header in (b"v", None), (b"", None), (b"", "A: b"), (b"v", "KV-Operation: DEL"):
        error = servers.put(conn, "b", "k", value, header)["error"]
        assert error["description"].startswith("the server is low on memory")
    assert servers.replica(leader, "b").group.last_index == last_index
    assert servers.get(conn, "b", "k").endswith(b"v")
    assert servers.put(conn, "b", "k", b"", "KV-Operation: DEL")["seq"] == 2
    assert servers.put(conn, "b", "k", b"", "KV-Operation: PURGE\r\nNats-Rollup: sub")["seq"] == 3

    report(servers, leader, is_low=False)
    assert servers.put(conn, "b", "k", b"v")["seq"] == 4


def test_mirror_pauses_while_memory_is_low():
    servers = ClusterHarness(3)
    servers.create("b")
    servers.put(servers.client("a"), "b", "k", b"v")
    report(servers, *servers.names)
    servers.create("m", subjects=[], mirror={"name": "KV_b"})
    servers.wait(3)
    assert servers.contents("a", "m") == []
    report(servers, *servers.names, is_low=False)
    servers.until(lambda: servers.contents("a", "m"))


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux enforces ulimit -v")
def test_real_server_survives_puts_beyond_its_limit():
    def ask(subject, payload=b""):
        return json.loads(client.request(subject, payload).payload)

    def fill():
        replies = (ask("large", bytes(500_000)) for _ in range(1000))
        count, error = next((n, each["error"]) for n, each in enumerate(replies) if "error" in each)
        assert "low on memory" in error["description"]
        return count

    argv = ["sh", "-c", 'ulimit -v 300000; exec "$@"', "sh", *command("kvcore")]
    with (
        running("kvcore", "--sync", "never", argv=argv) as server,
        RawClient(server.port) as client,
    ):
        ask("$JS.API.STREAM.CREATE.large", b'{"name": "large"}')
        count = fill()
        server.wait_for(r"\[WRN\] memory: status low")
        assert ask("$JS.API.STREAM.PURGE.large")["purged"] == count > 100
        assert fill() > count // 2
        config = b'{"name": "rocks", "metadata": {"kvcore.engine": "rocksdb"}}'
        ask("$JS.API.STREAM.CREATE.rocks", config)
        assert [ask("rocks", bytes(500_000))["seq"] for _ in range(100)] == list(range(1, 101))
