"""Push consumers: deliver policies, ordering, pending counts, heartbeats and flow control."""

import json

import pytest

from kvcore import limits
from kvcore.jetstream.clocks import Clock
from kvcore.jetstream.commands import CreateConsumer, DeleteConsumer, DeleteMessage, Publish, Purge
from kvcore.jetstream.consumer import flow_control, registry
from kvcore.jetstream.consumer.consumer import RESUMED
from kvcore.jetstream.consumer.registry import Consumers
from kvcore.limits import MILLISECOND_NS, SECOND_NS
from tests.support.api_harness import INBOX, ApiHarness


@pytest.fixture
def api() -> ApiHarness:
    api = ApiHarness()
    api.make(max_msgs_per_subject=5)
    return api


def summarize(deliveries) -> list[tuple[str, int, int, int]]:
    """Return each message's key, stream sequence, consumer sequence and pending count."""
    out = []
    for one in deliveries:
        if one.reply.startswith("$JS.ACK."):
            tokens = one.reply.split(".")
            assert len(tokens) == 9
            out.append(
                (one.subject.removeprefix("$KV.b."), int(tokens[5]), int(tokens[6]), int(tokens[8]))
            )
    return out


def put_keys(api: ApiHarness, *keys: str) -> None:
    for key in keys:
        api.put(key)
        api.now += SECOND_NS


def test_pending_counts_down_to_zero_and_consumer_sequence_up_from_one(api):
    put_keys(api, "a", "b", "c")
    assert api.watch()["num_pending"] == 3
    api.subscribe()
    assert summarize(api.poll()) == [("a", 1, 1, 2), ("b", 2, 2, 1), ("c", 3, 3, 0)]
    api.put("d")
    assert summarize(api.poll()) == [("d", 4, 4, 0)]


def test_ack_reply_names_stream_consumer_sequences_time_and_pending(api):
    time = api.now
    api.put("a")
    api.watch()
    api.subscribe()
    (one,) = api.poll()
    assert one.reply == f"$JS.ACK.KV_b.c1.1.1.1.{time}.0"
    assert (one.to, one.subject, one.header, one.payload) == (INBOX, "$KV.b.a", None, b"v")


def test_delivery_waits_for_subscriber(api):
    put_keys(api, "a")
    api.watch()
    assert api.poll() == []
    assert api.ask("CONSUMER.INFO.KV_b.c1")["num_pending"] == 1
    api.subscribe()
    assert len(api.poll()) == 1


def test_delivery_pauses_while_the_subscriber_is_away(api):
    api.watch()
    api.subscribe()
    api.poll()
    api.unsubscribe()
    api.put("a")
    assert api.poll() == []
    api.subscribe()
    assert summarize(api.poll()) == [("a", 1, 1, 0)]


POLICIES = [
    ({"deliver_policy": "all"}, [1, 2, 3, 4, 5], 0),
    ({"deliver_policy": "new"}, [], 5),
    ({"deliver_policy": "last"}, [5], 4),
    ({"deliver_policy": "last", "filter_subject": "$KV.b.a"}, [4], 3),
    ({"deliver_policy": "last", "filter_subject": "$KV.b.none"}, [], 0),
    ({"deliver_policy": "last_per_subject", "filter_subject": "$KV.b.>"}, [3, 4, 5], 2),
    ({"deliver_policy": "last_per_subject", "filter_subjects": ["$KV.b.a", "$KV.b.c"]}, [3, 4], 2),
    ({"deliver_policy": "last_per_subject", "filter_subject": "$KV.b.none"}, [], 4),
    ({"deliver_policy": "by_start_sequence", "opt_start_seq": 3}, [3, 4, 5], 2),
    ({"deliver_policy": "by_start_sequence", "opt_start_seq": 77}, [], 76),
    ({"deliver_policy": "by_start_time", "opt_start_time": "2026-01-01T00:00:02.5Z"}, [4, 5], 3),
    ({"deliver_policy": "by_start_time", "opt_start_time": "2020-01-01T00:00:00Z"}, range(1, 6), 0),
    ({"deliver_policy": "by_start_time", "opt_start_time": "2040-01-01T00:00:00Z"}, [], 5),
    ({"filter_subject": "$KV.b.a"}, [1, 4], 0),
    ({"filter_subjects": ["$KV.b.a", "$KV.b.b"]}, [1, 2, 4, 5], 0),
    ({"filter_subject": "other.>"}, [], 0),
]


@pytest.mark.parametrize(("config", "expected", "before"), POLICIES)
def test_deliver_policy_chooses_where_to_start(api, config, expected, before):
    put_keys(api, "a", "b", "c", "a", "b")
    created = api.watch(**config)
    assert created["num_pending"] == len(expected)
    assert created["delivered"] == {"consumer_seq": 0, "stream_seq": before}
    api.subscribe()
    assert [one[1] for one in summarize(api.poll())] == list(expected)


@pytest.mark.parametrize("key", ["none", "b"])
def test_last_per_subject_with_history_one_starts_at_first_message(key):
    api = ApiHarness()
    config = {"name": "KV_h", "subjects": ["$KV.h.>"], "max_msgs_per_subject": 1}
    api.ask("STREAM.CREATE.KV_h", config)
    for each in ("a", "b", "a"):
        api.put(each, name="KV_h")
    watch = {"deliver_policy": "last_per_subject", "filter_subject": f"$KV.h.{key}"}
    asked = {"stream_name": "KV_h", "config": {"deliver_subject": "to.me", **watch}}
    created = api.ask("CONSUMER.CREATE.KV_h", asked)
    assert created["delivered"]["stream_seq"] == 1  # the stream begins at 2


def test_watch_of_purged_stream_starts_at_last_sequence(api):
    put_keys(api, "a", "b")
    api.ask("STREAM.PURGE.KV_b")
    for policy in ("last", "last_per_subject"):
        created = api.watch(policy, deliver_policy=policy, filter_subject="$KV.b.>")
        assert created["delivered"]["stream_seq"] == 2


def test_new_messages_follow_the_snapshot_of_each_policy(api):
    put_keys(api, "a", "b", "a")
    api.watch(deliver_policy="last_per_subject", filter_subject="$KV.b.>")
    api.put("a")
    api.put("z")
    api.subscribe()
    assert [one[1] for one in summarize(api.poll())] == [2, 3, 4, 5]


def test_start_sequence_in_the_future_waits_for_it(api):
    api.watch(deliver_policy="by_start_sequence", opt_start_seq=3)
    put_keys(api, "a", "b", "c", "d")
    api.subscribe()
    assert [one[1] for one in summarize(api.poll())] == [3, 4]


def test_watch_resuming_beyond_end_of_memory_stream_gets_current_messages(api):
    api.make("KV_m", storage="memory", max_msgs_per_subject=5)
    for key in "ab":
        api.put(key, name="KV_m")
    start = {"deliver_policy": "by_start_sequence", "idle_heartbeat": 5 * SECOND_NS}
    assert api.watch("before", "KV_m", **start, opt_start_seq=51)["num_pending"] == 2
    assert api.watch("next", "KV_m", **start, opt_start_seq=3)["num_pending"] == 0


def test_future_start_sequence_survives_filter_update(api):
    start = {"deliver_policy": "by_start_sequence", "opt_start_seq": 3}
    api.watch(**start)
    assert "error" not in api.watch(**start, filter_subject="$KV.b.>")
    put_keys(api, "a", "b", "c", "d")
    api.subscribe()
    assert [one[1] for one in summarize(api.poll())] == [3, 4]


def test_overwritten_value_leaves_the_snapshot_and_the_new_one_joins_it():
    api = ApiHarness()
    api.make(max_msgs_per_subject=1)
    put_keys(api, "a", "b", "c")
    api.watch(deliver_policy="last_per_subject", filter_subject="$KV.b.>")
    api.put("a")
    assert api.ask("CONSUMER.INFO.KV_b.c1")["num_pending"] == 3
    api.subscribe()
    assert summarize(api.poll()) == [("b", 2, 1, 2), ("c", 3, 2, 1), ("a", 4, 3, 0)]


@pytest.mark.parametrize(
    "command",
    [
        DeleteMessage(2, no_erase=False, reply="", time=0),
        Purge(filter="$KV.b.b", keep=0, seq=0, reply="", time=0),
    ],
)
def test_removal_reduces_pending_count_immediately(api, command):
    put_keys(api, "a", "b", "c")
    api.watch()
    api.handle_outcomes("KV_b", [api.commit("KV_b", command)])
    assert api.ask("CONSUMER.INFO.KV_b.c1")["num_pending"] == 2
    api.subscribe()
    assert [one[1] for one in summarize(api.poll())] == [1, 3]


@pytest.mark.parametrize("count", [10, 100])
def test_purging_everything_leaves_nothing_pending(api, count):
    put_keys(api, *(f"k{n}" for n in range(count)))
    api.watch()
    api.subscribe()
    api.poll(budget=5)
    api.ask("STREAM.PURGE.KV_b")
    assert api.poll() == []
    assert api.ask("CONSUMER.INFO.KV_b.c1")["num_pending"] == 0
    api.put("z")
    assert summarize(api.poll()) == [("z", count + 1, 6, 0)]


def test_purge_reduces_pending_count_immediately(api):
    put_keys(api, "a", "b", "c", "d")
    api.watch()
    consumer = api.hosted["KV_b"].get("c1")
    api.ask("STREAM.PURGE.KV_b", {"seq": 3})
    assert consumer.num_pending == 2


def test_batched_outcomes_are_processed_in_order(api):
    """All commands of an iteration are applied before the first outcome is processed."""
    config = b'{"deliver_subject":"_INBOX.x","deliver_policy":"new"}'
    outcomes = [
        api.commit("KV_b", Publish("$KV.b.a", "", None, b"", 0)),
        api.commit("KV_b", CreateConsumer(config, "n", "", "r", 0)),
        api.commit("KV_b", Publish("$KV.b.b", "", None, b"", 0)),
        api.commit("KV_b", CreateConsumer(config, "gone", "", "r", 0)),
        api.commit("KV_b", DeleteConsumer("gone", "r", 0)),
    ]
    api.handle_outcomes("KV_b", outcomes)
    api.subscribe()
    assert summarize(api.poll()) == [("b", 2, 1, 0)]
    assert api.hosted["KV_b"].get("gone") is None


def test_concurrent_queue_group_members_create_one_consumer(api):
    """No member found an existing consumer; the losers join the winner on their next call."""
    actions = []
    for member in ("x", "y", "x"):
        config = {"durable_name": "d", "deliver_subject": f"_I.{member}", "deliver_group": "g"}
        body = json.dumps({"stream_name": "KV_b", "config": config}).encode()
        subject = "$JS.API.CONSUMER.DURABLE.CREATE.KV_b.d"
        actions += api.core.handle(subject, f"r{len(actions)}", body, api.now)
    outcomes = [api.commit("KV_b", action.command) for action in actions]
    answers = [json.loads(one.payload) for one in api.handle_outcomes("KV_b", outcomes)]
    assert [one.get("error", {}).get("err_code") for one in answers] == [None, 10013, None]
    assert api.info("d")["config"]["deliver_subject"] == "_I.x"


def test_headers_only_replaces_payload_with_size_header(api):
    api.put("a", b"hello")
    api.put("b", b"hi", b"NATS/1.0\r\nKV-Operation: DEL\r\n\r\n")
    api.watch(headers_only=True)
    api.subscribe()
    first, second = api.poll()
    assert (first.header, first.payload) == (b"NATS/1.0\r\nNats-Msg-Size: 5\r\n\r\n", b"")
    assert second.header == b"NATS/1.0\r\nKV-Operation: DEL\r\nNats-Msg-Size: 2\r\n\r\n"


def test_large_snapshot_is_delivered_in_batches_without_delay(api):
    put_keys(api, *(f"k{n}" for n in range(25)))
    api.watch()
    api.subscribe()
    sizes = []
    while api.hosted["KV_b"].deadline() == 0:
        sizes.append(len(api.poll(budget=10)))
    assert sizes == [10, 10, 5]
    assert summarize(api.deliveries)[-1] == ("k24", 25, 25, 0)


def test_watches_are_served_round_robin(api):
    put_keys(api, *(f"k{n}" for n in range(20)))
    api.watch("c1")
    api.watch("c2", deliver_subject="_INBOX.y")
    api.subscribe("_INBOX.x")
    api.subscribe("_INBOX.y")
    assert [api.poll(budget=5)[0].to for _ in range(4)] == ["_INBOX.x", "_INBOX.y"] * 2


def test_heartbeat_comes_after_the_interval_without_a_delivery(api):
    api.watch(idle_heartbeat=5 * SECOND_NS)
    api.subscribe()
    api.poll()
    api.pass_time(3 * SECOND_NS)
    api.put("a")
    api.poll()
    assert api.pass_time(5 * SECOND_NS - 1) == []
    (beat,) = api.pass_time(1)
    assert (beat.to, beat.subject, beat.reply, beat.payload) == (INBOX, INBOX, "", b"")
    assert beat.header == (
        b"NATS/1.0 100 Idle Heartbeat\r\nNats-Last-Consumer: 1\r\nNats-Last-Stream: 1\r\n\r\n"
    )
    assert len(api.pass_time(20 * SECOND_NS)) == 4


def test_no_heartbeat_without_subscriber(api):
    api.watch(idle_heartbeat=SECOND_NS, inactive_threshold=60 * SECOND_NS)
    assert api.pass_time(30 * SECOND_NS) == []


def start_large_watch(api: ApiHarness, count: int = 40, size: int = 100_000) -> None:
    for n in range(count):
        api.put(f"k{n}", bytes(size))
    api.watch(flow_control=True, idle_heartbeat=5 * SECOND_NS)
    api.subscribe()


def flow_requests(deliveries) -> list[str]:
    return [one.reply for one in deliveries if one.reply.startswith("$JS.FC.")]


def test_flow_control_requests_at_half_window_and_stalls_at_full_window(api):
    value_bytes = 100_000
    start_large_watch(api, size=value_bytes)
    out = api.poll()
    (request,) = flow_requests(out)
    assert request.startswith("$JS.FC.KV_b.c1.")
    assert len(request.split(".")[-1]) == 4
    at = [one.reply for one in out].index(request)
    assert at == limits.FLOW_WINDOW_FIRST_BYTES // 2 // value_bytes + 1
    assert len(out) - 1 == limits.FLOW_WINDOW_FIRST_BYTES // value_bytes + 1
    assert api.poll() == []
    assert out[at].header == b"NATS/1.0 100 FlowControl Request\r\n\r\n"


def test_stalled_consumer_flags_heartbeats_and_resumes_on_flow_reply(api):
    start_large_watch(api)
    (request,) = flow_requests(api.poll())
    (beat,) = api.pass_time(5 * SECOND_NS)
    assert f"Nats-Consumer-Stalled: {request}\r\n\r\n".encode() in beat.header
    consumers = api.hosted["KV_b"]
    consumers.on_flow_reply("$JS.FC.KV_b.c1.zzzz", api.now)
    assert api.poll() == []
    consumers.on_flow_reply(request, api.now)
    more = api.poll()
    assert len(more) > 15
    assert summarize(api.deliveries)[-1][3] == 0


def test_flow_window_doubles_per_reply_up_to_limit(api):
    start_large_watch(api, count=1)
    flow = api.hosted["KV_b"].get("c1")._flow
    windows = []
    for _ in range(7):
        request = ""
        while not request:
            request = flow.record_sent(1000_000)
        flow.handle_reply(request)
        windows.append(flow.window // limits.MIB)
    assert windows == [4, 8, 16, 32, 32, 32, 32]


def test_consumer_without_a_subscriber_is_abandoned_after_its_threshold(api):
    api.watch(inactive_threshold=10 * SECOND_NS)
    api.subscribe()
    api.poll()
    api.pass_time(60 * SECOND_NS)
    assert api.hosted["KV_b"].drain_abandoned() == []
    api.unsubscribe()
    api.poll()
    api.pass_time(10 * SECOND_NS - 1)
    assert api.hosted["KV_b"].drain_abandoned() == []
    api.pass_time(1)
    assert api.hosted["KV_b"].drain_abandoned() == ["c1"]
    assert api.hosted["KV_b"].drain_abandoned() == []
    assert api.hosted["KV_b"].deadline() is None


def test_inactive_threshold_defaults_to_five_seconds(api):
    assert api.watch()["config"]["inactive_threshold"] == 5 * SECOND_NS


def test_subscriber_that_comes_back_in_time_keeps_the_consumer(api):
    api.watch()
    for _ in range(3):
        api.subscribe()
        api.poll()
        api.pass_time(60 * SECOND_NS)
        api.unsubscribe()
        api.poll()
        api.pass_time(4 * SECOND_NS)
    assert api.hosted["KV_b"].drain_abandoned() == []


def test_info_reports_delivered_sequences_and_push_bound(api):
    put_keys(api, "a", "b")
    api.watch()
    api.subscribe()
    api.poll()
    info = api.ask("CONSUMER.INFO.KV_b.c1")
    assert info["delivered"]["consumer_seq"] == info["delivered"]["stream_seq"] == 2
    assert info["delivered"]["last_active"] == info["ts"]
    assert info["ack_floor"] == {"consumer_seq": 2, "stream_seq": 2}
    assert info["push_bound"] is True
    assert (info["num_ack_pending"], info["num_redelivered"], info["num_waiting"]) == (0, 0, 0)


def test_heartbeat_after_restart_forces_client_sequence_mismatch(api):
    put_keys(api, "a", "b")
    api.watch(idle_heartbeat=5 * SECOND_NS)
    api.hosted["KV_b"] = Consumers(api.streams["KV_b"], Clock(api.now))
    api.subscribe()
    (beat,) = api.poll()
    assert f"Nats-Last-Consumer: {RESUMED}\r\n".encode() in beat.header
    api.put("c")
    assert summarize(api.poll()) == [("c", 3, RESUMED + 1, 0)]


def test_filter_update_recomputes_pending(api):
    put_keys(api, "a", "b", "c")
    api.watch(filter_subject="$KV.b.a")
    assert api.watch(filter_subject="$KV.b.*")["num_pending"] == 3
    api.put("d")
    api.subscribe()
    assert [one[1] for one in summarize(api.poll())] == [1, 2, 3, 4]


def test_filter_update_keeps_last_per_subject_semantics(api):
    put_keys(api, "a", "b", "a", "b")
    policy = {"deliver_policy": "last_per_subject"}
    api.watch(**policy, filter_subject="$KV.b.b")
    api.put("b")
    assert api.watch(**policy, filter_subject="$KV.b.*")["num_pending"] == 2
    api.subscribe()
    assert [one[1] for one in summarize(api.poll())] == [4, 5]


def test_polls_only_consumers_with_matching_filter(api):
    for n in range(50):
        api.watch(f"c{n}", filter_subject=f"$KV.b.k{n}", deliver_subject=f"_INBOX.{n}")
        api.subscribe(f"_INBOX.{n}")
    api.poll()
    asked = []
    api.put("k7")
    api.hosted["KV_b"].poll(api.now, lambda subject: asked.append(subject) or True, 500)
    assert asked == ["_INBOX.7"]


def test_flow_control_ids_are_unique(api):
    start_large_watch(api, count=1)
    flow = api.hosted["KV_b"].get("c1")._flow
    ids = [flow._next_id() for _ in range(2000)]
    assert len(dict.fromkeys(ids)) == len(ids)


@pytest.mark.parametrize("ack_policy", ["none", "explicit"])
@pytest.mark.parametrize(
    ("sizes", "counts"),
    [([600] * 6, [2, 3]), ([600, 5000, 600], [2, 1])],
    ids=["bytes after the request stay in flight", "message larger than the window"],
)
def test_flow_reply_reopens_full_window(api, monkeypatch, ack_policy, sizes, counts):
    monkeypatch.setattr(limits, "FLOW_WINDOW_FIRST_BYTES", 1000)
    for number, size in enumerate(sizes):
        api.put(f"k{number}", bytes(size))
    api.watch(flow_control=True, idle_heartbeat=SECOND_NS, ack_policy=ack_policy)
    api.subscribe()
    before = api.poll()
    (request,) = flow_requests(before)
    api.hosted["KV_b"].on_flow_reply(request, api.now)
    assert [len(summarize(before)), len(summarize(api.poll()))] == counts


def test_flow_control_ids_wrap_around(monkeypatch):
    monkeypatch.setattr(flow_control, "_ID_COUNT", 3)
    flow = flow_control.FlowWindow("KV_b", "c1")
    assert [flow._next_id() for _ in range(4)] == ["0001", "0002", "0000", "0001"]


def test_consumers_share_the_message_budget_of_a_poll(api):
    put_keys(api, "a", "b")
    api.watch("c1")
    api.watch("c2")
    api.subscribe()
    assert [len(api.poll(budget=3)) for _ in range(3)] == [3, 1, 0]


@pytest.mark.parametrize("ack_policy", ["none", "explicit"])
def test_poll_stops_at_byte_budget(api, monkeypatch, ack_policy):
    monkeypatch.setattr(limits, "MAX_DELIVERIES_PER_ITERATION_BYTES", 200)
    for key in "abcd":
        api.put(key, bytes(100))
    for name in ("c1", "c2"):
        api.watch(name, idle_heartbeat=SECOND_NS, ack_policy=ack_policy)
    api.subscribe()
    assert [len(api.poll()) for _ in range(5)] == [2, 2, 2, 2, 0]


def test_heartbeat_is_on_time_after_other_consumers_are_deleted(api, monkeypatch):
    monkeypatch.setattr(registry, "_SLACK_COUNT", 0)
    api.subscribe()
    for name in "abcd":
        api.watch(name, idle_heartbeat=60 * SECOND_NS)
    api.watch("frequent", idle_heartbeat=SECOND_NS)
    api.poll()
    for name in "bcd":  # enough to rebuild the heap of deadlines
        api.ask(f"CONSUMER.DELETE.KV_b.{name}")
    assert len(api.pass_time(SECOND_NS)) == 1


def test_deadline_is_none_when_there_is_nothing_to_wait_for(api):
    assert api.hosted["KV_b"].deadline() is None
    api.watch()
    api.subscribe()
    api.poll()
    api.pass_time(MILLISECOND_NS)
    assert api.hosted["KV_b"].deadline() is None or api.hosted["KV_b"].deadline() > api.now
