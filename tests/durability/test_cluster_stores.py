"""Tests for servers that start with an existing, damaged or empty store."""

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from tests.support import servers as one_server
from tests.support.bucket_requests import bucket, put, request_until_ok, wait_for_replicas
from tests.support.raw_client import RawClient
from tests.support.real_cluster import ConfiguredCluster, cluster
from tests.support.require import require
from tests.support.servers import ServerFailedError
from tests.support.stores import read_files
from tests.support.wait import HANG_S, eventually

pytestmark = pytest.mark.slow


def transfer_leadership(servers: ConfiguredCluster, name: str) -> None:
    def leads() -> bool:
        if request_until_ok(servers, name, "STREAM.INFO.KV_b")["cluster"].get("leader") == name:
            return True
        order = {"placement": {"preferred": name}}
        servers.ask(name, "STREAM.LEADER.STEPDOWN.KV_b", order, within=2.0)
        return False

    eventually(leads, what=f"{name} leads")


def fill(port: int, name: str = "b") -> None:
    with RawClient(port, '{"verbose":false}') as client:
        for number in range(200):
            reply = client.request(f"$KV.{name}.k{number}", Random(number).randbytes(100))
            assert json.loads(reply.payload)["seq"] == number + 1


def count_messages(port: int, name: str = "b") -> int:
    with RawClient(port, '{"verbose":false}') as client:
        return client.api(f"STREAM.INFO.KV_{name}").get("state", {}).get("messages", 0)


def halve(log: Path) -> None:
    os.truncate(log, len(log.read_bytes().rstrip(b"\0")) // 2)


def run_kvcore(*words: str) -> str:
    command = [sys.executable, "-m", "kvcore.cli.main", *words]
    done = subprocess.run(command, capture_output=True, text=True, timeout=HANG_S, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def salvage_as_advised(log: str) -> Path:
    """Run the command that a server logged, and return the store that it says to start."""
    words = shlex.split(re.search(r"kvcore (recover .*)", log)[1])
    output = run_kvcore(*words, "--yes")
    assert "catching up" not in output
    return Path(re.search(r"with -sd (\S+)\.\s", output)[1])


def test_member_with_truncated_log_is_rejected_and_its_advice_loses_nothing():
    with cluster("kvcore") as servers:
        single = {"name": "KV_one", "subjects": ["$KV.one.>"], "placement": {"tags": ["host:n1"]}}
        request_until_ok(servers, "n1", "STREAM.CREATE.KV_one", bucket(1) | single)
        fill(servers.ports["n1"], "one")
        request_until_ok(servers, "n1", "STREAM.CREATE.KV_b", bucket(3))
        wait_for_replicas(servers, "n1", 2)
        transfer_leadership(servers, "n1")
        servers.kill("n3")
        fill(servers.ports["n1"])
        servers.kill("n1", "n2")
        store = servers.directory / "n1"
        halve(max(store.glob("log.*")))
        before = read_files(store)
        with pytest.raises(ServerFailedError, match=r"only \d+ of \d+ synced writes") as refused:
            servers.start("n1")
        assert read_files(store) == before
        assert "Move the store directory aside and restart with an empty one" in str(refused.value)
        salvaged = salvage_as_advised(str(refused.value))
        store.rename(servers.directory / "n1.damaged")
        servers.start("n1", "n3", "n2")
        wait_for_replicas(servers, "n1", 2)
        transfer_leadership(servers, "n1")
        assert count_messages(servers.ports["n1"]) == 200
        with one_server.running("kvcore", store=salvaged) as rescue:
            left = eventually(lambda: count_messages(rescue.port, "one"))
            request_until_ok(servers, "n2", "STREAM.DELETE.KV_one")
            run_kvcore("copy", "one", "--from", rescue.url, "--to", servers.url("n2"))
        assert count_messages(servers.ports["n2"], "one") == left


@pytest.mark.parametrize("engine", ["file", "rocksdb"])
def test_server_with_only_copy_changes_nothing_and_names_way_to_start(tmp_path, engine):
    if engine == "rocksdb":
        require("rocksdb")
    store = tmp_path / "store"
    with one_server.running("kvcore", "--engine", engine, store=store) as server:
        with RawClient(server.port, '{"verbose":false}') as client:
            client.api("STREAM.CREATE.KV_b", bucket(1))
        fill(server.port)
    halve(max(store.glob("log.*" if engine == "file" else "rocksdb/db/*.log")))
    before = read_files(store)
    with pytest.raises(ServerFailedError, match=r"only \d+ of \d+ synced writes") as refused:
        one_server.start("kvcore", store)
    salvaged = salvage_as_advised(str(refused.value))
    assert read_files(store) == before
    with one_server.running("kvcore", store=salvaged) as server:
        assert 50 < count_messages(server.port) < 200


def test_bad_rocksdb_table_stops_server_when_it_is_read(tmp_path):
    require("rocksdb")
    store, values = tmp_path / "store", [Random(seed).randbytes(900_000) for seed in range(4)]
    with (
        one_server.running("kvcore", "--engine", "rocksdb", store=store) as server,
        RawClient(server.port, '{"verbose":false}') as client,
    ):
        client.api("STREAM.CREATE.KV_b", bucket(1))
        for number, value in enumerate(values):
            client.request(f"$KV.b.k{number}", value)
        eventually(lambda: len(list(store.glob("rocksdb/db/*.log"))) == 1, what="a flush")
        (table,) = store.glob("rocksdb/db/*.sst")
        with table.open("r+b") as file:
            file.seek(file.read().rindex(values[1][1000:1020]))
            file.write(bytes(20))
        client.send(b"PUB $JS.API.DIRECT.GET.KV_b.$KV.b.k1 reply 0\r\n\r\n")
        server.wait_for(r"damaged: Corruption.*\.sst.*kvcore recover")
        assert server.process.wait(HANG_S) == 1
    with pytest.raises(ServerFailedError, match="damaged: Corruption"):
        one_server.start("kvcore", store)


def test_standalone_server_keeps_bucket_when_joining_cluster(tmp_path: Path):
    servers = ConfiguredCluster("kvcore", tmp_path, 3)
    plain = re.sub(r"(?s)cluster \{.*\n\}\n", "", servers.configs["n1"])
    assert "routes" not in plain
    servers.running["n1"] = one_server.start(
        "kvcore", tmp_path / "n1", config=plain, name="n1", port=servers.ports["n1"]
    )
    try:
        request_until_ok(servers, "n1", "STREAM.CREATE.KV_b", bucket(1))
        for number in range(100):
            put(servers, "n1", f"k{number}", b"%d" % number)
        servers.kill("n1")
        servers.start("n2", "n3", "n1")
        servers.settled()
        put(servers, "n2", "k0", b"again")
        assert request_until_ok(servers, "n2", "STREAM.INFO.KV_b")["state"]["messages"] == 100
        request_until_ok(servers, "n2", "STREAM.UPDATE.KV_b", bucket(3))
        wait_for_replicas(servers, "n2", 2)
        servers.kill("n1")
        assert put(servers, "n2", "new", b"n") == 102
        body = {"last_by_subj": "$KV.b.k99"}
        assert json.dumps(
            request_until_ok(servers, "n3", "STREAM.MSG.GET.KV_b", body)["message"]["data"]
        )
    finally:
        servers.end()
