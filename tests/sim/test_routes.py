"""Core NATS routing between nats-py clients on different simulated servers."""

import asyncio

import pytest
from nats.errors import NoRespondersError
from nats.errors import TimeoutError as NatsTimeoutError

from kvcore.sim.simulation import Simulation

SOON = 0.01
SEEDS = pytest.mark.parametrize("seed", [1, 2, 3])


def servers(simulation, *names):
    """Return the URLs of the named servers."""
    return [f"nats://{name}:{simulation.host(name).config.port}" for name in names]


async def on_each(simulation, **options):
    """Connect one client to each server."""
    return [
        await simulation.connect(servers=servers(simulation, name), **options)
        for name in simulation.hosts
    ]


@SEEDS
def test_routing_preserves_per_publisher_order(seed):
    with Simulation(servers=3, seed=seed) as simulation:

        async def main():
            clients = await on_each(simulation)
            subscription = await clients[0].subscribe("news.*")
            await clients[0].flush()
            await asyncio.sleep(SOON)
            for number in range(50):
                for at, client in enumerate(clients):
                    await client.publish(f"news.{at}", b"%d" % number)
            for client in clients:
                await client.flush()
            await asyncio.sleep(SOON)
            found = {at: [] for at in range(3)}
            while subscription.pending_msgs:
                message = await subscription.next_msg()
                publisher = int(message.subject[-1])
                found[publisher].append(int(message.data))
            assert found == {at: list(range(50)) for at in range(3)}

        simulation.run(main())


@SEEDS
def test_queue_group_balances_across_servers(seed):
    with Simulation(servers=3, seed=seed) as simulation:

        async def main():
            clients, done = await on_each(simulation), []

            def worker(name):
                async def work(message):
                    done.append((name, message.data))
                    await message.respond(name.encode())

                return work

            for at, client in enumerate(clients[1:], 2):
                for twin in "ab":
                    await client.subscribe("work", queue="w", cb=worker(f"n{at}{twin}"))
                await client.flush()
            await asyncio.sleep(SOON)
            asked = [clients[0].request("work", b"%d" % n, timeout=1) for n in range(60)]
            answers = await asyncio.gather(*asked)
            assert sorted(int(data) for _, data in done) == list(range(60))
            assert {answer.data for answer in answers} == {b"n2a", b"n2b", b"n3a", b"n3b"}

        simulation.run(main())


@SEEDS
def test_no_responders_without_subscriber_or_after_crash(seed):
    with Simulation(servers=3, seed=seed) as simulation:

        async def main():
            requester, responder, _ = await on_each(simulation, allow_reconnect=False)
            with pytest.raises(NoRespondersError):
                await requester.request("help", b"", timeout=5)

            async def answer(message):
                await message.respond(b"!")

            await responder.subscribe("help", cb=answer)
            await responder.flush()
            await asyncio.sleep(SOON)
            assert (await requester.request("help", b"", timeout=1)).data == b"!"
            simulation.crash("n2")
            await asyncio.sleep(SOON)
            before = simulation.now
            with pytest.raises(NoRespondersError):
                await requester.request("help", b"", timeout=5)
            assert simulation.now - before < 10_000_000

        simulation.run(main())


def test_request_times_out_during_partition():
    with Simulation(servers=2, seed=1) as simulation:

        async def main():
            requester, responder = await on_each(simulation)

            async def answer(message):
                await message.respond(b"!")

            await responder.subscribe("help", cb=answer)
            await responder.flush()
            await asyncio.sleep(SOON)
            simulation.partition(["n1"], ["n2"])
            with pytest.raises(NatsTimeoutError):
                await requester.request("help", b"", timeout=1)
            simulation.heal()
            await asyncio.sleep(1)
            assert (await requester.request("help", b"", timeout=1)).data == b"!"

        simulation.run(main())


@SEEDS
def test_client_fails_over_to_discovered_server(seed):
    with Simulation(servers=3, seed=seed) as simulation:

        async def main():
            client = await simulation.connect(
                servers=servers(simulation, "n1"),
                reconnect_time_wait=0.1,
                max_reconnect_attempts=20,
            )
            assert {url.netloc for url in client.discovered_servers} == {"n2:4223", "n3:4224"}
            other = await simulation.connect(servers=servers(simulation, "n3"))
            subscription = await client.subscribe("news")
            await client.flush()
            simulation.crash("n1")
            await asyncio.sleep(2)
            assert client.is_connected
            assert client.connected_url.netloc in ("n2:4223", "n3:4224")
            await other.publish("news", b"still here")
            assert (await subscription.next_msg(timeout=1)).data == b"still here"

        simulation.run(main())


def test_client_discovers_server_that_joins_later():
    with Simulation(servers=2, seed=1) as simulation:

        async def main():
            simulation.crash("n2")
            await asyncio.sleep(1)
            client = await simulation.connect(servers=servers(simulation, "n1"))
            assert client.discovered_servers == []
            simulation.restart("n2")
            await asyncio.sleep(1)
            assert [url.netloc for url in client.discovered_servers] == ["n2:4223"]

        simulation.run(main())
