"""State cards show the current state of a cluster's servers."""

import pytest

from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.diagrams.servers import group_servers, server_cards
from kvcore.sim.simulation import Simulation


@pytest.fixture
def cluster():
    with Simulation(3, seed=1) as simulation:
        yield SimulatedCluster(simulation)


def test_cards_reflect_injected_faults(cluster):
    simulation = cluster.simulation
    simulation.partition(["n1"])
    assert "Network partition: n1 ‖ n2 n3." in server_cards(cluster).alt
    simulation.heal()
    assert "cut" not in server_cards(cluster).alt
    simulation.pause("n2")
    simulation.crash("n3")
    roles = {row[0]: row[1] for row in server_cards(cluster).table.rows}
    assert "paused" in roles["n2"]
    assert roles["n3"] == "down"


@pytest.mark.parametrize(
    ("verb", "word"), [("pause", "paused"), ("crash", "down"), ("power_cut", "without power")]
)
def test_single_server_card_shows_status(verb, word):
    with Simulation(1, seed=1) as simulation:
        cluster = SimulatedCluster(simulation)
        getattr(simulation, verb)("n1")
        assert word in server_cards(cluster).table.rows[0][1]
        if verb == "pause":
            simulation.resume("n1")
        else:
            simulation.restart("n1")
        assert word not in server_cards(cluster).table.rows[0][1]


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
