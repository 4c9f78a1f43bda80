"""Tests for `kvcore recover`, which turns the last surviving server into a new cluster."""

import io
import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing
from itertools import product
from random import Random

import pytest

from kvcore.cli.recover import _open_stores, recover
from kvcore.node.config import ClusterConfig
from kvcore.node.consensus.identity import read_identity
from kvcore.node.membership.recovery import StoredCluster
from kvcore.node.membership.salvage import repair_groups
from kvcore.sim.hosts.disk import DAMAGE_KINDS
from kvcore.storage import keys
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Batch
from kvcore.storage.files import OsFileSystem
from kvcore.storage.memory import MemoryStorage
from tests.support.cluster_harness import ClusterHarness
from tests.support.real_cluster import cluster
from tests.support.stores import TINY_FLOOR_BYTES, damage_path, read_files, rocks_store
from tests.support.wait import HANG_S, eventually


@pytest.fixture
def store(tmp_path):
    """The store directory of server b of three, with a bucket."""
    servers = ClusterHarness(3)
    servers.make("x", 3)
    for number in range(3):
        servers.put(servers.client("a"), "x", f"k{number}", b"v")
    return save_store(servers, "b", tmp_path / "b")


def save_store(servers, name, directory):
    with closing(AppendFile(OsFileSystem(directory))) as file:
        file.write(Batch(list(servers.stores[name]["file"].scan(b"", b"\xff"))))
    return directory


def members(directory):
    file = AppendFile(OsFileSystem(directory))
    try:
        return StoredCluster({"file": file}).members
    finally:
        file.close()


def test_prints_summary_and_requires_confirmation(store, capsys, monkeypatch):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"\n"), encoding="utf-8"))
    assert recover(store, "b", skip_prompt=False) == 1
    output = capsys.readouterr().out
    assert re.search(r"KV_x  3 messages, last written at 2026-01-01T00:00:\d\d", output)
    assert "a, c will be removed from the cluster" in output
    assert "two clusters that both acknowledge writes" in output
    assert output.endswith("[y/N] nothing was changed\n")
    assert members(store) == ("a", "b", "c")
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"y\n"), encoding="utf-8"))
    assert recover(store, "b", skip_prompt=False) == 0
    assert members(store) == ("b",)


def test_rejects_locked_mismatched_or_missing_store(store, capsys):
    file = AppendFile(OsFileSystem(store))
    assert recover(store, "b", skip_prompt=True) == 1
    assert "is in use by another server" in capsys.readouterr().err
    file.close()
    assert recover(store, "d", skip_prompt=True) == 1
    assert "belongs to b, but --name is d" in capsys.readouterr().err
    (store.parent / "log.txt").touch()  # `kvcore cluster up` writes it beside the store
    assert recover(store.parent, "b", into=store.with_name("copy"), skip_prompt=True) == 1
    assert "is not the store directory of a server" in capsys.readouterr().err
    assert members(store) == ("a", "b", "c")


def test_second_recovery_reports_sole_member(store, capsys):
    assert recover(store, "b", skip_prompt=True) == 0
    capsys.readouterr()
    assert recover(store, "b", skip_prompt=True) == 0
    output = capsys.readouterr().out
    assert "b is already the only member" in output
    assert "will be removed" not in output


def test_rejects_store_owned_by_another_user(store, capsys, monkeypatch):
    """RocksDB creates files on every open, and the server couldn't write files owned by root."""
    monkeypatch.setattr(os, "geteuid", lambda: store.stat().st_uid + 1)
    assert recover(store, "b", skip_prompt=True) == 1
    assert f"sudo -u '#{store.stat().st_uid}'" in capsys.readouterr().err
    assert members(store) == ("a", "b", "c")


def test_damaged_store_is_recovered_only_into_a_new_cluster(store, capsys, monkeypatch):
    log, into = store / "log.00000001", store.with_name("b.recovered")
    with closing(AppendFile(OsFileSystem(store))) as file:
        identity = read_identity(file)
        file.write(Batch([(b"last", b"write")]))
    os.truncate(log, log.stat().st_size - 50)
    before = read_files(store.parent)
    assert recover(store, "", skip_prompt=True) == 1
    assert re.search("only 2 of 3 synced .* --into .*b.recovered", capsys.readouterr().err)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"n\n"), encoding="utf-8"))
    assert recover(store, "", into=into, skip_prompt=False) == 1
    assert read_files(store.parent) == before
    assert recover(store, "", into=into, skip_prompt=True) == 0
    assert re.search("(?s)KV_x  3 messages.*Stop all clients", capsys.readouterr().out)
    assert members(into) == ("b",)
    with closing(AppendFile(OsFileSystem(into))) as file:
        assert read_identity(file).cluster_id != identity.cluster_id
    assert recover(store, "", into=into, skip_prompt=True) == 1
    assert "already exists" in capsys.readouterr().err


def test_names_the_disks_that_may_hold_a_missing_bucket(tmp_path, capsys):
    servers = ClusterHarness(5)
    servers.make("x", 3)
    survivor = next(name for name in servers.names if name not in servers.replicas("x"))
    save_store(servers, survivor, tmp_path)
    assert recover(tmp_path, survivor, skip_prompt=True) == 0
    holders = ", ".join(sorted(servers.replicas("x")))
    advice = f"keep the disks of {holders} and of any removed server"
    assert f"KV_x  no replica here: {advice}\n" in capsys.readouterr().out


def serve(stores):
    """Run server a alone on its durable stores."""
    servers = ClusterHarness(1, linked=False)
    servers.stop("a")
    servers.stores["a"] = {"memory": MemoryStorage(), **stores}
    servers.start("a", cluster=ClusterConfig("C", 1), engines=tuple(stores))
    servers.until(servers.meta_leader)
    return servers


def test_salvaged_store_applies_edits_after_losing_its_meta_log():
    file = MemoryStorage()
    servers = serve({"file": file})
    servers.make("x", 1)
    for history in range(2, 9):
        servers.edit("x", 1, max_msgs_per_subject=history)
    file.write(Batch([(keys.state(keys.META_GID), None)], [keys.entries(keys.META_GID)]))
    repair_groups({"file": file}, "a")

    reply = serve({"file": file}).edit("x", 1, max_msgs_per_subject=9)
    assert reply["config"]["max_msgs_per_subject"] == 9


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["file", "rocksdb"])
def test_store_salvaged_after_any_damage_serves_what_is_left(tmp_path, capsys, engine):
    intact = tmp_path / "intact"
    rng = Random(1)
    kept = []
    with ExitStack() as stack:
        stores = {"file": AppendFile(OsFileSystem(intact), 2 * TINY_FLOOR_BYTES)}
        if engine == "rocksdb":
            stores["rocksdb"] = rocks_store(intact / "rocksdb", 20_000)
        for store in stores.values():
            stack.callback(store.close)
        servers = serve(stores)
        servers.make("x", 1, metadata={"kvcore.engine": engine})
        for number in range(60):
            servers.put(servers.client("a"), "x", f"k{number}", b"%d" % number)
    pattern = r"log\." if engine == "file" else r"rocksdb/db/(\d|MANIFEST|CURRENT)"
    names = [name for name in read_files(intact) if re.match(pattern, name)]
    for number, (name, kind) in enumerate(product(names, DAMAGE_KINDS)):
        damaged, into = tmp_path / f"damaged{number}", tmp_path / f"new{number}"
        damage_path(shutil.copytree(intact, damaged) / name, kind, rng)
        before = read_files(damaged)
        assert recover(damaged, "a", into=into, skip_prompt=True) == 0, (name, kind)
        assert read_files(damaged) == before
        listed = re.search(r"KV_x  (\d+) message", capsys.readouterr().out)
        with ExitStack() as stack:
            servers = serve(_open_stores(into, stack))
            if listed:
                servers.until(lambda servers=servers: servers.leader("x"))
                assert servers.put(servers.client("a"), "x", "new", b"v")
                assert len(servers.contents("a", "x")) == int(listed[1]) + 1
            else:
                assert "error" not in servers.make("y", 1)
        kept.append(int(listed[1]) if listed else 0)
    assert min(kept) < 60
    assert all(kept) or engine == "rocksdb"  # its only table holds all the messages
    assert sum(kept) > 30 * len(kept)


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["file", "rocksdb"])
@pytest.mark.sweep
def test_recovered_server_serves_data_and_replicates_to_new_servers(engine):
    with cluster("kvcore", 3) as servers:
        config = {"name": "S", "subjects": ["s"], "num_replicas": 3, "storage": "file"}
        config["metadata"] = {"kvcore.engine": engine}
        eventually(
            lambda: "did_create" in (servers.ask("n1", "STREAM.CREATE.S", config) or {}), HANG_S
        )
        assert servers.ask("n1", "s", b"kept", prefix="")["seq"] == 1
        servers.kill("n2", "n3")
        servers.stop("n1")
        for name in ("n2", "n3"):
            shutil.rmtree(servers.directory / name)
        servers.start("n1")
        log = servers.running["n1"].wait_for("kvcore recover ")
        words = log.partition("kvcore recover ")[2].split()
        command = [sys.executable, "-m", "kvcore.cli.main", "recover", *words, "--yes"]
        assert "in use" in run(command).stderr
        servers.stop("n1")
        done = run(command)
        assert done.returncode == 0, done.stderr
        servers.start("n1")
        eventually(lambda: state(servers, "n1")["messages"] == 1, HANG_S, "the stream")
        servers.start("n2", "n3")
        eventually(lambda: list_current_replicas(servers) == ["n2", "n3"], HANG_S, "two new copies")


def run(command):
    return subprocess.run(command, capture_output=True, text=True, timeout=HANG_S, check=False)


def state(servers, name):
    return servers.ask(name, "STREAM.INFO.S").get("state", {"messages": None})


def list_current_replicas(servers):
    replicas = servers.ask("n1", "STREAM.INFO.S").get("cluster", {}).get("replicas", [])
    return sorted(each["name"] for each in replicas if each["current"])
