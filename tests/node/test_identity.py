"""Stores keep their identity, and a server that can't serve explains why."""

import pytest

from kvcore.node.config import ClusterConfig
from kvcore.node.consensus.identity import StoreIdentity, read_identity
from kvcore.node.io import DiskSpaceReport
from kvcore.raft.entry import HardState, Members, encode_hard_state
from kvcore.storage import keys
from kvcore.storage.base import Batch, StorageError
from tests.support.cluster_harness import ClusterHarness


def explain(servers, name):
    servers.wait(2)
    return "\n".join(servers.nodes[name].diagnose())


def test_stores_record_the_cluster_and_reject_other_members():
    servers = ClusterHarness(3)
    cluster_id = servers.nodes["a"].meta.cluster_id
    for name in "abc":
        assert read_identity(servers.stores[name]["file"]) == StoreIdentity(cluster_id, name)
    servers.stop("a")
    servers.stores["d"] = servers.stores["a"]
    with pytest.raises(
        StorageError, match=f"member a of cluster {cluster_id}, but this server is d"
    ):
        servers.start("d")
    assert servers.start("d", cluster=None).meta.group.raft.state.server == "a"


def test_bootstrap_announces_neither_vote_nor_cluster_before_its_fsync():
    servers = ClusterHarness(3, linked=False)
    written = []

    def check_hello(name, effects):
        node = servers.nodes[name]
        batch = dict(effects.batches.get("file", Batch()).writes)
        if keys.hard_state(keys.META_GID) in batch and node.meta.group.term <= 1:
            written.append(name)
            assert not node.routes.me.cluster_id
            assert not node.routes.me.coordinator or keys.IDENTITY in batch

    servers.on_iteration = check_hello
    for name in servers.names:
        servers.join(name)
    servers.until(servers.meta_leader)
    assert sorted(written) == list("aabbcc")  # each server's vote, then its first entry


def test_recovering_server_does_not_lead_although_its_log_named_no_other_member():
    servers = ClusterHarness(3)
    servers.stop("a")
    hard = HardState(2, "", Members(("a",)), is_recovering=True)  # the cluster grew from a alone
    record = keys.hard_state(keys.META_GID), encode_hard_state(hard)
    servers.stores["a"]["file"].write(Batch([record]))
    meta = servers.start("a").meta
    servers.wait(1)
    assert (meta.group.is_leader, meta.is_current) == (False, False)


def test_server_that_never_found_a_cluster_can_run_standalone():
    servers = ClusterHarness(3, linked=False)
    assert "waits for 2 more servers" in explain(servers, "a")
    assert not servers.nodes["a"].meta.group.is_leader
    servers.stop("a")
    servers.start("a", cluster=None)
    assert explain(servers, "a") == ""
    assert "error" not in servers.make("x", 1)


def test_start_keeps_replicas_that_the_applied_metadata_does_not_know_yet():
    servers = ClusterHarness(3)
    applied = servers.stores["a"]["file"].get(keys.state(keys.META_GID))
    servers.create("x")
    assert servers.put(servers.client("a"), "x", "k", b"v")
    gid, store = servers.replica("a", "x").group.gid, servers.stores["a"]["file"]
    servers.stop("a")
    store.write(Batch([(keys.state(keys.META_GID), applied)], [keys.consumers(keys.META_GID)]))
    servers.restart("a", linked=False)
    assert store.get(keys.message(gid, 1)) is not None


def test_server_without_jetstream_routes_for_one_cluster_only():
    servers = ClusterHarness(3)
    servers.start("stray", cluster=None)
    servers.wait(1)
    servers.make("x", 1, at="stray")
    servers.stop("stray")
    servers.start("stray")
    servers.start("proxy", jetstream=False)
    servers.link("proxy", "stray")
    for _ in range(3):  # a driver redials the links that the node drops
        servers.wait(1)
        servers.join("proxy")
    assert servers.nodes["proxy"].routes.names == ("a", "b", "c")
    assert list(servers.nodes["proxy"].routes.rejected) == ["stray"]


def test_diagnosis_names_the_members_missing_from_a_quorum():
    servers = ClusterHarness(3)
    servers.create("x")
    servers.crash("b")
    assert explain(servers, "a") == ""
    servers.crash("c")
    assert "waits for b, c: the cluster has no quorum" in explain(servers, "a")
    servers.restart("c")
    assert explain(servers, "a") == ""


def test_diagnosis_reports_connected_but_silent_peers():
    servers = ClusterHarness(3)
    servers.mute("a")
    assert "waits for the election of a meta leader" in explain(servers, "a")


def test_diagnosis_reports_a_stream_whose_only_replica_is_down_or_lost():
    servers = ClusterHarness(3)
    servers.create("x", replicas=1)
    holder = servers.leader("x")
    servers.crash(holder)
    other = next(iter(servers.nodes))
    assert f"a leader of stream KV_x. Start {holder}" in explain(servers, other)
    del servers.stores[holder]
    servers.add_server(holder)
    assert "before you delete the stream" in explain(servers, holder)


def test_diagnosis_reports_a_full_disk():
    servers = ClusterHarness(3)
    servers.iterate("a", DiskSpaceReport(0))
    assert "waits for disk space" in explain(servers, "a")


def test_restarted_server_does_not_count_toward_a_second_bootstrap():
    servers = ClusterHarness(5, linked=False)
    for name in servers.names:
        servers.stop(name)
        servers.start(name, cluster=ClusterConfig("C", 3))
    servers.link("c", "a")
    servers.link("c", "d")
    servers.until(lambda: servers.nodes["c"].routes.me.coordinator == "a")
    servers.stop("c")  # it can't know whether a has counted it
    servers.start("c", cluster=ClusterConfig("C", 3))
    for one, other in ("bc", "be", "ce"):
        servers.link(one, other)
    assert "waits for a to bootstrap" in explain(servers, "c")
    for name in servers.names:
        servers.join(name)
    servers.until(lambda: len(servers.nodes["e"].meta.group.members.voters) == 5)
