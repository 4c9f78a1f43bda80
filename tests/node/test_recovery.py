"""Disaster recovery from one surviving store, and fencing of the lost servers."""

import pytest

from kvcore.node.config import ClusterConfig
from kvcore.node.membership.recovery import RecoveredStream, StoredCluster, SurvivingData
from kvcore.raft.entry import HardState, Members, encode_hard_state
from kvcore.storage import keys
from kvcore.storage.base import Batch, StorageError
from kvcore.storage.memory import MemoryStorage
from tests.support.cluster_harness import ClusterHarness

ENGINES = ("file", "rocksdb")


def start(servers, *names):
    """Start the servers, reusing any existing stores, and link them to all others."""
    for name in names:
        stores = servers.stores.setdefault(name, {})
        stores["memory"] = MemoryStorage()
        for engine in ENGINES:
            stores.setdefault(engine, MemoryStorage())
        servers.start(name, cluster=ClusterConfig("C", 3), engines=ENGINES)
        servers.join(name)


def cluster(**bucket):
    """Servers a, b and c with a bucket of three replicas."""
    servers = ClusterHarness(5, linked=False)
    for name in servers.names:
        servers.stop(name)
    servers.stores.clear()
    start(servers, "a", "b", "c")
    servers.until(servers.meta_leader)
    assert "error" not in servers.make("x", 3, **bucket)
    for number in range(20):
        assert servers.put(servers.client("a"), "x", f"k{number}", b"old")
    return servers


def recover(servers, name, cluster_id="recovered", upto=2):
    """Stop all servers and recover from one store. An `upto` below 2 interrupts the recovery."""
    for each in list(servers.nodes):
        servers.stop(each)
    stores = {engine: servers.stores[name][engine] for engine in ENGINES}
    batches = StoredCluster(stores).build_recovery_batches(name, cluster_id)
    for engine, batch in list(batches.items())[:upto]:
        stores[engine].write(batch)


def create_remote_bucket(servers):
    """Create single-replica buckets until one is not on server a, and return its name."""
    for name in ("one", "two", "three"):
        servers.make(name, 1)
        if servers.until(lambda name=name: servers.leader(name)) != "a":
            return name
    raise AssertionError("all are on a")


def stored_streams(servers, name):
    stores = {engine: servers.stores[name][engine] for engine in ENGINES}
    return StoredCluster(stores).streams(name)


@pytest.mark.parametrize("engine", ENGINES)
def test_recovered_server_serves_alone_and_replicates_to_new_servers(engine):
    servers = cluster(metadata={"kvcore.engine": engine})
    before = servers.contents("b", "x")
    recover(servers, "b")
    start(servers, "b")
    servers.until(lambda: servers.leader("x") == "b")
    assert servers.contents("b", "x") == before
    assert servers.put(servers.client("b"), "x", "k", b"new")["seq"] == 21
    start(servers, "d", "e")
    servers.until(lambda: servers.voters("x") == ["b", "d", "e"], 30)
    servers.crash("b")
    servers.until(lambda: servers.leader("x"))
    assert servers.put(servers.client("d"), "x", "k", b"newer")["seq"] == 22


def test_lost_servers_and_recovered_cluster_reject_each_other():
    servers = cluster()
    recover(servers, "a")
    start(servers, "a", "d", "e")
    servers.until(lambda: servers.voters("x") == ["a", "d", "e"], 30)
    start(servers, "b", "c")
    servers.wait(5)
    assert servers.nodes["b"].routes.names == ("c",)
    for name in "ade":
        assert not {"b", "c"} & set(servers.nodes[name].routes.names)
    refusals = [each for each in servers.records if each.kind == "server-refused"]
    logged = {each.server + each.fields["server"] for each in refusals}
    assert logged == {pair for new in "ade" for old in "bc" for pair in (new + old, old + new)}
    assert ("a", "b") in servers.pipes, "links stay open to avoid endless redialing"
    assert servers.put(servers.client("e"), "x", "k", b"new")["seq"] == 21
    assert servers.replica("b", "x").stream.last_seq == 20


def test_empty_server_joins_recovered_cluster_despite_meeting_lost_server_first():
    servers = cluster()
    recover(servers, "a")
    start(servers, "b", "d")
    servers.wait(1)
    start(servers, "a")
    servers.until(lambda: ("d", "a") in servers.unlinked)
    servers.join("d")  # as a driver redials
    servers.until(lambda: servers.voters("x") == ["a", "d"], 30)
    assert servers.nodes["d"].routes.names == ("a",)
    servers.crash("d")
    start(servers, "d")
    servers.wait(2)
    assert servers.nodes["d"].routes.names == ("a",)


def test_interrupted_recovery_can_be_repeated():
    servers = cluster(metadata={"kvcore.engine": "rocksdb"})
    recover(servers, "a", upto=1)
    recover(servers, "a")
    start(servers, "a")
    servers.until(lambda: servers.leader("x") == "a")
    assert servers.replica("a", "x").stream.last_seq == 20


def test_reports_surviving_data_per_stream():
    servers = cluster()
    last = servers.contents("a", "x")[-1].time
    servers.make("memory", 3, storage="memory")
    other = create_remote_bucket(servers)
    for name in list(servers.nodes):
        servers.stop(name)
    streams = {each.name: each for each in stored_streams(servers, "a")}
    assert streams["KV_x"] == RecoveredStream("KV_x", SurvivingData.REPLICA, 20, last, ("b", "c"))
    assert streams["KV_memory"].kept is SurvivingData.MEMORY
    assert streams[f"KV_{other}"].kept is SurvivingData.NOTHING


def test_partial_replica_is_reported_and_never_leads():
    servers = cluster()
    gid = servers.replica("a", "x").group.gid
    for name in list(servers.nodes):
        servers.stop(name)
    stores = {engine: servers.stores["a"][engine] for engine in ENGINES}
    (part,) = StoredCluster(stores).streams("newcomer")  # whose log doesn't count it as a voter
    assert (part.kept, part.messages) == (SurvivingData.PART, 20)
    erased = HardState(3, "", Members(("a", "b", "c")), is_recovering=True)
    stores["file"].write(Batch([(keys.hard_state(gid), encode_hard_state(erased))]))
    nothing = RecoveredStream("KV_x", SurvivingData.NOTHING, others=("b", "c"))
    assert stored_streams(servers, "a") == [nothing]
    recover(servers, "a")
    start(servers, "a")
    servers.wait(5)
    assert not servers.leader("x")
    assert servers.call_api("a", "STREAM.DELETE.KV_x")["success"] is True


def test_memory_bucket_resets_and_lost_stream_can_be_deleted():
    servers = cluster()
    servers.make("memory", 3, storage="memory")
    other = create_remote_bucket(servers)
    recover(servers, "a")
    start(servers, "a")
    servers.until(lambda: servers.leader("memory") == "a")
    assert servers.put(servers.client("a"), "memory", "k", b"v")["seq"] == 1
    assert servers.call_api("a", f"STREAM.DELETE.KV_{other}")["success"] is True


def test_store_without_a_cluster_is_rejected():
    with pytest.raises(StorageError, match="nothing to recover"):
        StoredCluster({"file": MemoryStorage()})
