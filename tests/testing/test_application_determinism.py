"""Tests for the clocks, randomness, guards and package copies of simulated applications."""

import asyncio
import contextlib
import datetime as dt
import gc
import importlib
import os
import pickle
import queue
import random
import secrets
import socket
import subprocess
import sys
import threading
import time
import uuid
import weakref
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial, update_wrapper
from os import urandom
from time import monotonic, sleep
from time import time as wall_time

import anyio.to_thread
import pytest

from kvcore.limits import SECOND_NS, SIMULATION_START_NS
from kvcore.sim.errors import NotSupportedError
from kvcore.sim.runtime.cpu_time import Moment
from kvcore.testing.run import ScenarioOptions, run_scenario

START = SIMULATION_START_NS / SECOND_NS


def run(test, seed=0, **options):
    result = run_scenario(test, seed, ScenarioOptions(servers=1, **options))
    if result.error:
        raise result.error
    return result


def run_application(main, seed=0, count=1, **options):
    results = []

    async def record():
        results.append(await main())

    async def test(sim):
        sim.spawn(record, count=count)
        await asyncio.sleep(30)

    run(test, seed, **options)
    assert len(results) == count
    return results


@pytest.fixture
def install(tmp_path, monkeypatch):
    package = tmp_path / "site-packages" / "shop"
    package.mkdir(parents=True)
    monkeypatch.syspath_prepend(package.parent)

    def write(init="", **modules):
        for name, source in {"__init__": init, **modules}.items():
            (package / f"{name}.py").write_text(source)
        return importlib.import_module("shop")

    yield write
    for name in list_shop_modules():
        del sys.modules[name]


def list_shop_modules():
    return {name: module for name, module in sys.modules.items() if name.split(".")[0] == "shop"}


@pytest.fixture(params=["time-machine", "browser"])
def platform(request, monkeypatch):
    if request.param == "browser":
        monkeypatch.setitem(sys.modules, "time_machine", None)


def test_weak_set_iterates_in_insertion_order():
    events = [asyncio.Event() for _ in range(50)]

    async def main():
        return list(weakref.WeakSet(events + events[:5]))

    assert run_application(main) == [events]


@dataclass
class StampedJob:
    created: float = field(default_factory=time.monotonic)
    clock = time.perf_counter


def read_clocks(default=time.monotonic, *, keyword=time.time):
    dates = [datetime.now(UTC), dt.datetime.now(UTC)]
    assert all(isinstance(date, datetime) for date in dates)
    wall = [time.time(), wall_time(), keyword(), *(date.timestamp() for date in dates)]
    job = StampedJob()
    elapsed = [monotonic(), time.monotonic_ns() / 1e9, default(), job.created, job.clock()]
    return elapsed + [value - START for value in wall]


def test_clocks_follow_virtual_time(platform):
    async def test(sim):
        await asyncio.sleep(10)
        assert read_clocks() == pytest.approx([sim.time()] * 10, abs=1e-3)
        assert time.gmtime()[:3] == (2026, 1, 1)
        now = datetime.now(UTC)
        assert time.strftime("%F %R") == now.astimezone().strftime("%F %R")
        assert pickle.loads(pickle.dumps(now)) == now

    run(test)


def test_library_imported_before_or_during_a_run_is_deterministic(install):
    source = "from time import monotonic\nfrom os import urandom\nID = urandom(4)\n"
    source += "def read(): return monotonic(), urandom(4)"
    shop = install(source, late=source)

    async def main():
        return shop.read(), importlib.import_module("shop.late").read()

    assert run_application(main) == run_application(main)
    assert time.monotonic() <= shop.late.read()[0] <= time.monotonic()


def test_garbage_collection_callback_does_not_advance_the_clock(request):
    def time_collection(_phase, _info):  # as Hypothesis and profilers do
        time.perf_counter()

    async def main(collections):
        for _ in range(collections):
            gc.collect(0)
        return time.monotonic()

    gc.callbacks.append(time_collection)
    request.addfinalizer(partial(gc.callbacks.remove, time_collection))
    assert run_application(partial(main, 3)) == run_application(partial(main, 0))


async def draw_values():
    return [
        *(random.random(), random.Random().random(), random.SystemRandom().random()),
        *(uuid.uuid4(), uuid.uuid1(), secrets.token_hex(), os.urandom(8), urandom(8)),
        await asyncio.to_thread(uuid.uuid4),
        random.seed() or random.random(),
    ]


def test_random_values_depend_only_on_the_seed(platform):
    first, again, other = (run_application(draw_values, seed)[0] for seed in (1, 1, 2))
    assert first == again
    assert not set(first) & set(other)


def test_explicit_seed_is_honored():
    async def main():
        return random.Random(7).random()

    assert run_application(main) == [random.Random(7).random()]


def test_each_process_has_its_own_pid():
    async def main():
        return os.getpid()

    pids = run_application(main, count=2)
    assert pids == run_application(main, count=2)
    assert len({*pids, os.getpid()}) == 3


def test_replaces_a_sleep_that_a_notebook_has_wrapped(monkeypatch):
    monkeypatch.setitem(globals(), "sleep", update_wrapper(partial(float), time.sleep))

    async def test(sim):
        start = sim.time()
        sleep(2)
        assert sim.time() == pytest.approx(start + 2)

    run(test)


def run_in_pool(function, *args):
    return asyncio.get_running_loop().run_in_executor(ThreadPoolExecutor(), function, *args)


async def run_blocking(function, *args):
    function(*args)
    await asyncio.sleep(0)


@pytest.mark.parametrize(
    ("call", "timer_fires_at"),
    [(asyncio.to_thread, 1), (anyio.to_thread.run_sync, 1), (run_in_pool, 1), (run_blocking, 5)],
)
def test_sleep_blocks_only_its_own_thread(call, timer_fires_at):
    async def main():
        times = [monotonic()]
        asyncio.get_running_loop().call_later(1, lambda: times.append(monotonic()))
        await call(sleep, 5)
        times.append(monotonic())
        await asyncio.sleep(1)
        return times

    first, second = run_application(main, count=2)
    assert first == pytest.approx([first[0] + t for t in (0, timer_fires_at, 5)], abs=1e-3)
    assert second == pytest.approx(first, abs=1)


def submit_to_pool(function, *args):
    return asyncio.wrap_future(ThreadPoolExecutor().submit(function, *args))


@pytest.mark.parametrize(
    "offload", [asyncio.to_thread, anyio.to_thread.run_sync, run_in_pool, submit_to_pool]
)
def test_offloading_returns_results_and_errors(offload):
    async def test(sim):
        assert await offload(threading.get_ident) == threading.get_ident()
        with pytest.raises(ZeroDivisionError):
            await offload(divmod, 1, 0)

    run(test)


def test_thread_pool_is_initialized_and_deterministic():
    async def main():
        local = threading.local()
        with ThreadPoolExecutor(initializer=setattr, initargs=(local, "unit", 2)) as pool:
            asyncio.get_running_loop().set_default_executor(pool)
            assert list(pool.map(lambda count: count * local.unit, [1, 2])) == [2, 4]
            jobs = [pool.submit(uuid.uuid4) for _ in range(30)]
            return [job.result() for job in as_completed(jobs)]

    assert run_application(main) == run_application(main)


def test_everything_is_restored_after_an_interrupt(platform):
    def snapshot():
        owners = (time, os, random, uuid, socket.socket, threading.Thread, random.Random)
        attributes = [dict(vars(owner)) for owner in (*owners, dt, StampedJob)]
        return attributes, dict(globals()), read_clocks.__defaults__, random.getstate()

    async def test(sim):
        await draw_values()
        raise KeyboardInterrupt

    before = snapshot()
    with pytest.raises(KeyboardInterrupt):
        run(test)
    assert snapshot() == before


def test_other_threads_tools_and_watchdogs_keep_real_time(platform):
    def read():
        return time.monotonic(), round(time.time() - START) > 60, os.getpid()

    tool = {"__name__": "ipykernel.iostream", "read": read}
    exec("def sample(pool): return [read(), pool.submit(read).result()]", tool)
    samples = []

    async def test(sim):
        samples.extend(tool["sample"](pool))
        assert Moment.now().wall >= before[0]

    before = read()
    with ThreadPoolExecutor() as pool:
        run(test)
    assert before <= samples[0] <= samples[1] <= read()
    assert {sample[1:] for sample in samples} == {before[1:]}


@pytest.mark.parametrize(
    "action",
    [
        lambda: threading.Thread(target=int).start(),
        lambda: ThreadPoolExecutor().submit(threading.Event().wait, 1),
        lambda: queue.Queue().get(timeout=1),
        lambda: socket.create_connection(("127.0.0.1", 9)),
        lambda: asyncio.get_running_loop().getaddrinfo("localhost", 9),
        lambda: subprocess.run(["true"], check=True),
        lambda: os.system("true"),
        lambda: os.kill(os.getpid(), 0),
        lambda: asyncio.run(asyncio.sleep(0)),
        lambda: asyncio.new_event_loop().close(),
        lambda: [sleep(0) for _ in range(100_000)],
    ],
)
def test_guard_names_the_line_even_if_the_error_is_swallowed(action):
    async def main():
        with contextlib.suppress(Exception):
            action()

    with pytest.raises(NotSupportedError) as caught:
        run_application(main)
    assert f"{__file__}:{action.__code__.co_firstlineno}," in str(caught.value)


def test_guard_names_the_line_that_called_a_library(install):
    shop = install("import asyncio\nasync def ship(): await asyncio.create_subprocess_exec('true')")

    async def main():
        await shop.ship()

    with pytest.raises(NotSupportedError, match=r"await shop\.ship"):
        run_application(main)


def test_guard_names_the_line_that_connects_to_a_database():
    async def main():
        with contextlib.suppress(Exception):
            await asyncio.wait_for(asyncio.open_connection("db", 5432), 3)

    with pytest.raises(NotSupportedError, match=r"await asyncio\.wait_for"):
        run_application(main)


SERVICE = """
import asyncio

class Till:
    sales = 0

async def main(report):
    for _ in range(2):
        from shop.stock import items
        items.append(1)
        Till.sales += 1
        await asyncio.sleep(1)
    report((Till.sales, len(items)))
    await asyncio.sleep(100)
"""


@pytest.mark.parametrize("by_name", [False, True])
def test_each_process_and_restart_has_its_own_package(install, by_name):
    shop, reports = install(SERVICE, stock="items = []"), []

    async def test(sim):
        first, _ = sim.spawn("shop:main" if by_name else shop.main, reports.append, count=2)
        await asyncio.sleep(5)
        first.kill()
        first.restart()
        await asyncio.sleep(5)
        assert list_shop_modules() == {"shop": shop}

    run(test, reimport=["shop"])
    assert reports == [(2, 2)] * 3
    assert (list_shop_modules(), shop.Till.sales) == ({"shop": shop}, 0)


Till = None


@pytest.mark.parametrize(
    ("reimport", "expected"), [([], (2, 2)), (["shop"], (1, 1)), (["shop.stock"], (2, 1))]
)
def test_worker_in_the_test_file_uses_the_named_copies(install, monkeypatch, reimport, expected):
    shop, reports = install(SERVICE + "from shop import stock", stock="items = []"), []
    monkeypatch.setitem(globals(), "Till", shop.Till)

    async def worker():
        Till.sales += 1
        shop.stock.items.append(1)
        await asyncio.sleep(2)
        reports.append((Till.sales, len(shop.stock.items)))

    async def test(sim):
        sim.spawn(worker, count=2)
        await asyncio.sleep(5)

    run(test, reimport=reimport)
    assert reports == [expected] * 2
    assert Till is shop.Till is sys.modules["shop"].Till


@pytest.mark.parametrize(("name", "error"), [("asyncio", ValueError), ("shop", ImportError)])
def test_rejects_a_package_that_cannot_be_reimported(name, error):
    with pytest.raises(error, match=name):
        run_application(draw_values, reimport=[name])


async def publish_values(sim):
    async def main():
        values = repr([await draw_values(), read_clocks(), os.getpid()])
        await (await sim.connect()).publish("values", values.encode())
        sim.log(values)

    sim.spawn(main, count=2)
    await asyncio.sleep(5)


@pytest.mark.slow
def test_digest_is_the_same_in_a_second_process():
    output = subprocess.check_output([sys.executable, "-P", __file__], text=True)
    assert output.strip() == run(publish_values).digest != run(publish_values, seed=1).digest


if __name__ == "__main__":
    print(run(publish_values).digest)
