"""A single node, driven event by event: durability, restarts and the stream lifecycle."""

import json

import pytest

from kvcore.jetstream.stream.messages import Messages
from kvcore.limits import SECOND_NS
from kvcore.node.io import ClientData, Synced
from kvcore.storage import keys
from kvcore.storage.memory import MemoryStorage
from tests.support.node_harness import NodeHarness, bucket_config


@pytest.fixture
def kv(server):
    server.request("$JS.API.STREAM.CREATE.KV_b", bucket_config())
    return server


def test_api_is_unavailable_until_term_is_durable():
    driver = NodeHarness()
    driver.client()
    driver.publish("$JS.API.INFO")
    assert b"503" in driver.take_output()
    driver.sync()
    assert "memory" in driver.request("$JS.API.INFO")


def test_term_increases_on_each_start(server):
    before = server.node.term
    again = NodeHarness(server.stores)
    assert again.node.term == before + 1


def test_put_is_acked_only_after_fsync(kv):
    effects = kv.publish("$KV.b.k", b"v")
    assert effects.sync is not None
    assert effects.batches["file"]
    assert kv.take_output() == b""
    kv.sync()
    assert b'{"stream":"KV_b","seq":1}' in kv.take_output()


def test_memory_put_is_acked_in_same_iteration(server):
    server.request("$JS.API.STREAM.CREATE.KV_m", bucket_config("m", storage="memory"))
    effects = server.publish("$KV.m.k", b"v")
    assert effects.sync is None
    assert b'"seq":1' in server.take_output()


def test_puts_in_one_iteration_share_one_fsync(kv):
    puts = b"".join(b"PUB $KV.b.k%d _I.ack 1\r\nv\r\n" % n for n in range(64))
    effects = kv.iterate(ClientData(1, puts))
    assert effects.sync is not None
    assert len(kv.tickets) == 1
    kv.sync()
    assert kv.take_output().count(b'"seq":') == 64


def test_later_ticket_covers_the_earlier(kv):
    for n in range(3):
        kv.publish(f"$KV.b.k{n}", b"v")
    assert len(kv.tickets) == 3
    kv.iterate(Synced(kv.tickets[1]))
    assert kv.take_output().count(b'"seq":') == 2
    kv.iterate(Synced(kv.tickets[2]))
    assert kv.take_output().count(b'"seq":') == 1


def test_watcher_receives_put_together_with_ack(kv):
    config = {"deliver_subject": "_I.w", "filter_subject": "$KV.b.>", "ack_policy": "none"}
    kv.request("$JS.API.CONSUMER.CREATE.KV_b", {"stream_name": "KV_b", "config": config})
    kv.publish("$KV.b.k", b"v")
    assert kv.take_output() == b""
    kv.sync()
    output = kv.take_output()
    assert b"MSG $KV.b.k 1 $JS.ACK.KV_b." in output
    assert b'"seq":1' in output


def test_restart_recovers_streams_values_and_revisions(kv):
    kv.publish("$KV.b.k", b"first")
    kv.publish("$KV.b.k", b"second")
    kv.sync()
    again = NodeHarness(kv.stores)
    again.sync()
    again.client()
    again.publish("$JS.API.DIRECT.GET.KV_b.$KV.b.k")
    output = again.take_output()
    assert b"Nats-Sequence: 2" in output
    assert b"second" in output


def test_memory_stream_restarts_empty(server):
    server.request("$JS.API.STREAM.CREATE.KV_m", bucket_config("m", storage="memory"))
    server.publish("$KV.m.k", b"v")
    again = NodeHarness({"file": server.stores["file"], "memory": MemoryStorage()})
    again.sync()
    again.client()
    state = again.request("$JS.API.STREAM.INFO.KV_m")["state"]
    assert (state["messages"], state["last_seq"]) == (0, 0)


def test_concurrent_creates_make_one_stream(server):
    body = json.dumps(bucket_config()).encode()
    line = b"PUB $JS.API.STREAM.CREATE.KV_b _I.ack %d\r\n%b\r\n" % (len(body), body)
    server.iterate(ClientData(1, line * 3))
    server.sync()
    assert server.take_output().count(b'"did_create":true') == 3
    assert len(server.node.streams) == 1


def test_update_responds_after_stream_applies_config(kv):
    for n in range(3):
        kv.publish("$KV.b.k", b"%d" % n)
    response = kv.request("$JS.API.STREAM.UPDATE.KV_b", bucket_config(max_msgs_per_subject=5))
    assert response["config"]["max_msgs_per_subject"] == 5
    assert kv.node.streams["KV_b"].config.max_msgs_per_subject == 5


def test_interrupted_update_completes_after_restart(kv):
    body = json.dumps(bucket_config(max_msgs_per_subject=5)).encode()
    line = b"PUB $JS.API.STREAM.UPDATE.KV_b _I.ack %d\r\n%b\r\n" % (len(body), body)
    kv.iterate(ClientData(1, line))
    kv.iterate(Synced(kv.tickets.pop()))  # committed in meta; the stream's entry is never synced
    again = NodeHarness(kv.stores)
    again.sync()
    assert again.node.streams["KV_b"].config.max_msgs_per_subject == 5


def test_subject_update_replaces_subscription(server):
    server.request("$JS.API.STREAM.CREATE.S", {"name": "S", "subjects": ["old"]})
    server.request("$JS.API.STREAM.UPDATE.S", {"name": "S", "subjects": ["new"]})
    server.publish("old")
    assert b"503" in server.take_output()
    server.publish("new")
    server.sync()
    assert b'"stream":"S"' in server.take_output()


def test_deleted_stream_leaves_no_bytes_and_no_responders(kv):
    for n in range(10):
        kv.publish(f"$KV.b.k{n}", b"v" * 100)
    kv.sync()
    kv.publish("$KV.b.late", b"v")  # in flight during the delete
    assert kv.request("$JS.API.STREAM.DELETE.KV_b")["success"]
    kv.take_output()
    kv.publish("$KV.b.k", b"v")
    assert b"503" in kv.take_output()
    left = [key for key, _ in kv.stores["file"].scan(b"", b"\xff") if key[:1] in b"MDE"]
    assert [key for key in left if key[1:9] != (1).to_bytes(8, "big")] == []


def test_recreated_stream_restarts_sequences(kv):
    kv.publish("$KV.b.k", b"v")
    kv.request("$JS.API.STREAM.DELETE.KV_b")
    kv.request("$JS.API.STREAM.CREATE.KV_b", bucket_config())
    kv.publish("$KV.b.k", b"v")
    kv.sync()
    assert b'"seq":1}' in kv.take_output()


def test_value_expires_after_ttl(server):
    server.request("$JS.API.STREAM.CREATE.KV_b", bucket_config(allow_msg_ttl=True))
    block = b"NATS/1.0\r\nNats-TTL: 2s\r\n\r\n"
    server.iterate(
        ClientData(1, b"HPUB $KV.b.k _I.ack %d %d\r\n%bv\r\n" % (len(block), len(block) + 1, block))
    )
    server.sync()
    server.wait(1.9)
    assert len(server.node.streams["KV_b"].messages) == 1
    server.wait(0.2)
    assert len(server.node.streams["KV_b"].messages) == 0


def test_abandoned_watch_is_reaped(kv):
    config = {
        "deliver_subject": "elsewhere",
        "ack_policy": "none",
        "inactive_threshold": 5 * SECOND_NS,
    }
    body = {"stream_name": "KV_b", "config": config}
    kv.request("$JS.API.CONSUMER.CREATE.KV_b", body)
    kv.wait(4)
    assert kv.request("$JS.API.CONSUMER.NAMES.KV_b")["total"] == 1
    kv.wait(3)
    assert kv.request("$JS.API.CONSUMER.NAMES.KV_b")["total"] == 0


def test_large_snapshot_does_not_block_ping(server):
    server.request("$JS.API.STREAM.CREATE.KV_m", bucket_config("m", storage="memory"))
    puts = b"".join(b"PUB $KV.m.k%d 1\r\nv\r\n" % n for n in range(3000))
    server.iterate(ClientData(1, puts))
    server.sync()
    config = {"deliver_subject": "_I.w", "ack_policy": "none"}
    server.take_output()
    body = json.dumps({"stream_name": "KV_m", "config": config}).encode()
    server.publish("$JS.API.CONSUMER.CREATE.KV_m", body)
    iterations_before = len(server.iterations)
    server.iterate(ClientData(1, b"PING\r\n"))
    server.wait(0.001)
    output = server.take_output()
    assert output.count(b"$JS.ACK") == 3000
    assert len(server.iterations) - iterations_before > 3
    assert output.index(b"PONG") < output.rindex(b"$JS.ACK")


@pytest.mark.slow
def test_large_values_are_paced_to_avoid_slow_consumer(server):
    server.request("$JS.API.STREAM.CREATE.KV_m", bucket_config("m", storage="memory"))
    for n in range(60):
        server.publish(f"$KV.m.k{n}", b"v" * 1_000_000, reply="")
    config = {"deliver_subject": "_I.w", "ack_policy": "none"}
    body = json.dumps({"stream_name": "KV_m", "config": config}).encode()
    server.publish("$JS.API.CONSUMER.CREATE.KV_m", body)
    server.publish("$JS.API.DIRECT.GET.KV_m", b'{"multi_last":["$KV.m.>"]}')
    server.wait(0.001)
    assert max(len(effects.client_sends.get(1, b"")) for effects in server.iterations) < 12_000_000
    output = server.take_output()
    assert b"Slow Consumer" not in output
    assert output.count(b"$JS.ACK") == 60
    assert output.count(b"Nats-Sequence: ") == 60


def test_system_ping_reports_name_and_start_time(server):
    response = server.request("$SYS.REQ.SERVER.PING")
    assert response["server"]["name"] == "n1"
    assert response["statsz"]["start"] == "2026-01-01T00:00:00Z"
    assert response["statsz"]["connections"] == 1


def test_without_jetstream_the_api_has_no_responders():
    driver = NodeHarness(jetstream=False)
    driver.sync()
    driver.client()
    driver.publish("$JS.API.INFO")
    assert b"503" in driver.take_output()


def test_deletion_that_a_crash_interrupted_leaves_nothing_behind(kv):
    kv.publish("$KV.b.k", b"v")
    kv.sync()
    (gid,) = (replica.group.gid for replica in kv.node.replicas)
    kv.publish("$JS.API.STREAM.DELETE.KV_b")  # written, and then the server stops
    again = NodeHarness({"file": kv.stores["file"], "memory": MemoryStorage()})
    again.sync()
    assert not again.node.streams
    every = kv.stores["file"].scan(b"", b"\xff")
    assert {keys.group(key) for key, _ in every if key != keys.IDENTITY} == {keys.META_GID}
    assert gid != keys.META_GID


def test_queued_batch_get_defers_its_lookup(server, monkeypatch):
    server.request("$JS.API.STREAM.CREATE.KV_m", bucket_config("m", storage="memory"))
    puts = b"".join(b"PUB $KV.m.k%d 1\r\nv\r\n" % n for n in range(1200))
    server.iterate(ClientData(1, puts))
    server.sync()
    walks = []
    real = Messages.walk
    monkeypatch.setattr(Messages, "walk", lambda self, *a: walks.append(a) or real(self, *a))
    body = b'{"seq":1,"batch":1000}'
    line = b"PUB $JS.API.DIRECT.GET.KV_m _I.ack %d\r\n%b\r\n" % (len(body), body)
    server.take_output()
    server.iterate(ClientData(1, line * 5))
    assert walks.count(((), 1)) == 1
    server.wait(0.001)
    assert walks.count(((), 1)) == 5
    assert server.take_output().count(b"204 EOB") == 5
