"""Test a read rule on a deposed leader.

An isolated leader briefly keeps its role after the majority has elected a new one and stored a
new price. `try_rule` reads from the old leader during that window.
"""

import asyncio
from collections.abc import Callable
from typing import cast

from nats.errors import Error as NatsError
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster, run_isolated
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture
from kvcourse.exercises.lesson07_reads.histories import PriceCall, history_diagram

BUCKET, GROUP, KEY = "prices", "KV_prices", "tea"
OLD, NEW = b"10", b"12"
NO_ANSWER = "no answer"
_TIMEOUT_SECONDS = 0.15
_MAX_ATTEMPTS = 200

ReadRule = Callable[[tuple[int, ...], int, bool], bool]


async def connect_to(cluster: BaseCluster, server: str, *, timeout: float = 1.0) -> KeyValue:
    """Open the bucket through one server, with a request timeout in seconds."""
    client = await cluster.connect(server=server)
    return await client.jetstream(timeout=timeout).key_value(BUCKET)


async def open_bucket(cluster: BaseCluster) -> None:
    """Create the bucket with a replica on every server, n1 as its leader and tea set to 10."""
    js = (await cluster.connect()).jetstream(timeout=5)
    kv = await js.create_key_value(bucket=BUCKET, replicas=len(cluster.servers), direct=True)
    await kv.put(KEY, OLD)
    await cluster.move_leader(BUCKET, "n1")
    await asyncio.sleep(0.5)  # let the followers apply the put


async def read(kv: KeyValue) -> str:
    """Return the price, or `NO_ANSWER` if the get fails."""
    try:
        return ((await kv.get(KEY)).value or b"").decode()
    except NatsError:
        return NO_ANSWER


class ReadTrial(FrozenStruct):
    """The results of reads at n1 before the partition and after n1 was deposed."""

    before: str
    after: str
    events: tuple[str, ...]
    calls: tuple[PriceCall, ...]  # in order but not to scale, as the election dwarfs the reads

    @property
    def is_stale(self) -> bool:
        """Whether a client read a price that had been replaced."""
        return self.after == OLD.decode()

    def draw(self) -> Picture:
        """Draw the calls in order, marking a stale read."""
        return history_diagram(self.calls, title="Ann reads at n1, the deposed leader")


def try_rule(rule: ReadRule, seed: int = 1) -> ReadTrial:
    """Simulate a deposed leader that uses `rule` as its `may_serve_read`."""
    trial: ReadTrial = run_isolated(
        lambda cluster: _run_read_trial(cluster, rule), seed=seed, servers=3
    )
    return trial


async def _run_read_trial(cluster: BaseCluster, rule: ReadRule) -> ReadTrial:
    await open_bucket(cluster)
    simulation = cast("SimulatedCluster", cluster).simulation
    ann = await connect_to(cluster, "n1", timeout=_TIMEOUT_SECONDS)
    bo = await connect_to(cluster, "n3", timeout=_TIMEOUT_SECONDS)
    cluster.swap("n1", may_serve_read=rule)
    began, events = cluster.time(), []

    def record_event(text: str) -> None:
        events.append(f"{(cluster.time() - began) * 1000:7.1f} ms  {text}")

    before = await read(ann)
    record_event(f"ann reads tea at n1: {before}")
    await cluster.partition(["n1"], ["n2", "n3"])
    record_event("partition: n1 | n2 n3")
    for _ in range(_MAX_ATTEMPTS):
        try:
            await bo.put(KEY, NEW)
            break
        except NatsError:
            await asyncio.sleep(0.01)
    leader = next(v for v in simulation.views(GROUP) if v.role == "leader" and v.server != "n1")
    record_event(f"the new leader, {leader.server}, acks bo's put of tea={NEW.decode()}")
    after = await read(ann)
    record_event(f"ann reads tea at n1: {after}")
    replies = [("ann", "get", before), ("bo", "put", NEW.decode()), ("ann", "get", after)]
    calls = tuple(
        PriceCall(client, operation, int(price), 3 * position, 3 * position + 2)
        for position, (client, operation, price) in enumerate(replies)
        if price != NO_ANSWER
    )
    return ReadTrial(before, after, tuple(events), calls)
