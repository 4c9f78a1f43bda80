"""`course/kvcourse/small_raft.py` as a custom consensus class, under clients and faults.

Some tests also run kvcore's own Raft behind the same interface.
"""

import asyncio
import re
from functools import partial
from pathlib import Path

import nats
import nats.errors
import pytest
from msgspec.structs import replace
from nats.js.errors import APIError

from kvcore import limits
from kvcore.cluster.remote import run_and_close
from kvcore.lab import Cluster
from kvcore.raft.kvcore_raft import KvcoreRaft
from kvcore.server.config.load_class import LoadError, load_class
from kvcore.sim.hosts import process
from kvcore.sim.simulation import Simulation
from kvcore.verify.fault_run import FaultRunConfig, fault_run
from kvcourse.exercises.build5_raft.a_full_raft import RaftPipelined, RaftResendsUnacked
from tests.support.cluster_harness import ClusterHarness
from tests.support.real_cluster import cluster
from tests.support.retry import retry_until_available
from tests.support.seeds import seeds
from tests.support.wait import HANG_S, PAUSE_S

FILE = Path(__file__).parents[2] / "course" / "kvcourse" / "small_raft.py"
SmallRaft = load_class(f"{FILE}:SmallRaft")


@pytest.mark.parametrize("consensus", [SmallRaft, KvcoreRaft])
def test_bucket_survives_leader_failure(consensus):
    with Simulation(3, seed=7, consensus=consensus) as simulation:

        async def main():
            client = await simulation.connect()
            kv = await client.jetstream().create_key_value(bucket="b", replicas=3)
            assert [await kv.put("a", b"%d" % each) for each in range(3)] == [1, 2, 3]
            leader = simulation.leader("KV_b")
            simulation.power_cut(leader)
            entry = await eventually_get(kv)
            assert (entry.value, entry.revision) == (b"2", 3)
            assert simulation.leader("KV_b") not in ("", leader)
            simulation.restart(leader)
            assert await kv.update("a", b"3", last=3) == 4
            with pytest.raises(APIError, match="wrong last sequence: 4"):
                await kv.update("a", b"4", last=3)

        simulation.run(main())


async def eventually_get(kv):
    """Get key "a", retrying until there is a leader."""
    async with asyncio.timeout(HANG_S):
        while True:
            try:
                return await kv.get("a")
            except nats.errors.Error:
                await asyncio.sleep(PAUSE_S)


class MatchesReplies(RaftResendsUnacked):
    """Passes b5a, and requires each successful reply to name the end of a message that it sent."""

    def __init__(self, start):
        super().__init__(start)
        self.ends = set()

    def send_entries(self, follower):
        self.ends.add((follower, len(self.log)))
        super().send_entries(follower)

    def on_append_reply(self, reply):
        assert not reply.is_success or (reply.sender, reply.index) in self.ends
        super().on_append_reply(reply)


@pytest.mark.slow
@pytest.mark.parametrize(
    "consensus", [SmallRaft, RaftPipelined, RaftResendsUnacked, MatchesReplies]
)
@pytest.mark.parametrize(("count", "size"), [(60, 30_000), (1200, 100)])
@pytest.mark.sweep("60-30000")
def test_follower_catches_up_from_large_backlog(monkeypatch, consensus, count, size):
    monkeypatch.setattr(limits, "MAX_APPEND_BYTES", 20_000)
    monkeypatch.setattr(limits, "MAX_PEER_FRAME_BYTES", 80_000)
    monkeypatch.setattr(limits, "MAX_PEER_PENDING_BYTES", 120_000)
    servers = ClusterHarness(3, consensus=consensus)
    servers.create("b")
    leader, behind = servers.leader("b"), servers.follower("b")
    servers.crash(behind)
    conn = servers.client(leader)
    for _ in range(count):
        servers.send(conn, "$KV.b.k", bytes(size))
    servers.crash(leader)
    servers.restart(behind)  # nothing commits until it has caught up
    leader = servers.until(lambda: servers.leader("b"), 2)  # too short for one part per heartbeat
    assert servers.put(servers.client(leader), "b", "k", b"v")["seq"] == count + 1


def test_idle_log_does_not_grow_after_an_edit_of_the_replica_count():
    servers = ClusterHarness(3, consensus=SmallRaft)
    servers.create("b")
    servers.edit("b", 1)
    group = servers.replica(servers.leader("b"), "b").group
    last_index = group.last_index
    servers.wait(3)
    assert group.last_index == last_index


def test_reads_lost_in_partition_do_not_delay_reelected_leader():
    with Simulation(3, seed=7, consensus=SmallRaft) as simulation:

        async def main():
            client = await simulation.connect()
            kv = await client.jetstream().create_key_value(bucket="b", replicas=3)
            await kv.put("a", b"1")
            leader = simulation.leader("KV_b")
            url = simulation.urls[list(simulation.hosts).index(leader)]
            own = await simulation.connect(servers=[url])
            isolated_kv = await own.jetstream(timeout=0.05).key_value("b")
            simulation.partition([leader])
            for _ in range(20):
                with pytest.raises(nats.errors.TimeoutError):
                    await isolated_kv.get("a")
            simulation.heal()
            while (now := simulation.leader("KV_b")) != leader:
                if now:
                    simulation.pause(now)
                    await asyncio.sleep(1)
                    simulation.resume(now)
                await asyncio.sleep(0.5)
            assert (await isolated_kv.get("a")).value == b"1"

        simulation.run(main())


@pytest.mark.parametrize("consensus", [SmallRaft, KvcoreRaft])
@pytest.mark.parametrize("seed", seeds(0, slow=1, repeat=6))
def test_fault_run_has_no_violation(seed, consensus):
    outcome = fault_run(seed, FaultRunConfig(consensus=consensus))
    assert not outcome.violations, str(outcome)


class CommitsWithoutQuorum(SmallRaft):
    """An injected bug: commits without waiting for a majority."""

    def advance_commit(self):
        self.commit = len(self.log)


class Raises(SmallRaft):
    """An injected bug: raises an exception, which stops the server."""

    def on_append_reply(self, reply):
        raise KeyError(reply.sender)


@pytest.mark.slow
def test_detects_commit_without_quorum():
    outcomes = (fault_run(s, FaultRunConfig(consensus=CommitsWithoutQuorum)) for s in range(2, 20))
    assert any(each.violations for each in outcomes)


class NeverTruncates(SmallRaft):
    """An injected bug: keeps its own entries, even if they conflict with the leader's."""

    def on_append(self, message, now):
        previous = self.log[message.previous_index - 1 : message.previous_index]
        new = tuple(entry for entry in message.entries if entry.index > len(self.log))
        end = message.previous_index + len(message.entries) - len(new)
        term = self.log[end - 1].term if previous else 0
        super().on_append(
            replace(message, previous_index=end, previous_term=term, entries=new), now
        )


class IgnoresCommitIndex(SmallRaft):
    """An injected bug: a follower never learns what is committed."""

    def on_append(self, message, now):
        super().on_append(replace(message, commit=0), now)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("consensus", "violation"),
    [
        (NeverTruncates, r"safety: n\d and n\d committed different entries at #\d+, of terms"),
        (IgnoresCommitIndex, r"liveness: 1 s after the heal, .*n\d has applied entry 1\b"),
    ],
)
def test_tells_conflicting_replicas_from_lagging_ones(consensus, violation, monkeypatch):
    monkeypatch.setattr("kvcore.verify.fault_run._CONVERGENCE_SECONDS", 1)
    config = FaultRunConfig(consensus=consensus, faults={"isolate": 1}, count=1, operations=50)
    assert re.search(violation, str(fault_run(0, config)))


def test_exception_stops_server_and_reports_line():
    outcome = fault_run(0, FaultRunConfig(consensus=Raises))
    assert "has stopped: Raises.on_append_reply, line" in str(outcome.violations[0])


class NeverEnds(SmallRaft):
    """An injected bug: loops forever."""

    def on_append_reply(self, reply):
        while reply:
            pass


@pytest.mark.usefixtures("paused_gc")
def test_infinite_loop_stops_server_and_reports_line(monkeypatch):
    monkeypatch.setattr(process, "LIMIT_SECONDS", 0.1)
    outcome = fault_run(0, FaultRunConfig(consensus=NeverEnds))
    assert re.search(
        r"n\d has stopped: NeverEnds.on_append_reply, line \d+: "
        r"TimeoutError: still running after 0.1 s",
        str(outcome.violations[0]),
    )


@pytest.mark.slow
def test_custom_consensus_fails_over_on_real_servers():
    flags = ("--consensus", f"{FILE}:SmallRaft")

    async def main():
        cluster = Cluster.processes(3, flags=flags)
        js = (await cluster.connect()).jetstream()
        kv = await js.create_key_value(bucket="b", replicas=3)
        assert await kv.put("a", b"1") == 1
        await cluster.crash((await js.stream_info("KV_b")).cluster.leader)
        assert (await eventually_get(kv)).value == b"1"
        assert await kv.put("a", b"2") == 2
        cluster.close()

    asyncio.run(run_and_close(main))


ENDLESS = f"""
import sys
sys.path.insert(0, {str(FILE.parent)!r})
from small_raft import SmallRaft

class Endless(SmallRaft):
    def step(self, message, now):
        while self.me == "n1":
            pass
        super().step(message, now)
"""


@pytest.mark.slow
def test_infinite_loop_stops_only_affected_real_server(tmp_path):
    file = tmp_path / "endless.py"
    file.write_text(ENDLESS)

    async def main(urls):
        async with await nats.connect(urls) as client:
            js = client.jetstream(timeout=HANG_S)
            kv = await retry_until_available(partial(js.create_key_value, bucket="b", replicas=3))
            assert await kv.put("a", b"1") == 1

    with cluster("kvcore", flags=("--consensus", f"{file}:Endless")) as servers:
        asyncio.run(main([servers.url("n2")]))
        servers.running["n1"].wait_for(r"Endless\.step, line [89]: TimeoutError")


def test_load_class_reports_cause_of_failure(tmp_path):
    file = tmp_path / "mine.py"
    file.write_text("class Mine:\n    pass\n")
    assert load_class(f"{file}:Mine").__name__ == "Mine"
    for where, text in {
        "Mine": "is not FILE:CLASS",
        f"{tmp_path}/other.py:Mine": "there is no Python file",
        f"{file}:Yours": "has no class Yours; it has Mine",
    }.items():
        with pytest.raises(LoadError, match=text):
            load_class(where)
    file.write_text("class Mine:\n    x = 1 / 0\n")
    with pytest.raises(LoadError, match="line 2: ZeroDivisionError"):
        load_class(f"{file}:Mine")
    file.write_text("class Mine\n")
    with pytest.raises(LoadError, match="line 1: SyntaxError"):
        load_class(f"{file}:Mine")
