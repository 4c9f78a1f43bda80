"""Exhaustive enumeration of interleavings, and request gates that enforce them."""

import asyncio
import math

import pytest
from nats.js.errors import KeyWrongLastSequenceError

from kvcore.sim.errors import NotSupportedError
from kvcore.sim.interleavings import Interleavings
from kvcore.sim.network.exchange_recorder import ExchangeRecorder
from kvcore.sim.network.request_gate import RequestGate, get_transport, interleave
from kvcore.sim.simulation import Simulation


def enumerate_tree(depths, bound=1000):
    """The leaves of a tree: at depth d there are depths[d] options."""
    orders, leaves = Interleavings(bound), []
    while orders.more():
        leaves.append(tuple(orders.pick(range(n)) for n in depths))
    return orders, leaves


def test_each_order_is_run_exactly_once():
    orders, leaves = enumerate_tree([2, 3, 2])
    assert orders.count == len(leaves) == len(set(leaves)) == 12
    assert leaves == sorted(leaves)
    assert orders.complete


def test_enumerates_dependent_choices():
    orders, leaves = Interleavings(), []
    while orders.more():
        left = {"A": 4, "B": 4}
        order = ""
        while ready := [name for name, count in left.items() if count]:
            order += orders.pick(ready)
            left[order[-1]] -= 1
        leaves.append(order)
    assert len(set(leaves)) == len(leaves) == math.comb(8, 4)


def test_bound_marks_enumeration_incomplete():
    orders, leaves = enumerate_tree([2, 2, 2], bound=3)
    assert len(leaves) == 3
    assert not orders.complete


def test_a_run_without_choices_is_one_order():
    orders, leaves = enumerate_tree([])
    assert (orders.count, leaves, orders.complete) == (1, [()], True)


@pytest.mark.parametrize(("later", "expected"), [(["ABC"], ["A", "B", "C"]), ([], [""])])
def test_search_continues_if_runs_are_not_repeatable(later, expected):
    orders, runs = Interleavings(), []
    while orders.more():
        runs.append("".join(map(orders.pick, later if runs else ["AB", "AB"])))
    assert (runs, orders.complete) == (["AA", *expected], False)


async def put_after_get(kv, key):
    entry = await kv.get(key)
    await kv.put(key, b"%d" % (int(entry.value) + 1))


async def compare_and_set(kv, key):
    while True:
        entry = await kv.get(key)
        try:
            await kv.update(key, b"%d" % (int(entry.value) + 1), last=entry.revision)
        except KeyWrongLastSequenceError:
            continue
        return


def every_order(increment, times, seed=1):
    """Run every interleaving of two incrementing clients and collect the final values."""

    async def main():
        clients = {name: await simulation.connect() for name in "AB"}
        handles = {}
        for name, client in clients.items():
            handles[name] = await client.jetstream().create_key_value(bucket="c")
        gates = {name: RequestGate(client) for name, client in clients.items()}
        other = await (await simulation.connect()).jetstream().key_value("c")
        orders, ends = Interleavings(), {}

        async def work(kv, key):
            for _ in range(times):
                await increment(kv, key)

        while orders.more():
            key = f"k{orders.count}"
            await other.put(key, b"0")
            jobs = {name: work(kv, key) for name, kv in handles.items()}
            played = await interleave(jobs, gates, orders.pick)
            assert played.text not in ends
            ends[played.text] = int((await other.get(key)).value)
        return orders, ends

    with Simulation(seed=seed) as simulation:
        return simulation.run(main())


def test_get_then_put_loses_update_in_four_of_six_orders():
    orders, ends = every_order(put_after_get, 1)
    assert orders.complete
    assert ends == {
        "A A B B": 2, "A B A B": 1, "A B B A": 1, "B A A B": 1, "B A B A": 1, "B B A A": 2,
    }  # fmt: skip


@pytest.mark.slow
def test_two_increments_each_make_seventy_orders():
    orders, ends = every_order(put_after_get, 2)
    assert orders.count == len(ends) == math.comb(8, 4)
    assert sum(end < 4 for end in ends.values()) == 64
    assert min(ends.values()) == 2


def test_compare_and_set_loses_nothing_in_any_order():
    orders, ends = every_order(compare_and_set, 1)
    assert orders.complete
    assert len(ends) == 6
    assert set(ends.values()) == {2}


def test_enumeration_is_independent_of_seed():
    first, again, other = (every_order(put_after_get, 1, seed)[1] for seed in (1, 1, 2))
    assert list(first.items()) == list(again.items()) == list(other.items())


def simulated(main):
    with Simulation(seed=1) as simulation:
        return simulation.run(main(simulation))


async def with_bucket(simulation):
    client = await simulation.connect()
    return client, await client.jetstream().create_key_value(bucket="c")


def test_gate_holds_back_request():
    async def main(simulation):
        client, kv = await with_bucket(simulation)
        _, other = await with_bucket(simulation)
        with RequestGate(client) as gate:
            late = asyncio.create_task(kv.put("k", b"late"))
            await gate.wait_for_request()
            assert await other.put("k", b"first") == 1
            gate.deliver_next()
            assert await late == 2
        assert await kv.put("k", b"open again") == 3

    simulated(main)


def test_looping_client_is_reported_unfinished():
    async def main(simulation):
        client, kv = await with_bucket(simulation)

        async def spin():
            while True:
                await kv.put("k", b"again")

        played = await interleave({"A": spin()}, {"A": RequestGate(client)}, min, bound=9)
        assert played.unfinished == ("A",)
        assert played.order == ["A"] * 9

    simulated(main)


def test_sleeping_client_does_not_block_others():
    async def main(simulation):
        (a, kv_a), (b, kv_b) = await with_bucket(simulation), await with_bucket(simulation)

        async def sleepy():
            await asyncio.sleep(4)
            await kv_a.put("k", b"A")

        gates = {"A": RequestGate(a), "B": RequestGate(b)}
        played = await interleave({"A": sleepy(), "B": kv_b.put("k", b"B")}, gates, min)
        assert played.order == ["B", "A"]

    simulated(main)


def test_errors_are_recorded_per_client():
    async def main(simulation):
        client, kv = await with_bucket(simulation)
        played = await interleave(
            {"A": kv.update("k", b"x", last=7)}, {"A": RequestGate(client)}, min
        )
        assert isinstance(played.errors["A"], KeyWrongLastSequenceError)
        assert played.values == {}

    simulated(main)


def test_recorder_captures_four_timestamps():
    async def main(simulation):
        client, kv = await with_bucket(simulation)
        wire = ExchangeRecorder({"A": client})
        await kv.update("k", b"1", last=0)
        (each,) = wire.exchanges
        assert each.sent < each.arrived < each.answered < each.received
        assert (each.client, each.subject, each.payload) == ("A", "$KV.c.k", b"1")
        assert b"Nats-Expected-Last-Subject-Sequence: 0" in each.headers
        assert b'"seq":1' in each.answer
        await simulation.clients[0].publish("lonely", b"x")
        await client.flush()
        assert (wire.exchanges[-1].reply_to, wire.exchanges[-1].answered) == ("", None)

    simulated(main)


def test_recorder_shows_request_lost_on_disconnect():
    async def main(simulation):
        client, kv = await with_bucket(simulation)
        wire = ExchangeRecorder({"A": client})
        late = asyncio.create_task(kv.put("k", b"lost"))
        with RequestGate(client) as gate:
            await gate.wait_for_request()
            get_transport(client).abort()
            with pytest.raises(Exception, match="timeout"):
                await late
        (each,) = wire.exchanges
        assert (each.arrived, each.answered, each.received) == (None, None, None)

    simulated(main)


def test_a_gate_needs_a_simulated_connection():
    class Other:
        _transport = None

    with pytest.raises(NotSupportedError):
        get_transport(Other())
