import asyncio

import pytest
from nats.aio.client import Client
from nats.js.errors import KeyNotFoundError, KeyWrongLastSequenceError

from kvcore.cluster import Cluster, NotSupportedError, run_isolated
from kvcore.cluster.remote import run_and_close
from kvcore.lab.diagrams.client_calls import record, wire_diagram
from kvcore.player.call_text import describe


def timeline(script):
    """Run a script on one client, and return its described calls and their diagram."""

    async def main(cluster):
        client = await cluster.connect()
        kv = await client.jetstream().create_key_value(bucket="c", history=5)
        wire = record(cluster, A=client)
        await script(kv)
        return [describe(each) for each in wire.exchanges], wire_diagram(wire, title="so it went")

    return run_isolated(main, seed=1)


async def run_key_lifecycle(kv):
    await kv.put("k", b"5")
    await kv.get("k")
    await kv.update("k", b"6", last=1)
    with pytest.raises(KeyWrongLastSequenceError):
        await kv.update("k", b"7", last=1)
    with pytest.raises(KeyNotFoundError):
        await kv.get("none")
    await kv.delete("k")
    with pytest.raises(KeyNotFoundError):
        await kv.get("k")
    await kv.create("new", b"")
    await kv.get("k", revision=1)


def test_describes_each_operation():
    calls, _ = timeline(run_key_lifecycle)
    assert [call.text for call in calls] == [
        "A puts k=5: stored as revision 1",
        "A reads k: 5, revision 1",
        "A updates k to 6 if it is still #1: stored as revision 2",
        "A updates k to 7 if it is still #1: rejected, wrong last sequence: 2",
        "A reads none: no such key",
        "A deletes k: stored as revision 3",
        "A reads k: a tombstone, revision 3",
        "A creates new=: stored as revision 4",
        "A reads #1: 5, revision 1",
    ]
    assert [call.outcome for call in calls].count("failed") == 2


def test_diagram_has_one_row_per_call():
    calls, picture = timeline(run_key_lifecycle)
    assert [row[1] for row in picture.table.rows] == [call.label for call in calls]
    assert picture.alt.startswith("so it went: lanes A, n1.")


def test_call_to_paused_server_is_recorded_after_resume():
    async def main(cluster):
        client = await cluster.connect()
        kv = await client.jetstream().create_key_value(bucket="c")
        wire = record(cluster, A=client)
        await cluster.pause("n1")
        with pytest.raises(Exception, match="timeout"):
            await kv.put("k", b"5")
        early = [describe(each) for each in wire.exchanges]
        await cluster.resume("n1")
        await asyncio.sleep(1)
        return early, [describe(each).text for each in wire.exchanges]

    early, late = run_isolated(main, seed=1)
    assert early == []  # the request stays in flight while the server is paused
    assert late == ["A puts k=5: stored as revision 1"]


@pytest.mark.slow
def test_real_backend_records_client_times_and_estimates_server_times():
    async def main():
        async with Cluster.processes(1) as cluster:
            nc = await cluster.connect()
            kv = await nc.jetstream().create_key_value(bucket="c")
            wire = record(cluster, A=nc)
            await kv.put("k", b"5")
            await kv.get("k")
            (put, get) = wire.exchanges
            assert describe(put).text == "A puts k=5: stored as revision 1"
            assert describe(get).text == "A reads k: 5, revision 1"
            assert put.arrived == put.answered == (put.sent + put.received) // 2
            assert put.received <= get.sent
            trace = cluster.trace_text()
            assert trace.index("PUB $KV.c.k") < trace.index('{"stream":"KV_c"')
            (line,) = [each for each in trace.splitlines() if "PUB $KV.c.k" in each]
            assert line.split()[1:4] == ["n1", "receive", "conn=1"]
            with pytest.raises(NotSupportedError, match="connect"):
                record(cluster, B=Client())

    asyncio.run(run_and_close(main))
