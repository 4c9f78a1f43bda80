"""Reading a bucket's log, including removed entries, through the client API."""

from kvcore.lab import bucket_log
from kvcore.lab.checks.simulated_check import in_simulation


async def trimmed(cluster, _seed):
    js = (await cluster.connect()).jetstream()
    kv = await js.create_key_value(bucket="b", history=1)
    await kv.put("a", b"old")
    before = await bucket_log(js, "b")
    await kv.put("a", b"new")
    return await bucket_log(js, "b"), await bucket_log(js, "b", previous=before, reason="history 1")


def test_removed_entry_keeps_known_value_and_reason():
    (forgotten, _), (gone, there) = in_simulation(trimmed, seed=1)
    assert (forgotten.key, forgotten.value, forgotten.reason) == ("", "", "reason unknown")
    assert (gone.key, gone.value, gone.reason) == ("a", "old", "history 1")
    assert [gone.state, there.state] == ["removed", "committed"]


async def sizes(cluster, _seed):
    js = (await cluster.connect()).jetstream()
    kv = await js.create_key_value(bucket="b")
    await kv.put("a", b"x" * 40)
    await kv.delete("b")
    return [(each.key, each.value) for each in await bucket_log(js, "b", text=False)]


def test_log_shows_value_sizes_when_text_is_disabled():
    assert in_simulation(sizes, seed=1) == [("a", "40 B"), ("b", "0 B")]
