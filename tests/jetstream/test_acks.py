"""Consumer acks: redelivery, the ack floor and pending counters."""

from collections import OrderedDict
from random import Random

import pytest
from msgspec.structs import replace

from kvcore import limits
from kvcore.jetstream.acks import parse_nak_delay
from kvcore.jetstream.commands import DeleteMessage, Expire, Purge
from kvcore.jetstream.consumer import redelivery
from kvcore.jetstream.stream.consumer_state import ConsumerState
from kvcore.limits import SECOND_NS
from tests.support.api_harness import INBOX, ApiHarness
from tests.support.seeds import seeds

COUNTERS = ("num_ack_pending", "num_redelivered", "num_pending")


@pytest.fixture
def api() -> ApiHarness:
    api = ApiHarness()
    api.make(max_msgs_per_subject=-1)
    api.subscribe()
    return api


def seqs(deliveries) -> list[int]:
    return [int(one.reply.split(".")[5]) for one in deliveries if one.reply]


def delivery_counts(deliveries) -> list[int]:
    return [int(one.reply.split(".")[4]) for one in deliveries if one.reply]


def ack_floor(api: ApiHarness, consumer: str = "d") -> tuple[int, int]:
    at = api.info(consumer)["ack_floor"]
    return at["consumer_seq"], at["stream_seq"]


def counters(api: ApiHarness, consumer: str = "d") -> tuple[int, ...]:
    info = api.info(consumer)
    return tuple(info[name] for name in COUNTERS)


def put_and_deliver(api: ApiHarness, *keys: str, **config: object):
    """Put the keys, create a durable push consumer and return its deliveries."""
    for key in keys:
        api.put(key)
    api.durable(deliver_subject=INBOX, **config)
    return api.poll()


def test_ack_floor_advances_over_contiguous_acks(api):
    one, two, three = put_and_deliver(api, "a", "b", "c")
    api.acknowledge(two)
    assert ack_floor(api) == (0, 0)
    api.acknowledge(one)
    assert ack_floor(api) == (2, 2)
    api.acknowledge(three)
    assert ack_floor(api) == (3, 3)
    assert counters(api) == (0, 0, 0)


def test_ack_floor_skips_filtered_stream_sequences(api):
    for key in ("a", "x", "a", "x", "a"):
        api.put(key)
    one, two, _ = put_and_deliver(api, filter_subject="$KV.b.a")
    api.acknowledge(one)
    assert ack_floor(api) == (1, 2)
    api.acknowledge(two)
    assert ack_floor(api) == (2, 4)


def test_ack_all_covers_earlier_messages(api):
    messages = put_and_deliver(api, "a", "b", "c", ack_policy="all")
    api.acknowledge(messages[1])
    assert ack_floor(api) == (2, 2)
    assert counters(api) == (1, 0, 0)


def test_redelivers_after_ack_wait(api):
    put_and_deliver(api, "a", "b", ack_wait=SECOND_NS)
    again = api.pass_time(SECOND_NS)
    assert (seqs(again), delivery_counts(again)) == ([1, 2], [2, 2])
    assert counters(api) == (2, 2, 0)


def test_acked_message_is_not_redelivered(api):
    one, two = put_and_deliver(api, "a", "b", ack_wait=SECOND_NS)
    api.acknowledge(one)
    assert seqs(api.pass_time(3 * SECOND_NS)) == [2, 2, 2]
    api.acknowledge(two, b"+TERM no use")
    assert api.pass_time(3 * SECOND_NS) == []


def test_nak_redelivers_before_new_messages(api):
    one, _ = put_and_deliver(api, "a", "b")
    api.put("c")
    assert seqs(api.acknowledge(one, b"-NAK")) == [1, 3]


def test_nak_delay_postpones_redelivery(api):
    (one,) = put_and_deliver(api, "a")
    assert api.acknowledge(one, b'-NAK {"delay": 2000000000}') == []
    assert api.pass_time(2 * SECOND_NS - 1) == []
    assert seqs(api.pass_time(1)) == [1]


@pytest.mark.parametrize(
    ("text", "delay"),
    [(b"", None), (b" 1.5s", 1_500_000_000), (b'{"delay":7}', 7), (b"soon", None), (b"{", None)],
)
def test_parses_nak_delay_as_json_or_duration(text, delay):
    assert parse_nak_delay(text) == delay


def test_in_progress_ack_resets_ack_wait(api):
    (one,) = put_and_deliver(api, "a", ack_wait=SECOND_NS)
    api.pass_time(SECOND_NS * 3 // 4)
    api.acknowledge(one, b"+WPI")
    assert api.pass_time(SECOND_NS * 3 // 4) == []
    assert seqs(api.pass_time(SECOND_NS // 4)) == [1]


def test_redelivers_on_time_while_another_ack_timer_is_restarted(api, monkeypatch):
    monkeypatch.setattr(redelivery, "_SLACK_COUNT", 0)
    one, _, three = put_and_deliver(api, "a", "b", "c", ack_wait=SECOND_NS)
    api.acknowledge(one, b"-NAK 1h")
    for _ in range(20):
        api.pass_time(1)
        api.acknowledge(three, b"+WPI")
    assert len(api.hosted["KV_b"].get("d")._redelivery._heap) < 20
    assert seqs(api.pass_time(SECOND_NS - 20)) == [2]


def test_backoff_sets_delay_per_redelivery(api):
    put_and_deliver(api, "a", backoff=[SECOND_NS, 3 * SECOND_NS])
    assert delivery_counts(api.pass_time(SECOND_NS)) == [2]
    assert api.pass_time(3 * SECOND_NS - 1) == []
    assert delivery_counts(api.pass_time(1)) == [3]


def test_redelivery_stops_at_max_deliver(api):
    put_and_deliver(api, "a", ack_wait=SECOND_NS, max_deliver=2)
    assert delivery_counts(api.pass_time(9 * SECOND_NS)) == [2]
    assert counters(api) == (0, 1, 0)


def test_purge_racing_with_max_deliver_clears_counters(api):
    put_and_deliver(api, "a", ack_wait=SECOND_NS, max_deliver=2)
    assert len(api.pass_time(SECOND_NS)) == 1
    purged = api.commit("KV_b", Purge("", 0, 0, "", api.now))
    api.pass_time(SECOND_NS)  # the consumer doesn't know of the purge yet
    api.handle_outcomes("KV_b", [purged])
    assert counters(api) == (0, 0, 0)
    api.restarted()
    assert counters(api) == (0, 0, 0)


def test_max_ack_pending_blocks_new_deliveries(api):
    one, two = put_and_deliver(api, "a", "b", "c", max_ack_pending=2)
    assert counters(api) == (2, 0, 1)
    assert seqs(api.acknowledge(one)) == [3]
    assert seqs(api.acknowledge(two, b"-NAK")) == [2], "a redelivery takes no more room"


def test_removed_message_needs_no_ack(api):
    put_and_deliver(api, "a", "b", "c", ack_wait=SECOND_NS)
    outcome = api.commit("KV_b", DeleteMessage(1, no_erase=False, reply="", time=api.now))
    api.handle_outcomes("KV_b", [outcome])
    assert ack_floor(api) == (1, 1)
    outcome = api.commit("KV_b", Purge("", 0, 3, "", api.now))
    api.handle_outcomes("KV_b", [outcome])
    assert seqs(api.pass_time(SECOND_NS)) == [3]


@pytest.mark.parametrize("deliver", ["", "push"])
@pytest.mark.parametrize(
    "command",
    [
        DeleteMessage(1, no_erase=False, reply="", time=0),
        Purge(filter="$KV.t.a", keep=0, seq=0, reply="", time=0),
        Expire(0),
    ],
)
def test_removed_message_frees_ack_pending_slot(api, deliver, command):
    api.make("KV_t", max_msgs_per_subject=-1, allow_msg_ttl=True)
    api.put("a", header=b"NATS/1.0\r\nNats-TTL: 1\r\n\r\n", name="KV_t")
    api.put("b", name="KV_t")
    api.subscribe("push")
    config = {"deliver_subject": deliver} if deliver else {}
    api.durable(name="KV_t", max_ack_pending=1, **config)
    api.poll("KV_t") if deliver else api.pull(name="KV_t", body={"batch": 2})
    assert seqs(api.deliveries) == [1]
    api.pass_time(2 * SECOND_NS, "KV_t")
    api.handle_outcomes("KV_t", [api.commit("KV_t", replace(command, time=api.now))])
    assert seqs(api.pass_time(0, "KV_t")) == [2]


def test_ack_is_confirmed_after_commit(api):
    (one,) = put_and_deliver(api, "a")
    api.hosted["KV_b"].on_acknowledgement(one.reply, "_I.ack", b"", api.now)
    assert api.confirmed == []
    api.poll()
    assert api.confirmed == ["_I.ack"]


def test_ignores_ack_of_undelivered_message(api):
    (one,) = put_and_deliver(api, "a")
    forged = one._replace(reply="$JS.ACK.KV_b.d.1.7.7.0.0")
    api.acknowledge(forged, reply="_I.ack")
    assert api.confirmed == []
    assert counters(api) == (1, 0, 0)


def test_forged_consumer_sequence_does_not_move_ack_all_floor(api):
    one, _two = put_and_deliver(api, "a", "b", ack_policy="all")
    api.acknowledge(one._replace(reply="$JS.ACK.KV_b.d.1.1.9999.0.0"), reply="_I.ack")
    assert ack_floor(api) == (0, 0)
    api.acknowledge(one)
    assert ack_floor(api) == (1, 1)


def test_removal_does_not_advance_ack_all_floor_past_older_messages(api):
    one, _two, _three = put_and_deliver(api, "a", "b", "c", ack_policy="all", ack_wait=SECOND_NS)
    (again,) = api.acknowledge(one, b"-NAK")
    api.put("d")
    assert seqs(api.poll()) == [4]
    api.acknowledge(again)
    api.handle_outcomes(
        "KV_b", [api.commit("KV_b", DeleteMessage(4, no_erase=False, reply="", time=api.now))]
    )
    _two, three = api.pass_time(SECOND_NS)
    api.acknowledge(three)
    assert api.pass_time(3 * SECOND_NS) == [], "it was acknowledged"


def test_ack_reply_subject_may_contain_no_break_space(api):
    (one,) = put_and_deliver(api, "a")
    api.acknowledge(one, reply="_I.no\u00a0break")
    assert api.confirmed == ["_I.no\u00a0break"]


@pytest.mark.parametrize(("purged", "safe"), [(True, ["_I.ack"]), (False, [])])
def test_recreated_consumer_confirms_old_ack_only_if_message_is_gone(api, purged, safe):
    api.put("a")
    api.durable()
    (one,) = api.pull()
    api.ask("CONSUMER.DELETE.KV_b.d")
    if purged:
        api.ask("STREAM.PURGE.KV_b")
    api.durable(deliver_policy="by_start_sequence", opt_start_seq=1)
    api.acknowledge(one, reply="_I.ack")
    assert api.confirmed == safe
    assert ack_floor(api)[0] == 0


def test_ack_floor_crosses_large_sequence_gap(api):
    api.put("a")
    for _ in range(200):
        api.put("x")
    one, _two = put_and_deliver(api, "a", filter_subject="$KV.b.a")
    api.acknowledge(one)
    assert ack_floor(api) == (1, 201)


def test_purge_visits_only_unacked_messages(api, monkeypatch):
    put_and_deliver(api, *map(str, range(500)), max_ack_pending=3)
    settle, looked = ConsumerState.settle, []

    def counted(state, seq):
        looked.append(seq)
        return settle(state, seq)

    monkeypatch.setattr(ConsumerState, "settle", counted)
    api.handle_outcomes("KV_b", [api.commit("KV_b", Purge("", 0, 0, "", api.now))])
    assert looked == [1, 2, 3, 1, 2, 3], "in the log's copy, then in the leader's"
    assert counters(api) == (0, 0, 0)


def test_large_purge_clears_message_that_reached_max_deliver(api):
    put_and_deliver(api, "a", "b", filter_subject="$KV.b.a", ack_wait=SECOND_NS, max_deliver=2)
    api.pass_time(9 * SECOND_NS)
    assert counters(api) == (0, 1, 0)
    api.ask("STREAM.PURGE.KV_b")  # removes more messages than the consumer tracks
    assert counters(api) == (0, 0, 0)


def test_ack_all_floor_does_not_depend_on_size_of_removal():
    def floor_after(removed):
        state = ConsumerState("all", 1, 0)
        for consumer_seq, seq in enumerate([1, 2, 1, 3, 4], 1):
            state.deliver(seq, consumer_seq, 2 if seq in state.pending else 1)
        state.ack(1, 3)  # the redelivery
        state.settle_removed(removed, lambda seq: seq not in removed)
        return state.floor_consumer, state.floor_stream

    assert floor_after([3, 2, *range(10, 20)]) == floor_after([3, 2])


class CountingDict(OrderedDict):
    """An ordered dict that counts key accesses."""

    looked = 0

    def __contains__(self, key):
        self.looked += 1
        return super().__contains__(key)

    def __iter__(self):
        for key in super().__iter__():
            self.looked += 1
            yield key


@pytest.mark.parametrize("policy", ["explicit", "all"])
def test_in_order_acks_take_linear_work(policy):
    state = ConsumerState(policy, 1, 0)
    for number in range(1, 501):
        state.deliver(100 * number, number, 1)
    state.pending = CountingDict(state.pending)
    for number in range(1, 500):
        assert state.ack(100 * number, number) == [100 * number]
        assert state.floor_consumer == number
    assert state.pending.looked < 5 * 500


@pytest.mark.parametrize(
    "subject",
    ["$JS.ACK.KV_b.d.1.x.1.0.0", "$JS.ACK.KV_b.d.1.-1.1.0.0", "$JS.ACK.KV_b.d.1", "$JS.ACK.KV_b.z"],
)
def test_malformed_acknowledgement_is_ignored(api, subject):
    (one,) = put_and_deliver(api, "a")
    assert api.acknowledge(one._replace(reply=subject), reply="_I.ack") == []
    assert counters(api) == (1, 0, 0)


@pytest.mark.parametrize(
    ("batch_bytes", "replies"), [(limits.ACK_BATCH_BYTES, ["r r r"]), (2, ["", "", "r r", "r"])]
)
def test_acks_in_one_iteration_are_batched_before_replies(api, monkeypatch, batch_bytes, replies):
    monkeypatch.setattr(limits, "ACK_BATCH_BYTES", batch_bytes)
    messages = put_and_deliver(api, "a", "b", "c")
    consumers = api.hosted["KV_b"]
    for message in messages:
        consumers.on_acknowledgement(message.reply, "r", b"+ACK", api.now)
    consumers.poll(api.now, api.subscribed.__contains__)
    assert [command.replies for command in consumers.drain_progress()] == replies
    assert consumers.drain_progress() == []


def test_watch_deliveries_are_not_logged(api):
    api.put("a")
    api.watch(idle_heartbeat=SECOND_NS)
    index = api.index
    assert seqs(api.poll()) == [1]
    assert api.index == index


@pytest.mark.parametrize(("heartbeat", "left"), [(0, 0), (SECOND_NS, 2)])
def test_existing_watch_retains_messages_under_interest_policy_only_with_heartbeats(
    api, heartbeat, left
):
    api.put("a")
    api.watch(idle_heartbeat=heartbeat)
    api.poll()
    config = {**api.ask("STREAM.INFO.KV_b")["config"], "retention": "interest"}
    assert "error" not in api.ask("STREAM.UPDATE.KV_b", config)
    api.put("b")
    api.poll()
    assert len(api.streams["KV_b"].messages) == left
    assert api.ask("CONSUMER.DELETE.KV_b.c1")["success"]
    assert len(api.streams["KV_b"].messages) == 0


def test_durable_resumes_after_restart(api):
    one, _two, _three = put_and_deliver(api, "a", "b", "c", ack_wait=SECOND_NS)
    api.put("d")
    api.acknowledge(one)
    before = api.info()
    api.restarted()
    after = api.info()
    for name in ("ack_floor", "delivered", *COUNTERS):
        for facts in (before, after):
            if isinstance(facts[name], dict):
                facts[name].pop("last_active", None)
        assert after[name] == before[name], name
    assert api.poll() == []
    again = api.pass_time(SECOND_NS)
    assert (seqs(again), delivery_counts(again)) == ([2, 3, 4], [2, 2, 2])
    api.put("e")
    assert seqs(api.poll()) == [5]


def test_last_per_subject_durable_resumes_after_restart(api):
    for key in ("a", "b", "a", "c", "b"):
        api.put(key)
    api.durable(deliver_policy="last_per_subject", filter_subject="$KV.b.>")
    (first,) = api.pull()
    api.put("a")
    api.restarted()
    rest = api.pull(body={"batch": 9})
    assert (seqs([first]), seqs(rest)) == ([3], [4, 5, 6])


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize(
    ("filters", "later", "left"),
    [
        (["a", "b"], "", [2, 4]),  # the last per subject at creation, never an older one
        (["b"], "", [4]),
        (["a", "b"], "ab", [2, 4, 5, 6]),  # plus all later messages
        (["c"], "cc", [5, 6]),
    ],
)
def test_filter_update_on_last_per_subject_durable_selects_as_of_creation(
    api, filters, later, left, is_restarted
):
    for key in "aabb":
        api.put(key)
    policy = {"deliver_policy": "last_per_subject"}
    api.durable(**policy, filter_subject="$KV.b.a")
    for key in later:
        api.put(key)
    changed = api.durable(**policy, filter_subjects=[f"$KV.b.{key}" for key in filters])
    assert changed["num_pending"] == len(left)
    if is_restarted:
        api.restarted()
        assert api.info()["num_pending"] == len(left)
    assert seqs(api.pull(body={"batch": 9})) == left


@pytest.mark.parametrize("is_restarted", [False, True])
def test_filter_update_on_deliver_last_durable_keeps_position(api, is_restarted):
    for key in "aabb":
        api.put(key)
    api.durable(deliver_policy="last", filter_subject="$KV.b.a")
    api.durable(deliver_policy="last", filter_subject="$KV.b.*")
    if is_restarted:
        api.restarted()
    assert seqs(api.pull(body={"batch": 9})) == [2, 3, 4]


def test_deleting_durable_removes_its_records(api):
    before = dict(api.records.scan(b"", b"\xff"))
    api.durable(deliver_subject=INBOX)
    api.poll()
    api.ask("CONSUMER.DELETE.KV_b.d")
    left = dict(api.records.scan(b"", b"\xff"))
    assert [key for key in left if key not in before] == []


@pytest.mark.parametrize("seed", seeds(6, slow=20, soak=100))
@pytest.mark.parametrize("policy", ["explicit", "all", "none"])
def test_replicated_and_live_consumer_state_agree_under_random_operations(seed, policy):
    random = Random(seed)
    api = ApiHarness()
    api.make(max_msgs_per_subject=random.choice([1, 3, -1]))
    api.subscribe()
    api.durable(
        deliver_subject=INBOX,
        ack_policy=policy,
        max_deliver=random.choice([-1, 2, 3]),
        max_ack_pending=0 if policy == "none" else 5,
        **({} if policy == "none" else {"ack_wait": SECOND_NS}),
    )
    for _ in range(120):
        got = [one for one in api.deliveries if one.reply]
        match random.randrange(6):
            case 0 | 1:
                api.put(random.choice("abc"))
            case 2 if got:
                words = [b"+ACK", b"-NAK", b"+TERM", b"+WPI", b"-NAK 2s"]
                api.acknowledge(random.choice(got[-6:]), random.choice(words))
            case 3:
                api.pass_time(random.choice([1, SECOND_NS]))
            case 4 if random.random() < 0.2:
                last = api.streams["KV_b"].last_seq
                purge = Purge("", 0, random.randint(0, last + 1), "", api.now)
                api.handle_outcomes("KV_b", [api.commit("KV_b", purge)])
            case 5 if random.random() < 0.2:
                api.restarted()
            case _:
                api.poll()
    api.poll()
    api.poll()
    known = api.streams["KV_b"].consumer_states["d"]
    info = api.info()
    assert info["num_ack_pending"] == len(known.pending)
    assert info["num_redelivered"] == len(known.redeliveries)
    assert info["ack_floor"]["stream_seq"] == known.floor_stream
    assert info["ack_floor"]["consumer_seq"] == known.floor_consumer
    assert info["delivered"]["consumer_seq"] == known.delivered_consumer
    api.restarted()
    again = api.streams["KV_b"].consumer_states["d"]
    assert again.pending == known.pending
    assert again.redeliveries == known.redeliveries
