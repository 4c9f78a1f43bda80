"""State cards show the current state of a cluster's servers."""

import pytest

from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.diagrams.servers import group_servers
from kvcore.sim.simulation import Simulation
from kvcore.viz import state_cards


@pytest.fixture
def cluster():
    with Simulation(3, seed=1) as simulation:
        yield SimulatedCluster(simulation)


def test_cards_reflect_injected_faults(cluster):
    simulation = cluster.simulation
    simulation.pause("n2")
    simulation.crash("n3")
    roles = {row[0]: row[1] for row in state_cards(group_servers(cluster)).table.rows}
    assert "paused" in roles["n2"]
    assert roles["n3"] == "down"


def test_cards_mark_servers_without_replica(cluster):
    async def make():
        client = await cluster.connect()
        await client.jetstream().create_key_value(bucket="lone")
        await client.close()

    cluster.simulation.run(make())
    cards = group_servers(cluster, "lone")
    assert sorted(card.role for card in cards) == ["leader", "no replica", "no replica"]
    assert {card.term for card in cards if card.role == "leader"} == {1}
    other = next(card.name for card in cards if card.role == "no replica")
    cluster.simulation.crash(other)
    gone = next(card for card in group_servers(cluster, "lone") if card.name == other)
    assert (gone.role, gone.down) == ("no replica", True)
    assert all(card.role != "no replica" for card in group_servers(cluster))
