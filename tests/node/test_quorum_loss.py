"""Memory buckets survive rolling restarts, but reset when a majority loses its data."""

import pytest

from kvcore.node.routing.protocol import LeaderReport
from tests.support.cluster_harness import ClusterHarness
from tests.support.node_harness import bucket_config
from tests.support.seeds import seeds

EVENT = "$JS.EVENT.ADVISORY.STREAM.QUORUM_LOST.KV_m"


def cluster_with_memory_bucket(size=3, seed=1):
    servers = ClusterHarness(size, seed=seed)
    servers.make("m", size, storage="memory")
    servers.until(lambda: servers.leader("m"))
    conn = servers.client("a")
    assert servers.put(conn, "m", "k", b"v") == {"stream": "KV_m", "seq": 1}
    servers.leave(conn)
    servers.until(lambda: servers.is_caught_up("m"))
    return servers


def stream_resets(servers):
    return [record for record in servers.records if record.kind == "stream-reset"]


def value(servers, at="a"):
    conn = servers.client(at)
    found = servers.get(conn, "m", "k")
    servers.leave(conn)
    return found


@pytest.mark.parametrize("seed", seeds(1, slow=3, soak=20))
def test_rolling_restarts_lose_no_data(seed):
    servers = cluster_with_memory_bucket(seed=seed)
    for name in (*servers.names, *servers.names):
        servers.crash(name)
        servers.wait(2.5)
        servers.restart(name)
        servers.until(
            lambda: (
                len(servers.replicas("m")) == 3
                and servers.leader("m")
                and servers.is_caught_up("m")
            )
        )
        servers.wait(0.2)
    assert value(servers).endswith(b"v")
    assert stream_resets(servers) == []


@pytest.mark.parametrize("seed", seeds(1, slow=3, soak=20))
@pytest.mark.parametrize("size", [3, pytest.param(5, marks=pytest.mark.slow)])
def test_majority_restart_resets_bucket_and_sends_advisory(size, seed):
    servers = cluster_with_memory_bucket(size, seed)
    before = servers.replica("a", "m").group.gid
    leader = servers.leader("m")
    gone = [leader, *(name for name in servers.names if name != leader)][: size // 2 + 1]
    for name in gone:
        servers.crash(name)
    listener = servers.client(next(name for name in servers.names if name not in gone))
    servers.send_raw(listener, f"SUB {EVENT} 1\r\n".encode())
    for name in gone:
        servers.restart(name)
    servers.until(lambda: servers.leader("m"), seconds=15)
    servers.until(lambda: len(servers.replicas("m")) == size and servers.is_caught_up("m"))
    assert servers.replica("a", "m").group.gid > before
    assert b" 404 " in value(servers)
    events = stream_resets(servers)
    assert sorted({record.server for record in events}) == list(servers.names)
    assert {record.fields["stream"] for record in events} == {"KV_m"}
    output = servers.take_output(listener)
    assert b"io.nats.jetstream.advisory.v1.stream_quorum_lost" in output
    assert output.count(b'"stream":"KV_m"') == 1
    conn = servers.client("a")
    assert servers.put(conn, "m", "k", b"again")["seq"] == 1
    servers.wait(5)
    assert value(servers).endswith(b"again")


def test_majority_restart_during_scale_down_resets_bucket():
    servers = ClusterHarness(5)
    servers.make("m", 3, storage="memory")
    gone = [name for name in servers.holders("m") if name != servers.meta_leader()][:2]
    for name in gone:
        servers.crash(name)
    servers.wait(1)
    fewer = bucket_config("m", num_replicas=1, storage="memory")
    servers.answers(servers.meta_leader(), "STREAM.UPDATE.KV_m", fewer, seconds=0.1)
    for name in gone:
        servers.restart(name)
    servers.until(lambda: servers.leader("m"), seconds=15)
    assert servers.put(servers.client("a"), "m", "k", b"v")["seq"] == 1


def test_bucket_resets_while_old_leader_is_down():
    servers = cluster_with_memory_bucket()
    leader = servers.leader("m")
    for name in servers.names:
        servers.crash(name)
    for name in servers.names:
        if name != leader:
            servers.restart(name)
    servers.until(lambda: servers.leader("m"), seconds=15)
    servers.restart(leader)
    servers.until(lambda: len(servers.replicas("m")) == 3 and servers.is_caught_up("m"))
    assert len({replica.group.gid for replica in servers.replicas("m").values()}) == 1


def test_surviving_leader_restores_restarted_followers():
    servers = cluster_with_memory_bucket()
    leader = servers.leader("m")
    others = [name for name in servers.names if name != leader]
    for name in others:
        servers.crash(name)
        servers.restart(name)
    servers.until(lambda: len(servers.replicas("m")) == 3 and servers.is_caught_up("m"))
    servers.wait(5)
    assert stream_resets(servers) == []
    assert value(servers).endswith(b"v")


def test_file_buckets_are_never_reset():
    servers = ClusterHarness(3)
    servers.make("b")
    for name in servers.names:
        servers.crash(name)
    for name in servers.names:
        servers.restart(name)
    servers.wait(8)
    assert servers.leader("b")
    assert stream_resets(servers) == []


def test_leaderless_reports_are_cleared():
    """A peer's report is dropped when it disconnects or finds a leader."""
    servers = cluster_with_memory_bucket()
    quorum_loss = servers.nodes[servers.meta_leader()].membership.quorum_loss
    gid = servers.replica("a", "m").group.gid
    peer = next(name for name in servers.names if name != servers.meta_leader())
    report = LeaderReport(gid, is_leaderless=True, has_lost_log=True)
    quorum_loss.on_report(peer, report)
    assert quorum_loss._reports == {gid: {peer: report}}
    quorum_loss.on_report(peer, LeaderReport(gid, is_leaderless=False, has_lost_log=False))
    assert quorum_loss._reports == {gid: {}}
    quorum_loss.on_report(peer, report)
    quorum_loss.on_peer_gone(peer)
    assert quorum_loss._reports == {gid: {}}


def test_no_reset_until_all_connected_replicas_report_leaderless():
    servers = cluster_with_memory_bucket()
    meta = servers.meta_leader()
    quorum_loss = servers.nodes[meta].membership.quorum_loss
    gid = servers.replica("a", "m").group.gid
    for peer in servers.names:
        if peer != meta:
            quorum_loss.on_report(peer, LeaderReport(gid, is_leaderless=True, has_lost_log=True))
    servers.wait(1)
    assert stream_resets(servers) == []
    assert servers.replica(meta, "m").group.gid == gid


def test_report_of_a_silent_server_does_not_reset_a_bucket():
    servers = cluster_with_memory_bucket()
    meta = servers.meta_leader()
    quorum_loss = servers.nodes[meta].membership.quorum_loss
    gid = servers.replica("a", "m").group.gid
    report = LeaderReport(gid, is_leaderless=True, has_lost_log=True, voters=servers.names)
    silent, other = (name for name in servers.names if name != meta)
    quorum_loss.on_report(silent, report)
    servers.mute(silent)
    servers.wait(1)
    for name in (meta, other):
        quorum_loss.on_report(name, report)
    servers.wait(1)
    assert stream_resets(servers) == []
