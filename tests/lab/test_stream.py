"""The picture of a bucket's stream, including removed entries."""

import pytest

from kvcore.cluster import run_isolated
from kvcore.lab import stream


def test_removed_entry_keeps_known_value_and_reason():
    async def overwrite(cluster):
        kv = await (await cluster.connect()).jetstream().create_key_value(bucket="b", history=1)
        await kv.put("a", b"old")
        before = await stream(cluster, "b")
        await kv.put("a", b"new")
        return await stream(cluster, "b"), await stream(cluster, "b", previous=before, reason="why")

    (forgotten, _), (gone, there) = run_isolated(overwrite, seed=1)
    assert (forgotten.label, forgotten.reason) == ("", "")
    assert (gone.label, gone.reason) == ("a=old", "why")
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
    assert picture.alt.startswith("Stream KV_b: 2 entries")
