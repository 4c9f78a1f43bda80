"""A replica is rebuilt after a majority loses committed entries under `--sync interval`.

It has applied entries that the other two lost in a power cut, and its log is compacted past the end
of theirs. Recovery must not depend on a new client write.
"""

import nats.errors
import pytest

from kvcore import limits
from kvcore.sim.hosts.host import HostState
from kvcore.sim.simulation import Simulation
from tests.support.polling import wait_until

BUCKET = "KV_b"


def stream(simulation, name):
    node = simulation.hosts[name].node
    return node.replicas[BUCKET]


def contents(simulation, name):
    machine = stream(simulation, name).stream
    return [machine.messages.get(seq) for seq in machine.messages.sequences()]


async def write(kv, numbers):
    for number in numbers:
        try:
            await kv.put(f"k{number % 7}", b"%d" % number)
        except (nats.errors.Error, TimeoutError):
            return


async def cut_two(simulation, written):
    """Crash the leader and cut the followers' power. Return their names and its Raft state."""
    client = await simulation.connect()
    kv = await client.jetstream().create_key_value(bucket="b", replicas=3)
    await write(kv, range(100))
    first = simulation.leader(BUCKET)
    others = [name for name in simulation.hosts if name != first]
    state = stream(simulation, first).group.raft.state
    await client.close()
    simulation.crash(first)
    for name in others:
        simulation.power_cut(name)
    for name in others:
        simulation.restart(name)
    await wait_until(lambda: simulation.leader(BUCKET))
    client = await simulation.connect()
    kv = await client.jetstream().key_value("b")
    await write(kv, range(written))
    await client.close()
    return first, others, state


@pytest.mark.slow
@pytest.mark.parametrize(
    "written", [0, *(pytest.param(count, marks=pytest.mark.soak) for count in (30, 200))]
)
def test_diverged_replica_is_rebuilt_within_one_second(written, monkeypatch):
    monkeypatch.setattr(limits, "MAX_LOG_KEPT_ENTRIES", 8)
    lost = 0

    async def main():
        nonlocal lost
        first, others, state = await cut_two(simulation, written)
        behind = stream(simulation, simulation.leader(BUCKET)).group.raft.state
        lost += written == 0 and behind.last_index < state.log.base
        simulation.restart(first)
        asked = simulation.now
        await wait_until(lambda: stream(simulation, first).group.raft.state.commit)
        await wait_until(lambda: not stream(simulation, first).group.raft.is_recovering)
        leader = stream(simulation, simulation.leader(BUCKET)).group
        await wait_until(lambda: stream(simulation, first).group.applied == leader.applied)
        assert simulation.now - asked < limits.SECOND_NS
        assert (
            contents(simulation, first)
            == contents(simulation, others[0])
            == contents(simulation, others[1])
        )
        assert all(host.state is HostState.UP for host in simulation.hosts.values())

    for seed in range(12):
        with Simulation(servers=3, seed=seed, sync="interval") as simulation:
            simulation.run(main())
    assert lost > 0 or written
