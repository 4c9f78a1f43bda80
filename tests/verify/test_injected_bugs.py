"""Consensus bugs injected into a cluster: the checkers detect each, and pass without it.

An ack before a quorum shows up in ordinary fault-injection runs. The other bugs need exact timing,
so their tests partition the network in the iteration in which a server is elected or commits.
"""

import asyncio

import pytest
from msgspec.structs import replace

from kvcore import limits
from kvcore.raft.entry import decode_hard_state, encode_hard_state
from kvcore.sim.hosts.views import META
from kvcore.sim.simulation import FACTORIES, Simulation
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.memory import MemoryStorage
from kvcore.verify.fault_run import fault_run, read_bucket_entries, watch_invariants
from tests.support.wrong_rules import BLACK_BOX_CONFIG, commits_without_quorum

pytestmark = pytest.mark.slow

SEEDS = 20
CONTROL_SEEDS = 5  # seeds that are run without the bug


def commit_by_counting_any_term(matches, _log, _term, commit):
    """Figure 8: an entry of an earlier term is committed because a majority has it."""
    return max(commit, sorted(matches, reverse=True)[len(matches) // 2])


def vote_for_any_log(me, request):
    """Vote without comparing logs, so that a stale leader can truncate committed entries."""
    if request.term > me.term:
        return True
    return request.term == me.term and me.voted_for in {"", request.sender}


class Forgetful(AppendFile):
    """A store that persists each group's term, but not its vote."""

    def write(self, batch):
        writes = [(key, _without_vote(key, value)) for key, value in batch.writes]
        super().write(replace(batch, writes=writes))


def _without_vote(key, value):
    if key[:1] != b"H" or value is None:
        return value
    return encode_hard_state(replace(decode_hard_state(value), voted_for=""))


FORGETFUL = replace(
    FACTORIES, make_engines=lambda disk: {"file": Forgetful(disk), "memory": MemoryStorage()}
)


def first(detect):
    """Return the first seed for which `detect` reports a violation, and that violation."""
    for seed in range(SEEDS):
        if detection := detect(seed):
            return seed, detection
    return None


def test_detects_ack_before_quorum():
    buggy_config = replace(BLACK_BOX_CONFIG, rules={"advance_commit": commits_without_quorum})
    detection = first(lambda seed: [str(each) for each in fault_run(seed, buggy_config).violations])
    print(detection)
    assert detection
    seed, _ = detection
    assert fault_run(seed, BLACK_BOX_CONFIG).violations == []


async def connect_to(simulation, name):
    port = simulation.host(name).config.port
    return await simulation.connect(servers=[f"nats://{name}:{port}"])


def others(simulation, *names):
    return [name for name in simulation.hosts if name not in names]


async def when(simulation, condition, act, seconds=5):
    """Call `act` at the end of the event-loop iteration in which the condition becomes true."""
    done = asyncio.Event()
    before = {name: host.on_iteration for name, host in simulation.hosts.items()}

    def check_condition(name):
        before[name]()
        if not done.is_set() and condition():
            act()
            done.set()

    for name, host in simulation.hosts.items():
        host.on_iteration = lambda name=name: check_condition(name)
    try:
        await asyncio.wait_for(done.wait(), seconds)
    finally:
        for name, host in simulation.hosts.items():
            host.on_iteration = before[name]


def two_votes(seed, factories):
    """Restart a voter right after an election, then let another candidate request its vote."""
    with Simulation(3, seed=seed, factories=factories) as simulation:
        observer = watch_invariants(simulation)

        async def main():
            old = simulation.leader(META)
            simulation.crash(old)
            await when(
                simulation,
                lambda: simulation.leader(META) != "",
                lambda: simulation.partition(*[[name] for name in simulation.hosts]),
            )
            voter = next(
                name for name in others(simulation, old) if name != simulation.leader(META)
            )
            simulation.restart(voter)
            simulation.restart(old)
            simulation.partition([old, voter])
            await asyncio.sleep(2)

        simulation.run(main())
        return observer.violation and str(observer.violation)


def test_detects_unpersisted_vote():
    detection = first(lambda seed: two_votes(seed, FORGETFUL))
    print(detection)
    assert detection
    assert "Election Safety" in detection[1]
    assert [two_votes(seed, FACTORIES) for seed in range(CONTROL_SEEDS)] == [None] * CONTROL_SEEDS


def stale_winner(seed, rules):
    """Reconnect a server that missed acked writes, while isolating the leader."""
    with Simulation(3, seed=seed) as simulation:
        observer = watch_invariants(simulation)

        async def main():
            client = await simulation.connect()
            kv = await client.jetstream(timeout=1).create_key_value(
                bucket="b", replicas=3, history=10
            )
            for name in simulation.hosts:
                simulation.swap(name, **rules)
            leader = simulation.leader("KV_b")
            behind = others(simulation, leader)[0]
            at = await connect_to(simulation, leader)
            kv = await at.jetstream(timeout=1).key_value("b")
            simulation.partition([behind])
            acked = [await kv.put("key", b"%d" % number) for number in range(3)]
            simulation.partition([leader])
            await asyncio.sleep(3)
            simulation.heal()
            await asyncio.sleep(3)
            held = read_bucket_entries(simulation.host(simulation.leader("KV_b")), "KV_b")
            return [seq for seq in acked if seq not in [entry.revision for entry in held]]

        lost = simulation.run(main())
        return (lost or observer.violation) and (lost, str(observer.violation))


def test_detects_truncation_of_committed_entries():
    detection = first(lambda seed: stale_winner(seed, {"can_grant_vote": vote_for_any_log}))
    print(detection)
    assert detection
    assert detection[1][0]
    assert [stale_winner(seed, {}) for seed in range(CONTROL_SEEDS)] == [None] * CONTROL_SEEDS


def figure_8(seed, rules):
    """Replicate an earlier term's entry to a majority, then isolate the leader.

    No entry of the leader's own term has reached a majority, so the entry can still be overwritten.
    """
    with Simulation(3, seed=seed) as simulation:
        observer = watch_invariants(simulation)

        async def main():
            client = await simulation.connect()
            await client.jetstream(timeout=1).create_key_value(bucket="b", replicas=3, direct=True)
            for name in simulation.hosts:
                simulation.swap(name, **rules)
            first = simulation.leader("KV_b")
            at = await connect_to(simulation, first)
            simulation.partition([first])
            large = bytes(limits.MAX_PAYLOAD_BYTES)  # so that it is not batched
            await at.publish("$KV.b.key", large)
            await when(
                simulation,
                lambda: simulation.leader("KV_b") not in (first, ""),
                lambda: simulation.partition(*[[name] for name in simulation.hosts]),
            )
            second = simulation.leader("KV_b")
            simulation.partition([second])
            entry = view_of(simulation, first).last_index
            await when(
                simulation,
                lambda: view_of(simulation, first).commit >= entry,
                lambda: simulation.partition([first]),
            )
            await asyncio.sleep(3)
            simulation.heal()
            await asyncio.sleep(3)

        try:
            simulation.run(main())
        except TimeoutError:
            return None  # this seed did not reach the scenario
        return observer.violation and str(observer.violation)


def view_of(simulation, name):
    return next(view for view in simulation.views("KV_b") if view.server == name)


def test_detects_commit_of_earlier_term_by_count():
    detection = first(lambda seed: figure_8(seed, {"advance_commit": commit_by_counting_any_term}))
    print(detection)
    assert detection
    assert "Leader Completeness" in detection[1] or "State Machine Safety" in detection[1]
    assert [figure_8(seed, {}) for seed in range(CONTROL_SEEDS)] == [None] * CONTROL_SEEDS
