"""Pull requests: scheduling, expiry, status replies and retention."""

import pytest

from kvcore.limits import SECOND_NS
from tests.support.api_harness import INBOX, ApiHarness


@pytest.fixture
def api() -> ApiHarness:
    api = ApiHarness()
    api.make(max_msgs_per_subject=-1)
    api.subscribe()
    api.durable()
    return api


def summarize(deliveries) -> list[str]:
    """Return one line per delivery: a status with its headers, or a message's key."""
    return [
        one.header.decode().removeprefix("NATS/1.0 ").strip().replace("\r\n", ", ")
        if one.header
        else one.subject.removeprefix("$KV.b.")
        for one in deliveries
    ]


def test_pull_waits_until_expiry(api):
    assert api.pull(body={"batch": 3, "expires": SECOND_NS}) == []
    api.put("a")
    assert summarize(api.poll()) == ["a"]
    assert summarize(api.pass_time(SECOND_NS)) == [
        "408 Request Timeout, Nats-Pending-Messages: 2, Nats-Pending-Bytes: 0"
    ]
    assert api.info()["num_waiting"] == 0


def test_no_wait_returns_404_when_drained(api):
    assert summarize(api.pull(body={"batch": 2, "no_wait": True})) == ["404 No Messages"]
    api.put("a")
    assert summarize(api.pull(body={"batch": 2, "no_wait": True})) == ["a", "404 No Messages"]


def test_no_wait_blocked_by_max_ack_pending_ends_at_heartbeat(api):
    api.durable("strict", max_ack_pending=1)
    api.put("a")
    api.put("b")
    body = {"batch": 2, "no_wait": True, "expires": SECOND_NS, "idle_heartbeat": SECOND_NS // 4}
    assert summarize(api.pull("strict", body=body)) == ["a"]
    assert summarize(api.pass_time(SECOND_NS // 4)) == ["404 No Messages"]
    assert api.info("strict")["num_waiting"] == 0


def test_no_wait_blocked_by_max_ack_pending_stays_open(api):
    api.durable("strict", max_ack_pending=1)
    api.put("a")
    api.put("b")
    body = {"batch": 2, "no_wait": True, "expires": SECOND_NS}
    assert summarize(api.pull("strict", body=body)) == ["a"]
    assert summarize(api.pass_time(SECOND_NS // 2)) == []


def test_pulls_are_served_round_robin(api):
    api.subscribe("_I.b")
    api.pull(body={"batch": 2})
    api.pull(to="_I.b", body={"batch": 2})
    for key in "wxyz":
        api.put(key)
    assert [one.to for one in api.poll()] == [INBOX, "_I.b", INBOX, "_I.b"]


def test_pull_without_subscriber_is_not_served(api):
    api.subscribe("_I.b")
    api.pull(to="_I.b", body={"batch": 2})
    assert api.info()["num_waiting"] == 1
    api.unsubscribe("_I.b")
    assert api.info()["num_waiting"] == 0
    api.put("a")
    assert api.poll() == []
    assert summarize(api.pull()) == ["a"]


def test_pull_survives_brief_disconnect(api):
    body = {"batch": 2, "max_bytes": 1000, "expires": 20 * SECOND_NS, "idle_heartbeat": SECOND_NS}
    api.pull(body=body)
    api.unsubscribe()
    api.put("a")
    assert api.pass_time(4 * SECOND_NS) == []
    api.subscribe()
    assert summarize(api.poll())[0] == "a"
    assert api.info()["num_waiting"] == 1


def test_pull_is_dropped_after_long_disconnect(api):
    api.pull(body={"batch": 1})
    api.unsubscribe()
    api.pass_time(31 * SECOND_NS)
    api.put("a")
    api.subscribe()
    assert api.poll() == []


def test_only_the_newest_disconnected_pulls_are_kept(api, monkeypatch):
    monkeypatch.setattr("kvcore.limits.DEFAULT_MAX_WAITING_PULLS", 2)
    api.durable("e")
    inboxes = ["_I.1", "_I.2", "_I.3"]
    for inbox in inboxes:
        api.subscribe(inbox)
        api.pull("e", inbox)
        api.unsubscribe(inbox)
        api.poll()
    for inbox in inboxes:
        api.subscribe(inbox)
        api.put("a")
    assert [one.to for one in api.poll()] == inboxes[1:]


def test_inactive_threshold_starts_at_disconnect(api):
    api.durable("e", inactive_threshold=5 * SECOND_NS)
    api.pull("e", body={"batch": 1})
    api.pass_time(20 * SECOND_NS)
    api.unsubscribe()
    api.pass_time(4 * SECOND_NS)
    assert api.hosted["KV_b"].drain_abandoned() == []
    api.pass_time(SECOND_NS)
    assert api.hosted["KV_b"].drain_abandoned() == ["e"]


def test_message_over_max_bytes_ends_pull(api):
    api.put("a", b"x" * 100)
    assert summarize(api.pull(body={"batch": 1, "max_bytes": 50})) == [
        "409 Message Size Exceeds MaxBytes, Nats-Pending-Messages: 1, Nats-Pending-Bytes: 50"
    ]
    assert summarize(api.pull()) == ["a"]


@pytest.mark.parametrize(("max_waiting", "server_limit"), [(1, 100), (100, 1)])
def test_enforces_max_waiting(api, monkeypatch, max_waiting, server_limit):
    monkeypatch.setattr("kvcore.limits.MAX_WAITING_PULLS", server_limit)
    api.durable("few", max_waiting=max_waiting)
    assert api.pull("few", body={"batch": 1}) == []
    assert summarize(api.pull("few", body={"batch": 1})) == ["409 Exceeded MaxWaiting"]


@pytest.mark.parametrize(
    "body",
    [b"{", {"batch": "x"}, {"expires": SECOND_NS, "idle_heartbeat": SECOND_NS}, {"no_wait": 1}],
)
def test_rejects_invalid_pull(api, body):
    (line,) = summarize(api.pull(body=body))
    assert line.startswith("400 Bad Request - ")


def test_heartbeats_come_while_a_request_waits(api):
    api.pull(body={"batch": 1, "expires": 4 * SECOND_NS, "idle_heartbeat": SECOND_NS})
    beats = summarize(api.pass_time(3 * SECOND_NS))
    assert beats == ["100 Idle Heartbeat, Nats-Last-Consumer: 0, Nats-Last-Stream: 0"] * 3


def test_consumer_delete_notifies_waiting_pulls(api):
    api.pull(body={"batch": 1})
    api.ask("CONSUMER.DELETE.KV_b.d")
    assert summarize(api.poll()) == ["409 Consumer Deleted"]


def test_push_consumer_rejects_pulls(api):
    api.durable("push", deliver_subject="elsewhere")
    assert summarize(api.pull("push")) == ["409 Consumer is push based"]


def test_idle_ephemeral_consumer_is_abandoned(api):
    body = {"stream_name": "KV_b", "config": {"ack_policy": "explicit"}}
    api.ask("CONSUMER.CREATE.KV_b.e", body)
    api.pull("e", body={"batch": 1, "expires": 20 * SECOND_NS})
    api.pass_time(20 * SECOND_NS)
    assert api.hosted["KV_b"].drain_abandoned() == []
    api.pass_time(5 * SECOND_NS)
    assert api.hosted["KV_b"].drain_abandoned() == ["e"]


def test_ephemeral_consumer_gets_grace_period_after_restart(api):
    body = {"stream_name": "KV_b", "config": {"ack_policy": "explicit"}}
    api.ask("CONSUMER.CREATE.KV_b.e", body)
    api.restarted()
    api.pass_time(34 * SECOND_NS)  # a typical pull expiry plus almost the default threshold
    assert api.hosted["KV_b"].drain_abandoned() == []
    api.pass_time(SECOND_NS)
    assert api.hosted["KV_b"].drain_abandoned() == ["e"]


class TestRetention:
    def test_work_queue_keeps_a_message_until_it_is_acknowledged(self):
        api = ApiHarness()
        api.make(retention="workqueue", max_msgs_per_subject=-1)
        api.subscribe()
        api.durable()
        api.put("a")
        api.put("b")
        one, _ = api.pull(body={"batch": 2})
        assert len(api.streams["KV_b"].messages) == 2
        api.acknowledge(one)
        assert (api.streams["KV_b"].first_seq, len(api.streams["KV_b"].messages)) == (2, 1)

    def test_interest_stream_keeps_a_message_until_all_have_acknowledged_it(self):
        api = ApiHarness()
        api.make(retention="interest", max_msgs_per_subject=-1)
        api.subscribe()
        for name in ("one", "two"):
            api.durable(name)
        api.put("a")
        (first,), (second,) = api.pull("one"), api.pull("two")
        api.acknowledge(first)
        assert len(api.streams["KV_b"].messages) == 1
        api.acknowledge(second)
        assert len(api.streams["KV_b"].messages) == 0

    def test_work_queue_keeps_message_after_max_deliver(self):
        api = ApiHarness()
        api.make(retention="workqueue", max_msgs_per_subject=-1)
        api.subscribe()
        api.durable(max_deliver=1, ack_wait=SECOND_NS)
        api.put("a")
        api.pull()
        api.pass_time(2 * SECOND_NS)
        assert api.info()["num_ack_pending"] == 0
        assert len(api.streams["KV_b"].messages) == 1
