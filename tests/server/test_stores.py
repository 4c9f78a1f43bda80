"""Tests for selecting a stream's storage engine by metadata or server flag."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvcore.server import stores
from kvcore.server.config.settings import Settings, SettingsError, read
from kvcore.server.log import LogWriter
from kvcore.server.stores import LazyRocksStore, durable_engines, open_engines
from kvcore.storage.base import Batch, StorageError
from kvcore.storage.memory import MemoryStorage
from tests.support.node_harness import NodeHarness
from tests.support.raw_client import RawClient
from tests.support.require import require
from tests.support.servers import running, start

CONNECT = '{"verbose":false,"headers":true,"no_responders":true}'
ROCKS = {"kvcore.engine": "rocksdb"}


def config(name="S", **more):
    return {"name": name, "subjects": [f"{name}.>"], "storage": "file"} | more


def request_stream(server, name="S", endpoint="CREATE", **more):
    with RawClient(server.port, CONNECT) as wire:
        return wire.api(
            f"STREAM.{endpoint}.{name}", config(name, **more) if endpoint != "INFO" else None
        )


def publish(server, subject, payload=b"x"):
    with RawClient(server.port, CONNECT) as wire:
        wire.send(b"SUB _I 1\r\nPUB %s _I %d\r\n%s\r\n" % (subject, len(payload), payload))
        while not hasattr(frame := wire.frame(), "payload"):
            assert frame is not None
        return json.loads(frame.payload)["seq"]


def rocks_logs(server):
    return list((server.store / "rocksdb" / "db").glob("*.log"))


@pytest.mark.slow
def test_metadata_selects_rocksdb_which_opens_lazily(tmp_path: Path):
    require("rocksdb")
    server = start("kvcore", tmp_path / "store")
    assert "error" not in request_stream(server, "A")
    assert not (tmp_path / "store" / "rocksdb").exists()
    answer = request_stream(server, "B", metadata=ROCKS)
    assert answer["config"]["metadata"]["kvcore.engine"] == "rocksdb"
    assert publish(server, b"B.1") == 1
    assert rocks_logs(server)
    server.kill()
    server = start("kvcore", tmp_path / "store")
    assert publish(server, b"B.1") == 2
    assert publish(server, b"A.1") == 1
    assert server.stop() == 0


@pytest.mark.slow
def test_stream_keeps_engine_when_server_default_changes(tmp_path: Path):
    require("rocksdb")
    server = start("kvcore", tmp_path / "store", "--engine", "rocksdb")
    request_stream(server, "OLD")
    assert publish(server, b"OLD.1") == 1
    assert server.stop() == 0
    server = start("kvcore", tmp_path / "store")
    assert publish(server, b"OLD.1") == 2
    request_stream(server, "NEW")
    assert publish(server, b"NEW.1") == 1
    assert server.stop() == 0
    server = start("kvcore", tmp_path / "store", "--engine", "rocksdb")
    assert publish(server, b"OLD.1") == 3
    assert publish(server, b"NEW.1") == 2
    assert server.stop() == 0


@pytest.mark.slow
def test_stream_engine_cannot_be_changed(tmp_path: Path):
    require("rocksdb")
    server = start("kvcore", tmp_path / "store")
    request_stream(server)
    error = request_stream(server, endpoint="UPDATE", metadata=ROCKS)["error"]
    assert error["err_code"] == 10052
    assert error["description"] == "stream configuration update can not change kvcore.engine"
    assert server.stop() == 0


@pytest.mark.parametrize(
    ("more", "text"),
    [
        ({"metadata": {"kvcore.engine": "sqlite"}}, "must be file or rocksdb"),
        ({"metadata": {"kvcore.engine": "file"}, "storage": "memory"}, "requires file storage"),
        ({"metadata": ROCKS}, "kvcore.engine is rocksdb, which is not installed"),
    ],
)
def test_unavailable_engine_is_rejected_with_10052(more, text):
    """The node has no RocksDB store, as in the simulator or without the package."""
    server = NodeHarness()
    server.client()
    server.sync()
    server.publish("$JS.API.STREAM.CREATE.S", json.dumps(config() | more).encode(), "_I.a")
    server.sync()
    reply = server.take_output()
    assert b'"err_code":10052' in reply
    assert text.encode() in reply
    assert not server.node.streams


def make_log():
    return LogWriter("", times=False, debug=False)


def without_rocksdict(monkeypatch):
    monkeypatch.setattr(stores, "find_spec", lambda name: None)


def test_rocksdb_engine_is_unavailable_without_rocksdict(tmp_path, monkeypatch):
    without_rocksdict(monkeypatch)
    settings = Settings(store_dir=str(tmp_path / "store"))
    assert durable_engines(settings) == ("file",)
    stores = open_engines(settings, make_log())
    assert list(stores) == ["file", "memory"]
    stores["file"].close()
    wanted = Settings(store_dir=str(tmp_path / "other"), engine="rocksdb")
    with pytest.raises(StorageError, match=r"--engine rocksdb needs the package rocksdict: pip"):
        open_engines(wanted, make_log())


def test_existing_rocksdb_store_requires_rocksdict(tmp_path, monkeypatch):
    (tmp_path / "store" / "rocksdb").mkdir(parents=True)
    without_rocksdict(monkeypatch)
    settings = Settings(store_dir=str(tmp_path / "store"))
    with pytest.raises(StorageError, match="has stored streams, needs the package rocksdict"):
        open_engines(settings, make_log())


def test_lazy_store_is_created_on_first_write(tmp_path):
    require("rocksdb")
    store = LazyRocksStore(tmp_path / "rocksdb", None, at_once=False)
    before = store.view()
    store.sync()
    assert store.get(b"k") is None
    assert list(store.scan(b"", b"\xff")) == []
    store.write(Batch())
    assert not (tmp_path / "rocksdb").exists()
    store.write(Batch([(b"k", b"v")]))
    assert store.get(b"k") == b"v"
    assert before.get(b"k") is None
    store.sync()
    store.close()


def test_rejects_unknown_engine():
    with pytest.raises(SettingsError, match="--engine must be file or rocksdb, not 'sqlite'"):
        read({"engine": "sqlite"}, "kvcore", {})


@pytest.mark.parametrize(
    ("engines", "metadata"), [(("file", "rocksdb"), ROCKS), (("rocksdb", "file"), {})]
)
def test_stream_state_is_stored_only_in_its_engine(engines, metadata):
    """A RocksDB stream keeps its term, vote, log and messages out of the file engine."""
    stores = {"file": MemoryStorage(), "memory": MemoryStorage(), "rocksdb": MemoryStorage()}
    server = NodeHarness(stores=stores, engines=engines)
    server.client()
    server.sync()
    document = json.dumps(config(metadata=metadata)).encode()
    server.publish("$JS.API.STREAM.CREATE.S", document, "_I.a")
    server.sync()
    server.publish("S.1", b"x", "_I.b")
    server.sync()
    kinds = {key[:1] for key, _ in stores["rocksdb"].scan(b"", b"\xff")}
    assert kinds == {b"H", b"E", b"S", b"M"}
    gids = {key[1:9] for key, _ in stores["file"].scan(b"A", b"Z")}
    assert gids == {(1).to_bytes(8, "big")}
    with pytest.raises(StorageError, match="the list of streams is missing"):
        NodeHarness(stores=stores | {"file": MemoryStorage()}, engines=engines)
    again = NodeHarness(stores=stores, engines=engines[::-1])  # with the other default
    again.client()
    again.sync()
    assert again.node.streams["S"].last_seq == 1
    again.publish("$JS.API.STREAM.DELETE.S", b"", "_I.c")
    again.sync()
    assert list(stores["rocksdb"].scan(b"", b"\xff")) == []


@pytest.mark.parametrize("is_empty_mount", [False, True])
def test_store_without_its_rocksdb_directory_is_rejected(tmp_path, is_empty_mount):
    require("rocksdb")
    rocks = tmp_path / "store" / "rocksdb"
    settings = Settings(store_dir=str(rocks.parent))
    engines = open_engines(settings, make_log())
    engines["rocksdb"].write(Batch([(b"k", b"v")]))
    for engine in engines.values():
        engine.close()
    moved = rocks.rename(tmp_path / "moved")
    if is_empty_mount:
        rocks.mkdir()
    with pytest.raises(StorageError, match="rocksdb, which is missing or empty"):
        open_engines(settings, make_log())
    moved.replace(rocks)
    engines = open_engines(settings, make_log())
    assert engines["rocksdb"].get(b"k") == b"v"
    for engine in engines.values():
        engine.close()


@pytest.mark.slow
@pytest.mark.parametrize("below", ["", "jetstream"])
def test_warns_of_nats_servers_store_and_keeps_the_data_of_both(tmp_path: Path, below):
    def read_nats_files():
        return {path: path.read_bytes() for path in store.glob("jetstream/$G/**/*.*")}

    require("go")
    store = tmp_path / "store"
    with running("nats-server", store=store) as server:
        request_stream(server)
        assert publish(server, b"S.1") == 1
    files = read_nats_files()
    for seq in 1, 2:
        with running("kvcore", store=store / below) as server:
            server.wait_for(r"\[WRN\] .* nats-server's streams.*`kvcore copy`")
            request_stream(server)
            assert publish(server, b"S.1") == seq
    assert read_nats_files() == files != {}
    with running("nats-server", store=store) as server:
        assert publish(server, b"S.1") == 2


def test_store_that_nats_server_left_empty_causes_no_warning(tmp_path: Path):
    (tmp_path / "jetstream/$G/streams").mkdir(parents=True)
    log = Mock(LogWriter)
    for store in open_engines(Settings(store_dir=str(tmp_path)), log).values():
        store.close()
    log.warn.assert_not_called()
