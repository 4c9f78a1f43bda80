"""Simulated peer links deliver in order, drop data in partitions and reconnect after loss."""

import asyncio

import pytest
from msgspec.structs import replace

from kvcore import limits
from kvcore.sim.simulation import Simulation, disconnect
from tests.support.fake_nodes import PEERS, EchoNode

SOON = 0.01
REDIAL = limits.PEER_REDIAL_NS / limits.SECOND_NS + SOON


def alone(config):
    return replace(config, cluster=None)


@pytest.fixture
def simulation():
    simulation = Simulation(servers=3, seed=1, factories=PEERS)
    simulation.run(asyncio.sleep(SOON))
    yield simulation
    simulation.close()


def say(simulation, sender, to, data):
    simulation.host(sender).node.say(to, data)
    simulation.host(sender).wake()


def exchange(simulation, sender, to, data=b"x"):
    """Whether the bytes arrive."""
    before = simulation.host(to).node.received.get(sender, b"")
    say(simulation, sender, to, data)
    simulation.run(asyncio.sleep(SOON))
    return simulation.host(to).node.received.get(sender, b"") == before + data


def take_events(simulation, name):
    found, simulation.host(name).node.events = simulation.host(name).node.events, []
    return found


def kinds(simulation, *wanted):
    return [record.kind for record in simulation.records if record.kind in wanted]


def test_servers_of_a_cluster_are_linked_from_the_start(simulation):
    assert sorted(take_events(simulation, "n1")) == ["+n2", "+n3"]
    assert sorted(take_events(simulation, "n3")) == ["+n1", "+n2"]


def test_standalone_servers_are_not_linked():
    with Simulation(servers=2, seed=1, factories=PEERS, configure=alone) as simulation:
        simulation.run(asyncio.sleep(SOON))
        assert take_events(simulation, "n1") == []


def test_bytes_arrive_in_order_after_a_delay(simulation):
    start = simulation.now

    async def main():
        for number in range(200):
            say(simulation, "n1", "n2", b"%d." % number)
            await asyncio.sleep(0.00001)

    simulation.run(main())
    simulation.run(asyncio.sleep(SOON))
    assert simulation.host("n2").node.received["n1"] == b"".join(
        b"%d." % number for number in range(200)
    )
    first = next(record for record in simulation.records if record.kind == "peer-receive")
    assert first.time - start >= limits.MIN_LINK_DELAY_NS


def test_send_and_receive_records_share_id(simulation):
    exchange(simulation, "n1", "n2", b"abc")
    sent, received = [r for r in simulation.records if r.kind in ("peer-send", "peer-receive")][-2:]
    assert (sent.server, sent.fields["to"]) == ("n1", "n2")
    assert (received.server, received.fields["from"]) == ("n2", "n1")
    assert sent.fields["id"] == received.fields["id"]


def test_partition_drops_data_silently(simulation):
    take_events(simulation, "n1")
    simulation.partition(["n1"], ["n2", "n3"])
    assert not exchange(simulation, "n1", "n2")
    assert not exchange(simulation, "n3", "n1")
    assert exchange(simulation, "n2", "n3")
    assert take_events(simulation, "n1") == []
    assert kinds(simulation, "peer-lost") == ["peer-lost"] * 2


def test_partition_drops_in_flight_data(simulation):
    say(simulation, "n1", "n2", b"late")
    simulation.run(asyncio.sleep(0))
    simulation.run(asyncio.sleep(0))
    simulation.partition(["n1"], ["n2", "n3"])
    simulation.run(asyncio.sleep(SOON))
    assert simulation.host("n2").node.received["n1"] == b""


def test_heal_reconnects_only_links_that_lost_data(simulation):
    simulation.partition(["n1"], ["n2", "n3"])
    exchange(simulation, "n1", "n2")
    for name in simulation.hosts:
        take_events(simulation, name)
    simulation.heal()
    simulation.run(asyncio.sleep(SOON))
    assert take_events(simulation, "n1") == ["-n2", "+n2"]
    assert take_events(simulation, "n2") == ["-n1", "+n1"]
    assert take_events(simulation, "n3") == []
    assert exchange(simulation, "n1", "n2")
    assert exchange(simulation, "n3", "n1")


def test_unlisted_servers_form_their_own_group(simulation):
    simulation.partition(["n1"])
    assert not exchange(simulation, "n1", "n2")
    assert exchange(simulation, "n3", "n2")


def test_a_second_partition_replaces_the_first(simulation):
    simulation.partition(["n1"], ["n2", "n3"])
    exchange(simulation, "n1", "n2")
    simulation.partition(["n1", "n2"], ["n3"])
    simulation.run(asyncio.sleep(SOON))
    assert exchange(simulation, "n1", "n2")
    assert not exchange(simulation, "n1", "n3")


def test_rejects_name_in_two_groups(simulation):
    with pytest.raises(ValueError, match="two groups"):
        simulation.partition(["n1"], ["n1", "n2"])


def test_a_cut_is_one_way(simulation):
    simulation.cut("n1", "n2")
    assert not exchange(simulation, "n1", "n2")
    assert exchange(simulation, "n2", "n1")
    simulation.heal()
    simulation.run(asyncio.sleep(SOON))
    assert exchange(simulation, "n1", "n2")


def test_a_crash_closes_the_links_and_a_restart_makes_new_ones(simulation):
    take_events(simulation, "n2")
    simulation.crash("n1")
    simulation.run(asyncio.sleep(SOON))
    assert take_events(simulation, "n2") == ["-n1"]
    simulation.restart("n1")
    simulation.run(asyncio.sleep(SOON))
    assert take_events(simulation, "n2") == ["+n1"]
    assert exchange(simulation, "n1", "n2")


def test_a_quick_restart_closes_the_old_link_before_the_new_one(simulation):
    take_events(simulation, "n2")
    simulation.restart("n1")
    simulation.run(asyncio.sleep(SOON))
    assert take_events(simulation, "n2") == ["-n1", "+n1"]
    assert exchange(simulation, "n2", "n1")


def test_peer_notices_power_cut_only_after_restart(simulation):
    take_events(simulation, "n2")
    simulation.power_cut("n1")
    assert not exchange(simulation, "n3", "n2") or take_events(simulation, "n2") == []
    say(simulation, "n2", "n1", b"lost")
    simulation.run(asyncio.sleep(5))
    assert take_events(simulation, "n2") == []
    simulation.restart("n1")
    simulation.run(asyncio.sleep(SOON))
    assert take_events(simulation, "n2") == ["-n1", "+n1"]
    assert exchange(simulation, "n2", "n1")


def test_crash_during_partition_is_noticed_after_heal(simulation):
    take_events(simulation, "n2")
    simulation.partition(["n1"], ["n2", "n3"])
    simulation.crash("n1")
    simulation.run(asyncio.sleep(1))
    assert take_events(simulation, "n2") == []
    simulation.heal()
    simulation.run(asyncio.sleep(SOON))
    assert take_events(simulation, "n2") == ["-n1"]


def test_data_for_paused_server_is_buffered(simulation):
    simulation.pause("n2")
    assert not exchange(simulation, "n1", "n2", b"a")
    assert take_events(simulation, "n1") == ["+n2", "+n3"]
    simulation.resume("n2")
    simulation.run(asyncio.sleep(SOON))
    assert simulation.host("n2").node.received["n1"] == b"a"


def test_link_to_paused_server_opens_on_resume(simulation):
    simulation.crash("n1")
    simulation.pause("n2")
    simulation.restart("n1")
    simulation.run(asyncio.sleep(1))
    assert take_events(simulation, "n1") == ["+n3"]
    simulation.resume("n2")
    simulation.run(asyncio.sleep(SOON))
    assert take_events(simulation, "n1") == ["+n2"]
    assert exchange(simulation, "n2", "n1")


def test_closed_link_is_redialed(simulation):
    take_events(simulation, "n1")
    take_events(simulation, "n2")
    simulation.host("n1").node.unlinks = ("n2",)
    simulation.host("n1").wake()
    simulation.run(asyncio.sleep(SOON))
    assert take_events(simulation, "n1") == ["-n2"]
    assert take_events(simulation, "n2") == ["-n1"]
    simulation.run(asyncio.sleep(REDIAL))
    assert take_events(simulation, "n1") == ["+n2"]
    assert exchange(simulation, "n1", "n2")


def test_bytes_for_a_server_that_is_not_linked_are_dropped(simulation):
    simulation.crash("n2")
    simulation.run(asyncio.sleep(SOON))
    assert not kinds(simulation, "peer-lost")
    say(simulation, "n1", "n2", b"x")
    simulation.run(asyncio.sleep(SOON))
    assert not kinds(simulation, "peer-send", "peer-lost")  # they never reach the network
    simulation.restart("n2")
    simulation.run(asyncio.sleep(REDIAL))
    assert exchange(simulation, "n1", "n2", b"y")
    assert simulation.host("n2").node.received["n1"] == b"y"


ECHO = replace(PEERS, make_node=EchoNode)


def test_clients_stay_connected_in_a_partition_unless_they_are_named():
    with Simulation(servers=2, seed=1, factories=ECHO) as simulation:

        async def main():
            ann = await simulation.connect(name="ann", servers=["nats://n1:4222"])
            bob = await simulation.connect(name="bob", servers=["nats://n1:4222"])
            simulation.partition(["n1"], ["n2", "ann"])
            await bob.flush(timeout=1)
            with pytest.raises(Exception, match=r"[Tt]imeout"):
                await ann.flush(timeout=1)
            assert ann.is_connected  # packets are dropped; the connection stays open
            simulation.heal()
            await asyncio.sleep(3)
            await ann.flush(timeout=1)
            assert (ann.stats["reconnects"], bob.stats["reconnects"]) == (0, 0)

        simulation.run(main())


def test_partitioned_client_connects_to_reachable_server():
    with Simulation(servers=2, seed=1, factories=ECHO) as simulation:

        async def main():
            ann = await simulation.connect(name="ann", servers=["nats://n1:4222"])
            simulation.partition(["n1"], ["n2", "ann"])
            disconnect(ann)
            ann._server_pool.clear()
            other = await simulation.connect(
                name="ann", servers=simulation.urls, connect_timeout=1, dont_randomize=True
            )
            assert other.connected_url.netloc == "n2:4223"

        simulation.run(main())


def test_messages_are_routed_except_during_partition():
    with Simulation(servers=3, seed=1) as simulation:

        async def main():
            ann = await simulation.connect(servers=["nats://n1:4222"])
            bob = await simulation.connect(servers=["nats://n3:4224"])
            subscription = await bob.subscribe("news")
            await bob.flush()
            await asyncio.sleep(SOON)
            await ann.publish("news", b"!")
            assert (await subscription.next_msg(timeout=1)).data == b"!"
            simulation.partition(["n3"])
            await ann.publish("news", b"lost")
            await asyncio.sleep(1)
            simulation.heal()
            await asyncio.sleep(1)
            await ann.publish("news", b"after")
            assert (await subscription.next_msg(timeout=1)).data == b"after"

        simulation.run(main())
