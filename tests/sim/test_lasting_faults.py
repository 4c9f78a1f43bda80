"""While a fault lasts, no server keeps growing. The swarm's faults are too short to show growth."""

import asyncio
import gc
import sys
from types import FunctionType, ModuleType

import pytest

from kvcore.limits import KIB
from kvcore.sim.simulation import Simulation
from kvcore.verify.thresholds import SMALL_VALUES, set_thresholds

THRESHOLDS = {name: max(values) for name, values in SMALL_VALUES.items()}
SETTLE_SECONDS, MEASURED_SECONDS = 25, 20
HUNG_SECONDS = SETTLE_SECONDS + MEASURED_SECONDS + 1  # one fsync outlasts the measurement
FAULTS = {
    "full": lambda simulation, name: simulation.resize_disk(name, 0),
    "hung": lambda simulation, name: simulation.slow_disk(name, HUNG_SECONDS),
    "crash": Simulation.crash,
    "pause": Simulation.pause,
}
REPAIRS = {
    "full": lambda simulation, name: simulation.resize_disk(name, None),
    "hung": lambda simulation, name: simulation.slow_disk(name, 0),
    "crash": Simulation.restart,
    "pause": Simulation.resume,
}


def measure_bytes(host):
    """Return the size of a server's files, and of the objects that its node can reach."""
    size, seen, stack = host.disk.used_bytes(), set(), [host.node]
    while stack:
        item = stack.pop()
        is_shared = isinstance(item, type | ModuleType) or ".sim." in type(item).__module__
        if id(item) not in seen and not is_shared:
            seen.add(id(item))
            size += sys.getsizeof(item)
            is_function = isinstance(item, FunctionType)  # skip its globals
            stack += [item.__closure__] if is_function else gc.get_referents(item)
    return size


async def send_requests(client, seconds):
    """Send puts and gets without waiting for their replies."""
    for _ in range(10 * seconds):
        await client.publish("$KV.b.k", bytes(KIB), reply="unread")
        await asyncio.sleep(0.05)
        await client.publish("$JS.API.DIRECT.GET.KV_b.$KV.b.k", reply="unread")
        await asyncio.sleep(0.05)


async def assert_all_serve(clients):
    for client in clients:
        kv = await client.jetstream().key_value("b")
        revision = await kv.put("probe", b"")
        assert (await kv.get("probe")).revision == revision


@pytest.mark.slow
@pytest.mark.parametrize(
    ("row", "sync"),  # a row has the faults of the leader and of its two followers
    [
        ("- full -", "always"),
        ("- crash -", "always"),
        ("- pause -", "always"),
        ("hung - -", "always"),
        ("- full crash", "always"),
        ("full full full", "always"),
        ("- - full", "interval"),
    ],
)
@pytest.mark.sweep
def test_no_server_grows_while_a_fault_lasts(row, sync, monkeypatch):
    async def scenario():
        clients = {name: await simulation.connect(servers=[url]) for name, url in urls.items()}
        await clients["n1"].jetstream().create_key_value(bucket="b", replicas=3, direct=True)
        leader = simulation.leader("KV_b")
        names = sorted(simulation.hosts, key=lambda name: name != leader)
        faults = {name: kind for name, kind in zip(names, row.split(), strict=True) if kind != "-"}
        running = [clients[name] for name in names if faults.get(name) not in ("crash", "pause")]
        for name, kind in faults.items():
            FAULTS[kind](simulation, name)

        await send_requests(clients[leader], SETTLE_SECONDS)
        before = {host: measure_bytes(host) for host in simulation.hosts.values()}
        if len(faults) == 1:
            await assert_all_serve(running)
        await send_requests(clients[leader], MEASURED_SECONDS)
        assert max(measure_bytes(host) - size for host, size in before.items()) < 50 * KIB

        for name, kind in faults.items():
            REPAIRS[kind](simulation, name)
        await asyncio.sleep(5)
        await assert_all_serve(running)
        await asyncio.sleep(1)
        assert len({view.applied for view in simulation.views("KV_b")}) == 1

    set_thresholds(THRESHOLDS, monkeypatch.setattr)
    with Simulation(3, seed=1, sync=sync) as simulation:
        urls = dict(zip(simulation.hosts, simulation.urls, strict=True))
        simulation.run(scenario())
