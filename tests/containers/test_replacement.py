"""Servers in containers can be wiped and replaced."""

import asyncio

import pytest

from kvcore.cluster.docker.engine import engine as connect_to_engine
from kvcore.lab import Cluster
from kvcore.lab.checks.answers import right_answers
from kvcourse.exercises.lesson15_membership.experiments import create_orders
from tests.support.wait import eventually

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("containers")]


@pytest.mark.serial  # a put fails if load triggers an election
def test_solution_of_exercise_15a_replaces_a_container() -> None:
    async def main() -> None:
        async with Cluster.docker(3) as cluster:
            kv = await create_orders(cluster)
            await right_answers("15a")[0].parts["replace_server"](cluster, "n3", "orders")
            await cluster.move_leader("orders", "n4")
            await cluster.crash("n2")
            assert [server.status for server in cluster.servers] == [
                "up",
                "crashed",
                "crashed",
                "up",
            ]
            assert await kv.put("tea", b"1") == 1

    asyncio.run(main())


def test_server_rejoins_after_its_address_goes_silent() -> None:
    """Its peers' old links never get a reset, so they must time out."""

    async def main(engine) -> None:
        async with Cluster.docker(3) as cluster:
            await create_orders(cluster)
            peers = engine.networks.get(f"{cluster.name}-peers")
            n3 = engine.containers.get(f"{cluster.name}-n3")
            peers.disconnect(n3)
            await cluster.restart("n3")
            # This container takes the old address, so that n3 gets a new one.
            squatter = engine.containers.run(
                n3.image,
                network=peers.name,
                labels=n3.labels,
                detach=True,
                entrypoint=["python", "-c", "import signal; signal.pause()"],
            )
            await cluster.heal()
            squatter.kill()
            await asyncio.to_thread(
                eventually, lambda: n3.logs().count(b"Route connection created") >= 4
            )

    with connect_to_engine() as engine:
        asyncio.run(main(engine))


def test_replaced_disk_is_empty() -> None:
    async def main() -> None:
        async with Cluster.docker(1) as cluster:
            await (await cluster.connect(server="n1")).jetstream().create_key_value(bucket="b")
            await cluster.replace_disk()
            assert cluster.servers[0].status == "crashed"
            await cluster.restart()
            assert await (await cluster.connect()).jetstream().streams_info() == []
            with pytest.raises(ValueError, match="standalone"):
                await cluster.add_server()

    asyncio.run(main())
