"""The work of drawing a diagram grows in proportion to its input.

Work is measured in executed lines of Python, which unlike time is the same in every run. Each
function is counted separately, so that a quadratic one stands out even on a small input.
"""

import asyncio
import sys
from collections import Counter
from contextlib import contextmanager

import pytest

from kvcore.cluster import run_isolated
from kvcore.lab import player, stream, timeline
from kvcore.sim.faults.operations import Operation
from kvcore.viz import (
    LogEntry,
    ServerLog,
    StripEntry,
    TimelineCall,
    WatchView,
    call_diagram,
    cluster_overview,
    server_logs,
    watch_views,
)
from kvcore.viz.counterexample import draw_operations
from kvcore.viz.fleetview import Run, fleet_view

MEASURED = ("kvcore.lab.", "kvcore.player.", "kvcore.viz.", __name__)


@contextmanager
def count_lines(counts: Counter):
    def count(frame, _event, _argument):
        counts[frame.f_code.co_qualname] += 1
        return count

    def enter(frame, _event, _argument):
        return count if frame.f_globals.get("__name__", "").startswith(MEASURED) else None

    previous = sys.gettrace()
    sys.settrace(enter)
    try:
        yield
    finally:
        sys.settrace(previous)


def find_superlinear(measure, size: int) -> dict[str, tuple[int, int]]:
    """Return the functions that do over 8 times the work for 4 times the input; quadratic is 16."""
    measure(size // 4, Counter())  # fills the caches
    small, large = Counter(), Counter()
    measure(size, small)
    measure(4 * size, large)
    assert large.total() > small.total()
    return {name: (small[name], n) for name, n in large.items() if n > 8 * small[name] + 100}


async def run_round(cluster, writer, number):
    """Add a client, a forwarded get, a stale read, a lost update, a timeout and three faults."""
    js = (await cluster.connect(name=f"c{number}", server="n3")).jetstream()
    reader = await js.key_value("b")
    await cluster.move_leader("b", "n2")
    await cluster.move_leader("b", "n1")
    await writer.put(f"k{number}", b"1")
    await js.get_last_msg("KV_b", "$KV.b.k")  # only the leader answers this
    await cluster.partition(["n1", "n2"], ["n3"])
    await writer.put("k", b"1")
    await reader.get("k")
    await cluster.heal()
    await asyncio.sleep(0.3)  # the servers reconnect
    await reader.put("k", b"2")
    await cluster.pause("n3")
    await asyncio.gather(asyncio.wait_for(reader.get("k"), 0.01), return_exceptions=True)
    await cluster.resume("n3")


@pytest.mark.slow
def test_timeline_and_player_of_a_history_with_faults():
    def measure(rounds, counts):
        async def main(cluster):
            js = (await cluster.connect(name="writer", server="n1")).jetstream()
            writer = await js.create_key_value(bucket="b", replicas=3, direct=True, history=64)
            await cluster.set_read_mode("b", "any")
            await writer.put("k", b"0")
            began = cluster.time()
            for number in range(rounds):
                await run_round(cluster, writer, number)
            with count_lines(counts):
                picture = timeline(cluster, "b", since=began, fsyncs=True)
                player(cluster, "b", since=began)
            return picture.table.text()

        table = run_isolated(main, seed=1, servers=3)
        for event in (
            "stale read",
            "lost update",
            "canceled",
            "forwarded get",
            "leads in",
            "paused",
        ):
            assert table.count(event) >= rounds, event

    assert find_superlinear(measure, 5) == {}


def test_stream_with_many_removed_messages():
    def measure(size, counts):
        async def main(cluster):
            kv = await (await cluster.connect()).jetstream().create_key_value(bucket="b")
            for number in range(size):
                await kv.put(f"k{number % (size // 2)}", b"1")
            with count_lines(counts):
                return await stream(cluster, "b", reason="history limit")

        assert run_isolated(main, seed=1).table.text().count("history limit") == size // 2

    assert find_superlinear(measure, 24) == {}


class Index(int):
    """An integer whose comparisons execute a line, so that a scan by `in` counts as work."""

    __hash__ = int.__hash__

    def __eq__(self, other):
        return int(self) == int(other or 0)


def list_indexes(first, last):
    return [Index(number) for number in range(first, last + 1)]


def list_conflicting_logs(indexes):
    old, new = (tuple(LogEntry(i, term, "k=v") for i in indexes) for term in (1, 2))
    return [ServerLog("n1", new, len(new), "leader", 2), ServerLog("n2", old, uncommitted=old)]


def draw_watchers(size):
    log = [StripEntry(revision, "k") for revision in list_indexes(1, size)]
    later = list_indexes(size // 2, size)
    views = [WatchView("all", ">", [*later, None]), WatchView("updates", ">", later)]
    return watch_views(log, views, title="", disconnected=later)


def draw_history(size):
    puts = [
        Operation(n, f"c{n % 3}", "put", "k", b"1", 0, 2 * n, 2 * n + 1) for n in range(1, size)
    ]
    return draw_operations(puts, title="", reason="")


def draw_long_label(size):
    return call_diagram(["A", "n1"], [TimelineCall("A", "n1", 0, 1, 2, 3, "", problem="v" * size)])


def draw_fleet(size):
    runs = {"a": [Run(n, str(n)) for n in range(size)]}
    events = dict.fromkeys(range(size), "an invalid release")  # both sizes fill every row of labels
    return fleet_view(runs, until=size, title="", events=events)


DIAGRAMS = {
    "logs": lambda size: server_logs(list_conflicting_logs(range(1, size + 1))),
    "long label": draw_long_label,
    "overview": lambda size: cluster_overview(list_conflicting_logs(list_indexes(1, size))),
    "watchers": draw_watchers,
    "counterexample": draw_history,
    "fleet": draw_fleet,
}


@pytest.mark.parametrize("name", DIAGRAMS)
def test_diagram_of_given_data(name):
    def measure(size, counts):
        with count_lines(counts):
            DIAGRAMS[name](size)

    assert find_superlinear(measure, 100) == {}
