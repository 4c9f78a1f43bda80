"""A replica restarted at any log position behaves like one that never stopped.

Stream behavior must depend only on the log and the stored records. Two replicas apply the same log;
one is rebuilt at random points and decodes its commands from bytes. All outcomes and records must
match.
"""

from random import Random

import pytest

from kvcore.jetstream.commands import decode_stream, encode
from kvcore.jetstream.stream.stream import Stream
from kvcore.storage.memory import MemoryStorage
from kvcore.storage.overlay import Overlay
from tests.support.random_commands import RandomCommands
from tests.support.seeds import seeds
from tests.support.stores import contents
from tests.support.stream_harness import START

STEPS = 250


def normalize(outcome):
    """Sort the removed sequences, whose order is irrelevant to clients and consumers."""
    outcome.removed = sorted(outcome.removed)
    return outcome


def replicas_agree(seed):
    """Return whether both replicas produce the same outcomes and records."""
    rng = Random(seed)
    commands = RandomCommands(rng)
    config = commands.config()
    records = [Overlay(MemoryStorage()), Overlay(MemoryStorage())]
    steady, restarted = (Stream(2, config, START, each) for each in records)
    for index in range(1, STEPS):
        command = commands.next(steady)
        if rng.random() < 0.2:
            restarted = Stream(2, config, 0, records[1])
        outcomes = (
            steady.apply(command, index),
            restarted.apply(decode_stream(encode(command)), index),
        )
        steady.save(index)
        restarted.save(index)
        is_same = normalize(outcomes[0]) == normalize(outcomes[1])
        if not is_same or steady.next_expiry() != restarted.next_expiry():
            return False
    return contents(records[0]) == contents(records[1])


@pytest.mark.parametrize("seed", seeds(10, slow=30, repeat=100, soak=3000))
def test_restarted_replica_matches_uninterrupted_replica(seed):
    assert replicas_agree(seed)


@pytest.mark.parametrize("forgotten", ["_save_config", "_record_msg_id", "_save_consumer"])
def test_detects_state_that_is_not_persisted(forgotten, monkeypatch):
    method = getattr(Stream, forgotten)

    def unwritten(stream, *arguments):
        originals = stream._records, stream._recent_ids._records
        stream._records = stream._recent_ids._records = Overlay(MemoryStorage())
        method(stream, *arguments)
        stream._records, stream._recent_ids._records = originals

    monkeypatch.setattr(Stream, forgotten, unwritten)
    assert not all(map(replicas_agree, range(10)))
