"""Ordered consumers after a restart or a reconnect, and the search that they share."""

from random import Random

import pytest

from kvcore import limits
from kvcore.jetstream.consumer import shared_search
from kvcore.jetstream.consumer.consumer import RESUMED
from kvcore.jetstream.consumer.shared_search import SharedSearch
from kvcore.jetstream.stream.records import encode_stamped
from kvcore.limits import SECOND_NS
from kvcore.storage import keys
from tests.support.api_harness import ApiHarness
from tests.support.seeds import seeds

ORDERED = {"flow_control": True, "idle_heartbeat": 5 * SECOND_NS, "max_deliver": 1}


@pytest.fixture
def api():
    harness = ApiHarness()
    harness.make()
    return harness


def deliver(api):
    """Poll until idle, and return each message's stream sequence and consumer sequence."""
    replies = [each.reply.split(".") for each in api.pass_time(0) if each.reply]
    return [(int(tokens[5]), int(tokens[6])) for tokens in replies]


def delete(api, seq):
    assert api.ask("STREAM.MSG.DELETE.KV_b", {"seq": seq})["success"]


def test_resumed_watch_repeats_only_its_newest_match(api):
    for key in ("a.1", "a.2", "b.1"):
        api.put(key)
    api.watch(filter_subject="$KV.b.a.*", **ORDERED)
    api.restarted()
    api.subscribe()
    assert deliver(api) == [(2, RESUMED + 1)]
    assert len(api.deliveries) == 1, "no heartbeat"
    assert api.info("c1")["num_pending"] == 1, "the client has not caught up"


def test_resumed_watch_repeats_an_older_match_if_the_newest_is_removed(api):
    api.put("a")
    api.put("b")
    api.watch(**ORDERED)
    api.restarted()
    delete(api, 2)
    api.subscribe()
    assert deliver(api) == [(1, RESUMED + 1)]


@pytest.mark.parametrize(
    "start",
    [{"deliver_policy": "new"}, {"deliver_policy": "by_start_sequence", "opt_start_seq": 2}],
)
def test_resumed_watch_continues_if_nothing_has_matched_since_its_start(api, start):
    api.put("a")
    created = api.watch(filter_subject="$KV.b.a", **start, **ORDERED)
    api.put("b")
    api.restarted()
    api.subscribe()
    assert deliver(api) == []
    assert b"Nats-Last-Consumer: 0\r\n" in api.deliveries[0].header
    assert api.info("c1")["config"] == created["config"]
    api.put("a")
    assert deliver(api) == [(3, 1)]


def test_updates_only_watch_from_release_0_2_0_restarts(api):
    api.put("a")
    api.watch(deliver_policy="new", **ORDERED)
    stream = api.streams["KV_b"]
    key, (config, created, _) = keys.consumer(stream.gid, "c1"), stream.consumers["c1"]
    api.records.put(key, encode_stamped(created, config.encode()))
    api.restarted()
    api.subscribe()
    assert deliver(api) == [(1, RESUMED + 1)]


def test_unordered_consumer_gets_no_duplicate(api):
    api.put("a")
    api.watch(flow_control=True, idle_heartbeat=5 * SECOND_NS)
    api.subscribe()
    assert deliver(api) == [(1, 1)]
    api.subscribe()
    api.restarted()
    assert deliver(api) == []


def test_reconnect_repeats_a_message_only_if_no_other_is_pending(api):
    api.put("a")
    api.watch(**ORDERED)
    api.subscribe()
    assert deliver(api) == [(1, 1)]
    api.subscribe(">")  # an observer is not the watcher
    assert deliver(api) == []
    api.unsubscribe()
    api.put("b")
    api.subscribe()
    assert deliver(api) == [(2, 2)]
    api.subscribe()
    assert deliver(api) == [(2, RESUMED + 1)]


def test_reconnect_after_a_restart_cannot_hide_a_gap(api):
    api.put("a")
    api.watch(**ORDERED)
    api.subscribe()
    assert deliver(api) == [(1, 1)]
    delete(api, 1)
    api.restarted()
    api.put("b")
    assert deliver(api) == [(2, 1)], "if this is lost, the client still expects 2"
    api.put("c")
    api.subscribe()
    assert deliver(api) == [(3, RESUMED + 1)]


@pytest.mark.parametrize("pattern", ["$KV.b.*.w{}", "$KV.b.*.w0", "$KV.b.old.>", "$KV.b.>"])
def test_failover_scans_the_keys_once_for_all_watches(api, pattern, monkeypatch):
    monkeypatch.setattr(shared_search, "_FEW_SUBJECTS_COUNT", 10)
    monkeypatch.setattr(limits, "MAX_SEARCHED_PER_STEP", 100)
    watch_count, key_count = 30, 1000
    filters = [pattern.format(number) for number in range(watch_count)]
    for number in range(key_count):
        api.put(f"old.w{number}" if number < key_count // 2 else f"new.k{number}")
    for number, subject in enumerate(filters):
        api.watch(f"old{number}", filter_subject=subject, **ORDERED)
    api.restarted()
    api.subscribe()
    deliver(api)
    acks = [delivery.reply.split(".") for delivery in api.deliveries]
    repeats = {tokens[3]: int(tokens[5]) for tokens in acks}
    for number, subject in enumerate(filters):
        start = {"deliver_policy": "by_start_sequence", "opt_start_seq": repeats[f"old{number}"]}
        api.watch(f"new{number}", filter_subject=subject, **start, **ORDERED)
    assert sorted(deliver(api)) == sorted((seq, 1) for seq in repeats.values())
    assert api.streams["KV_b"].messages.scanned_count <= key_count + 2 * watch_count


@pytest.mark.parametrize("seed", seeds(5, soak=200))
def test_shared_search_agrees_with_a_plain_search_during_writes(api, seed, monkeypatch):
    monkeypatch.setattr(shared_search, "_FEW_SUBJECTS_COUNT", 2)
    monkeypatch.setattr(limits, "MAX_SEARCHED_PER_STEP", 4)
    rng, messages = Random(seed), api.streams["KV_b"].messages
    patterns = [f"$KV.b.{keys}" for keys in ("*.0", "*.1", "0.*", "1.>", "2.2", ">", "*.none")]
    search = SharedSearch(messages, lambda: patterns[:-2])

    def write():
        for _ in range(rng.randrange(3)):
            api.put(f"{rng.randrange(6)}.{rng.randrange(6)}")

    for _ in range(60):
        write()
        filters, first = (
            rng.sample(patterns, rng.randint(0, 2)),
            rng.randint(1, messages.last_seq + 2),
        )
        expected = messages.sequences(filters, first)
        steps = search.find_newest(filters, first)
        with pytest.raises(StopIteration) as end:
            exhaust(steps)
        assert end.value.value == max(expected, default=0)
        found = []
        for chunk in search.walk(filters, first):
            assert messages.select_stored(chunk) == list(chunk)
            found += chunk
            write()
        assert messages.select_stored(found) == messages.select_stored(expected)


def exhaust(steps):
    while True:
        next(steps)
