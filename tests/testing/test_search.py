"""Searching, shrinking and reporting a failure."""

import asyncio
import itertools
from unittest import mock

import pytest

from kvcore.lab import player
from kvcore.player.state import state_after
from kvcore.testing import NondeterminismWarning, ScenarioOptions, find_failure, recording, simulate
from kvcore.testing.failure import format_timeline
from kvcore.testing.timeline import TimelineEntry

ONE_SERVER = ScenarioOptions(servers=1)


async def tick(sim):
    while True:
        before = sim.time()
        await asyncio.sleep(0.25)
        assert sim.time() - before < 3.5


@simulate(seeds=1, servers=1)
async def long_pause(sim):
    sim.spawn(tick, sim)
    await sim.inject_faults(40, faults=["app-pause"], duration=(8, 10))
    raise AssertionError("a different failure, which needs no fault")


@pytest.fixture(scope="module")
def failure():
    return find_failure(long_pause)


def test_shrinks_to_one_early_short_fault_with_the_same_failure(failure):
    assert len(failure.original_faults) == 4
    assert [(fault.at, fault.duration) for fault in failure.faults] == [(1, 4)]
    assert failure.is_repeatable


def test_printed_schedule_replays_the_run(failure):
    replay = find_failure(long_pause, [failure.seed], faults=failure.schedule)
    assert (replay.result.digest, replay.shrink_runs) == (failure.result.digest, 0)


@pytest.mark.parametrize("budget", [0, 2])
def test_shrinking_is_bounded(budget):
    assert find_failure(long_pause, shrink_runs=budget).shrink_runs == budget


def test_passing_test_runs_each_seed_once_with_its_arguments():
    @simulate(seeds=[4, 7], servers=1)
    async def collect(sim, seeds, *, offset=1):
        seeds.append(sim.seed + offset)

    collect(seeds := [])
    assert seeds == [5, 8]


def test_differing_runs_warn_without_masking_the_failure():
    @simulate(servers=1)
    async def leak(sim, counter):
        assert next(counter)

    with pytest.warns(NondeterminismWarning), pytest.raises(AssertionError):
        leak(itertools.count())
    with pytest.raises(AssertionError):  # this suite turns warnings into errors
        leak(itertools.count())


def test_skip_is_not_a_failure():
    async def skip(sim):
        pytest.skip()

    with pytest.raises(pytest.skip.Exception):
        find_failure(skip, 1, ONE_SERVER)


@pytest.mark.parametrize("seeds", [0, -1, [], "5", 2.5])
def test_rejects_invalid_seeds(seeds):
    with pytest.raises(ValueError, match="seeds"):
        simulate(seeds)


def test_rejects_a_test_that_would_never_run():
    with pytest.raises(TypeError, match="parentheses"):
        simulate(tick)
    with pytest.raises(TypeError, match="async"):
        simulate()(lambda sim: None)


def test_log_lines_never_displace_faults():
    entries = [TimelineEntry(second, "log", "app1", "busy") for second in range(1000)]
    entries[5] = TimelineEntry(5, "log", "app2", "acquired")
    entries[50] = TimelineEntry(50, "fault", "app2", "paused")
    lines = format_timeline(entries)
    assert {str(entries[index]) for index in (5, 50, -1)} <= set(lines)
    assert len(lines) < 25


@pytest.mark.parametrize("max_records", [5, 10_000])
def test_recording_ends_with_the_state_at_the_failure(max_records, monkeypatch):
    async def use_bucket(sim):
        js = (await sim.connect(name="service")).jetstream()
        kv = await js.create_key_value(bucket="b")
        while await kv.put("key", b"value"):
            await asyncio.sleep(0.2)

    async def scenario(sim):
        paused, killed, partitioned, _ = sim.spawn(use_bucket, sim, count=4)
        await asyncio.sleep(1)
        paused.pause()
        killed.kill()
        partitioned.partition()
        await asyncio.sleep(2)
        raise AssertionError

    monkeypatch.setattr(recording, "_MAX_RECORDS", max_records)
    played = recording.record_scenario(find_failure(scenario, 1, ONE_SERVER).result)
    state = state_after((event.change for event in played.events), played.state)
    assert state["machines"] == {"n1": {"state": "up"}}
    assert state["clients"].keys() - {"app2"} == {"app1", "app3", "app4"}
    assert state["processes"] == {
        "app1": {"state": "paused"},
        "app2": {"state": "killed"},
        "app3": {"state": "up", "isPartitioned": True},
        "app4": {"state": "up"},
    }


def test_player_accepts_a_failure(failure, tmp_path):
    player(failure).save(tmp_path / "player.html")
    failure.save(tmp_path / "failure.html")
    assert (tmp_path / "player.html").read_bytes() == (tmp_path / "failure.html").read_bytes()


@simulate(seeds=1, servers=1)
@mock.patch("os.getlogin", return_value="ada")
async def test_receives_mocks_and_fixtures(getlogin, sim, tmp_path):
    assert (getlogin(), sim.seed, tmp_path.is_dir()) == ("ada", 0, True)
