"""The picture of a bucket's stream, including removed entries."""

import asyncio

import pytest
from nats.js.api import ConsumerConfig

from kvcore.cluster import run_isolated
from kvcore.lab import stream
from kvcore.lab.diagrams import bucket_stream


def test_removed_entry_keeps_known_value_and_reason():
    async def overwrite(cluster):
        kv = await (await cluster.connect()).jetstream().create_key_value(bucket="b", history=1)
        await kv.put("a", b"old")
        before = await stream(cluster, "b")
        await kv.put("a", b"new")
        return await stream(cluster, "b"), await stream(cluster, "b", previous=before)

    (forgotten, _), (gone, there) = run_isolated(overwrite, seed=1)
    assert (forgotten.label, forgotten.reason) == ("", "")
    assert (gone.label, gone.reason) == ("a=old", "history limit")
    assert [gone.state, there.state] == ["removed", "committed"]


def test_shows_sizes_and_rejects_an_unknown_bucket():
    async def draw(cluster):
        kv = await (await cluster.connect()).jetstream().create_key_value(bucket="b")
        await kv.put("a", b"x" * 40)
        await kv.delete("b")
        with pytest.raises(ValueError, match="no bucket 'c'"):
            await stream(cluster, "c")
        return await stream(cluster, "b", sizes=True)

    picture = run_isolated(draw, seed=1)
    assert [(each.key, each.value) for each in picture] == [("a", "40 B"), ("b", "0 B")]
    assert picture.alt.startswith("Stream KV_b: 2 messages stored")


@pytest.mark.parametrize(
    ("settings", "action", "reason"),
    [
        ({}, lambda kv: kv.purge("a"), "purged"),
        ({"max_msgs_per_subject": 1}, lambda kv: kv.put("a", b"2"), "history limit"),
        ({"max_msgs": 1, "discard": "old"}, lambda kv: kv.put("b", b"2"), "evicted"),
        ({"max_age": 1, "duplicate_window": 1}, lambda _: asyncio.sleep(2), "expired"),
        ({"max_msgs_per_subject": 1}, lambda kv: kv.purge("a"), ""),
    ],
)
def test_names_the_only_rule_that_removes_a_message(settings, action, reason):
    async def draw(cluster):
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(bucket="b", history=5)
        await js.update_stream((await js.stream_info("KV_b")).config, **settings)
        await kv.put("a", b"1")
        before = await stream(cluster, "b")
        await action(kv)
        return await stream(cluster, "b", previous=before)

    first, *_ = run_isolated(draw, seed=1)
    assert (first.state, first.reason) == ("removed", reason)


@pytest.mark.parametrize(
    ("settings", "action", "expected", "captions"),
    [
        ({}, "", "history limit", ["history limit", "", "", ""]),
        ({"ttl": 1}, "", "history limit", ["", "expired", "expired", "expired"]),
        ({"ttl": 3600}, "", "history limit", ["history limit", "", "", ""]),
        ({"history": 5, "ttl": 3600}, "purge_stream", "overwritten", ["", "", "", ""]),
        ({"history": 5}, "purge_stream", "history limit", ["", "", "", ""]),
        ({"history": 5}, "purge_stream", "purged", ["purged", "purged", "purged", ""]),
        ({"history": 5}, "create with a TTL", "purged", ["", "", "", "", ""]),
    ],
)
def test_expected_reason_cannot_contradict_the_run(settings, action, expected, captions):
    async def draw(cluster):
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(bucket="b", **{"history": 2} | settings)
        for key in "aaab":
            await kv.put(key, b"1")
        if action == "purge_stream":
            await js.purge_stream("KV_b", subject="$KV.b.a")
        elif action:
            await kv.create("c", b"1", msg_ttl=1)
        await asyncio.sleep(2)
        return await stream(cluster, "b", reason=expected)

    assert [entry.reason for entry in run_isolated(draw, seed=1)] == captions


@pytest.mark.parametrize(("storage", "sizes"), [("file", [77, 72]), ("memory", [63, 54])])
def test_usage_shows_message_sizes_that_add_up_to_the_total(storage, sizes):
    async def draw(cluster):
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(bucket="b", max_bytes=200, storage=storage)
        await kv.put("a", b"x" * 40)
        await kv.delete("b")
        return await stream(cluster, "b", usage=True)

    picture = run_isolated(draw, seed=1)
    assert f"{sum(sizes)} of 200 bytes used" in picture.alt
    assert all(f">{size} bytes<" in picture.svg for size in sizes)


def test_writes_to_a_deleted_bucket_explain_no_removal():
    async def draw(cluster):
        js = (await cluster.connect()).jetstream()
        await (await js.create_key_value(bucket="b")).put("other", b"1")
        await (await js.key_value("b")).put("a", b"1")
        await js.delete_key_value("b")
        await (await js.create_key_value(bucket="b")).put("a", b"1")
        before = await stream(cluster, "b")
        await js.purge_stream("KV_b")
        return await stream(cluster, "b", previous=before)

    assert [entry.reason for entry in run_isolated(draw, seed=1)] == [""]


def test_limit_marker_is_drawn_as_a_tombstone():
    async def draw(cluster):
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(bucket="b", limit_marker_ttl=60)
        await kv.create("a", b"1", msg_ttl=1)
        await asyncio.sleep(2)
        return await stream(cluster, "b")

    *_, marker = run_isolated(draw, seed=1)
    assert (marker.label, marker.operation) == ("a ✕", "purge")


def read_deliveries(acks, servers=1, wait=0, **settings):
    """Fetch up to four of five messages, ack some, and return each message's state."""

    async def draw(cluster):
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(bucket="b", replicas=servers)
        for key in "abcde":
            await kv.put(key, b"1")
        await js.add_consumer("KV_b", ConsumerConfig(durable_name="c", **settings))
        for message in await (await js.pull_subscribe_bind("c", stream="KV_b")).fetch(4):
            if message.metadata.sequence.stream in acks:
                await message.ack_sync()
        await asyncio.sleep(wait)
        return [entry.delivery for entry in await stream(cluster, "b", consumer="c")]

    return run_isolated(draw, seed=1, servers=servers)


@pytest.mark.parametrize("servers", [1, 3])
@pytest.mark.parametrize("acks", [(), (1, 2, 4), (2, 4), (1, 2, 3, 4)])
def test_marks_acked_unacked_and_pending_messages(acks, servers):
    sent = ["acked" if revision in acks else "unacked" for revision in range(1, 5)]
    assert read_deliveries(acks, servers) == [*sent, "pending"]


def test_skipped_messages_are_not_marked_as_acked():
    assert read_deliveries((2,), filter_subject="$KV.b.b")[:2] == ["filtered out", "acked"]
    assert read_deliveries((2,), wait=3, ack_wait=1, max_deliver=1)[:2] == ["given up", "acked"]


def test_marks_only_what_the_totals_of_a_real_server_imply(monkeypatch):
    monkeypatch.setattr(bucket_stream, "_find_consumer_state", lambda *_: None)
    assert read_deliveries((1, 2, 4))[:4] == ["acked", "acked", "unacked", "acked"]
    assert read_deliveries((1, 3))[:4] == ["acked", "unacked", "unknown", "unknown"]
