"""A consumer's backlog and the inbox index, compared with plain collections."""

from random import Random

import pytest

from kvcore.jetstream.consumer import backlog
from kvcore.jetstream.consumer.inboxes import InboxIndex
from kvcore.nats.subject import matches


@pytest.mark.parametrize("chunk_length", [1, 3, 16])
def test_backlog_agrees_with_a_list(chunk_length, monkeypatch):
    monkeypatch.setattr(backlog, "CHUNK_LENGTH", chunk_length)
    monkeypatch.setattr(backlog, "_SHRINK_INTERVAL", 2)
    random, pending, expected = Random(chunk_length), backlog.Backlog(), []
    for start in range(100, 10_000, 10):
        added = sorted(random.sample(range(start, start + 10), random.randrange(6)))
        if len(added) == 1:
            pending.append(added[0])
        else:
            pending.extend(added)
        removed = random.sample(range(start - 100, start + 20), random.choice([1, 1, 2, 2, 60]))
        expected[:] = [seq for seq in expected + added if seq not in removed]
        pending.drop_removed(removed, lambda seqs: [seq for seq in seqs if seq in expected])
        if expected and random.random() < 0.8:
            pending.drop_first()
            del expected[0]
        assert (list(pending), pending.count) == (expected, len(expected))
        assert pending.peek(4) == expected[:4]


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
