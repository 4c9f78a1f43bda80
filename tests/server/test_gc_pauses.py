"""A server freezes long-lived objects, so what it discards must not be part of a cycle."""

import gc
import json
from itertools import count

import pytest

from kvcore import limits
from kvcore.server.gc_pauses import FreezeAfterSlowCollection
from tests.support.cluster_harness import ClusterHarness


@pytest.mark.parametrize(("duration", "freezes"), [(0, 0), (limits.GC_SLOW_NS, 1)])
def test_freezes_only_after_a_slow_collection(monkeypatch, duration, freezes):
    calls = []
    monkeypatch.setattr(gc, "freeze", lambda: calls.append("freeze"))
    callback = FreezeAfterSlowCollection(count(limits.HOUR_NS, duration).__next__)
    callback("start", {})
    callback("stop", {})
    assert len(calls) == freezes


def churn(servers):
    """Create and discard connections, consumers, links, replicas and streams."""
    servers.make("b")
    servers.make("m", replicas=1, subjects=[], mirror={"name": "KV_b"})
    conn = servers.client("a")
    servers.send_raw(conn, b"SUB d 1\r\n")
    servers.put(conn, "b", "k", b"v")
    watch = {"deliver_subject": "d", "idle_heartbeat": 10**9, "flow_control": True}
    for name, config in (("w", watch), ("p", {"ack_policy": "explicit"}), ("gone", watch)):
        body = {"stream_name": "KV_b", "config": config}
        assert "error" not in servers.call_api("a", f"CONSUMER.CREATE.KV_b.{name}", body, 0)
    servers.ask(conn, "$JS.API.CONSUMER.MSG.NEXT.KV_b.p")
    for endpoint in (
        "CONSUMER.DELETE.KV_b.gone",
        "STREAM.INFO.none",
        "STREAM.LEADER.STEPDOWN.KV_b",
    ):
        servers.call_api("a", endpoint)
    servers.isolate("c")
    servers.join("c")
    for replicas in (1, 3):
        servers.edit("b", replicas)
    # Delete the bucket while a read is waiting for its leader to be confirmed.
    servers.until(lambda: servers.leader("b") and len(servers.voters("b")) == 3)
    for name, replica in servers.replicas("b").items():
        if name != servers.leader("b"):
            replica.group.receive = lambda _peer, _data: None
    servers.send(conn, "$JS.API.DIRECT.GET.KV_b", json.dumps({"seq": 1}).encode(), "d")
    for bucket in "bm":
        servers.call_api("a", f"STREAM.DELETE.KV_{bucket}")
    servers.send_raw(conn, b"INVALID\r\n")
    servers.leave(servers.client("b"))


@pytest.mark.slow
def test_churn_leaves_no_reference_cycles():
    servers = ClusterHarness(3)
    churn(servers)  # fills caches, such as msgspec's
    gc.collect()
    gc.disable()
    try:
        churn(servers)
        assert gc.collect() == 0
    finally:
        gc.enable()
