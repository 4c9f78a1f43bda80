"""A consumer's backlog and the inbox index, compared with plain collections."""

import tracemalloc
from random import Random

import pytest

from kvcore.jetstream.consumer import backlog
from kvcore.jetstream.consumer.inboxes import InboxIndex
from kvcore.nats.subject import matches
from tests.support.api_harness import ApiHarness


@pytest.mark.parametrize(("chunk_length", "gap"), [(1, 1), (3, 1), (16, 1), (3, 5), (16, 9000)])
def test_backlog_agrees_with_a_list(chunk_length, gap, monkeypatch):
    monkeypatch.setattr(backlog, "CHUNK_LENGTH", chunk_length)
    monkeypatch.setattr(backlog, "_SHRINK_INTERVAL", 2)
    random, pending, expected = Random(chunk_length), backlog.Backlog(), []
    for start in range(100, 4000, 10):
        seqs = range((start - 100) * gap, (start + 20) * gap, gap)
        added = sorted(random.sample(seqs[100:110], random.randrange(11)))
        if random.random() < 0.7:
            for seq in added:
                pending.append(seq)
        else:
            pending.extend(added)
        removed = random.sample(seqs, random.choice([1, 2, 8, 8, 60]))
        expected[:] = [seq for seq in expected + added if seq not in removed]
        pending.drop_removed(removed, lambda seqs: [seq for seq in seqs if seq in expected])
        for seq in pending.peek(random.choice([0, 0, 1, 4]) if start % 900 else 999):
            pending.drop_first()
            assert seq == expected.pop(0)
        assert (list(pending), pending.count) == (expected, len(expected))
        last = random.choice(seqs)
        assert list(pending.iter_down_from(last)) == [seq for seq in expected[::-1] if seq <= last]


@pytest.fixture
def count_bytes():
    """Return a function that counts the memory still allocated by `backlog.py`."""
    only = [tracemalloc.Filter(inclusive=True, filename_pattern=backlog.__file__)]
    yield lambda: sum(each.size for each in tracemalloc.take_snapshot().filter_traces(only).traces)
    tracemalloc.stop()


@pytest.mark.parametrize("history", [1, 2])
def test_consumers_take_less_than_a_byte_per_pending_key(history, count_bytes):
    api, key_count = ApiHarness(), 20_000
    messages = api.make(max_msgs_per_subject=history).messages
    for number in range(key_count):
        messages.append(f"$KV.b.{number % 3}.{number}", None, b"", api.now)
    tracemalloc.start()
    for name, create, keys in [("w", api.watch, [">"]), ("d", api.durable, ["0.*", "1.*"])]:
        api.put("0.9000")
        filters = [f"$KV.b.{pattern}" for pattern in keys]
        create(name, deliver_policy="last_per_subject", filter_subjects=filters)
    api.subscribe()
    while not all(consumer.is_ready for consumer in api.hosted["KV_b"]):
        api.poll(budget=0)
    assert len(api.pull()) == 500
    assert 0 < count_bytes() < sum(consumer.num_pending for consumer in api.hosted["KV_b"])


@pytest.mark.parametrize(("gap", "kept", "max_bytes"), [(1, 1, 1), (50, 1, 3), (10, 8, 8)])
def test_appended_sequences_are_compressed(gap, kept, max_bytes, count_bytes, monkeypatch):
    monkeypatch.setattr(backlog, "_SCAN_RATIO", 0)
    pending, seqs = backlog.Backlog(), range(gap, 16_000 * gap, gap)
    tracemalloc.start()
    for seq in seqs:
        pending.append(seq)
    pending.drop_removed([seq for seq in seqs if seq // gap % kept], list)
    assert 0 < count_bytes() < max_bytes * pending.count


def test_inbox_index_finds_the_consumers_that_a_pattern_matches():
    random, index, inboxes_of = Random(1), InboxIndex(), {}
    subjects = ["a", "a.b", "a.bc", "a.b.c", "a*.b", "ab.c"]
    for _ in range(200):
        name = random.choice("xyz")
        inboxes_of[name] = tuple(random.sample(subjects, random.randrange(3)))
        index.update(name, inboxes_of[name])
        for pattern in [*subjects, ">", "a.>", "a.b.*", "a*.*", "*.b", "a.*.c"]:
            expected = {
                name
                for name, inboxes in inboxes_of.items()
                if any(matches(pattern, inbox) for inbox in inboxes)
            }
            found = set(index.find(pattern))
            assert found >= expected if pattern in ("*.b", "a.*.c") else found == expected
