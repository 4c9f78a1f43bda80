"""The player agrees with the servers and clients at every step of runs with random faults."""

from collections import deque

import pytest

from kvcore import limits
from kvcore.player.events import EventReader
from kvcore.player.state import apply, state_after
from kvcore.sim.faults.nemesis import OPERATIONAL_FAULTS
from kvcore.sim.simulation import Simulation
from kvcore.viz.replay import servers_at
from tests.support.caption_claims import check_captions
from tests.support.observed_run import GROUP, label_write, observe_run

SERVER_FAULTS = {"crash": 2, "power-cut": 2, "pause": 1, "disk": 1}
SETTINGS = {
    "1": {"servers": 1, "faults": SERVER_FAULTS},
    "3": {"servers": 3},
    "5": {"servers": 5},
    "1-no-fsync": {"servers": 1, "faults": SERVER_FAULTS, "sync": "never"},
    "3-new-disk": {"servers": 3, "faults": {"new-disk": 2, "isolate": 1, "outage": 1}},
    "5-operational": {"servers": 5, "faults": OPERATIONAL_FAULTS},
}


def replay(run, times):
    """Yield the player's state at each of the times."""
    state, events = {}, deque(run.recording.events)
    for at in times:
        while events and events[0].at <= at:
            apply(state, events.popleft().change)
        yield at, state


def assert_replica_matches(shown, texts, raft):
    assert (shown["role"], shown["term"]) == (raft.role.value, raft.hard.term)
    assert (shown["last"], shown["commit"]) == (raft.last_index, raft.commit)
    # The player keeps the entries that the server has compacted.
    log = {int(index): term for index, term in shown["log"].items() if int(index) >= raft.log.first}
    assert log == {entry.index: entry.term for entry in raft.log.entries}
    for entry in filter(label_write, raft.log.entries):
        assert texts[f"{entry.index}.{entry.term}"].removeprefix("✗ ") == label_write(entry)


def assert_servers_match(run):
    texts = {}
    for part in run.parts:
        texts |= part["texts"].get(GROUP, {})
    assert texts == run.recording.texts[GROUP]
    newest, bucket = 0, {}
    for at, state in replay(run, run.steps):
        group = state["groups"].get(GROUP, {})
        for name, (status, raft, applied, values) in run.steps[at].items():
            assert state["machines"][name]["state"] == status, (at, name)
            shown = group.get("replicas", {}).get(name, {})
            if raft is None:
                assert status != "up" or "role" not in shown, (at, name)
                continue
            assert_replica_matches(shown, texts, raft)
            if len(run.steps[at]) == 1:  # without fsync, it can lose applied entries
                newest = min(newest, raft.last_index)
            if applied >= newest:
                newest, bucket = applied, values
        assert group.get("values", {}) == bucket, at
    assert bucket


def assert_calls_match(run):
    """Each result in the player must be the one that the client's code got, at the same time."""
    actual = {(row.client, row.end): row for row in run.calls.rows}
    state, finished = {}, {}
    for event in run.recording.events:
        apply(state, event.change)
        for number in event.change.get("operations", {}):
            call = state["operations"].get(number)
            if call and call["answer"] and "bucket" not in call["text"]:
                row = actual[finished.setdefault(number, (call["client"], event.at))]
                assert row.key in call["text"]
                # The player shows the tombstone for which nats-py raises KeyNotFoundError.
                assert call["outcome"] == ("ok" if "tombstone" in call["answer"] else row.outcome)
                assert not row.revision or call["answer"].endswith(f"revision {row.revision}")
    sent = [event for event in run.recording.events if event.kind == "request"]
    assert len(finished) == len(sent)
    assert {call for call, row in actual.items() if row.outcome == "ok"} <= set(finished.values())


def check_run(name, seed):
    run = observe_run(seed=seed, **SETTINGS[name])
    assert_servers_match(run)
    assert_calls_match(run)
    assert {holds for _, holds in check_captions(run)} == {True}, [
        text for text, holds in check_captions(run) if not holds
    ]
    return run


@pytest.mark.parametrize("name", ["1", "3", pytest.param("5", marks=pytest.mark.slow)])
def test_player_matches_every_step(name):
    run = check_run(name, seed=1)
    assert {row.outcome for row in run.calls.rows} == {"ok", "failed", "unknown"}


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [2, *(pytest.param(seed, marks=pytest.mark.soak) for seed in (3, 4))]
)
@pytest.mark.parametrize("name", SETTINGS)
@pytest.mark.sweep("new-disk")
def test_player_matches_every_step_of_more_runs(name, seed):
    check_run(name, seed)


@pytest.mark.slow
def test_player_follows_snapshot_installation(monkeypatch):
    monkeypatch.setattr(limits, "MAX_LOG_KEPT_ENTRIES", 2)
    run = check_run("3-new-disk", seed=3)
    assert any(e.kind == "InstallSnapshot" and e.group == GROUP for e in run.recording.events)


@pytest.mark.parametrize("fault", ["power_cut", "crash"])
def test_entries_that_a_restart_finds_are_on_disk(fault):
    """Without fsyncs, entries stay in the page cache. But a server syncs its log as it starts."""

    def read_synced():
        """Return the last index on disk, on which the player and `overview` must agree."""
        state = state_after(event.get("change", {}) for event in EventReader(sim).read()["events"])
        synced = state["groups"]["KV_b"]["replicas"]["n1"]["synced"]
        card = servers_at(sim.records.without_messages(), "KV_b")[0]
        assert max(card.log_end - card.unsynced, 1) == max(synced, 1)  # #1 is never marked
        return synced

    async def put_values():
        kv = await (await sim.connect()).jetstream().create_key_value(bucket="b", replicas=3)
        for number in range(30):
            await kv.put("key", b"%d" % number)

    with Simulation(3, seed=2, sync="never") as sim:
        sim.run(put_values())
        getattr(sim, fault)("n1")
        assert read_synced() <= 1
        sim.restart("n1")
        found = sim.views("KV_b")[0].last_index
        sim.run(sim.ready())
        assert read_synced() == found > 3
        sim.power_cut("n1")
        sim.restart("n1")
        assert sim.views("KV_b")[0].last_index >= found
