"""The virtual-time event loop: timers, stall detection and rejection of real I/O."""

import asyncio
import gc
import itertools
import time
import warnings
from contextlib import suppress

import pytest

from kvcore import limits
from kvcore.sim.errors import NotSupportedError, SimulationStalled
from kvcore.sim.runtime import runner
from kvcore.sim.runtime.loop import VirtualLoop


@pytest.fixture
def loop():
    loop = VirtualLoop(seed=1)
    yield loop
    runner.drain(loop)
    loop.close()


def test_the_clock_starts_in_2026_and_counts_from_zero(loop):
    assert loop.now == 1_767_225_600_000_000_000
    assert loop.time() == 0.0


def test_sleep_uses_virtual_time(loop):
    start = time.monotonic()
    runner.run(loop, asyncio.sleep(120))
    assert loop.elapsed == 120 * limits.SECOND_NS
    assert time.monotonic() - start < 60


def test_timers_fire_in_deadline_order(loop):
    seen = []

    async def wait(seconds):
        await asyncio.sleep(seconds)
        seen.append((seconds, loop.elapsed))

    async def main():
        await asyncio.gather(wait(3), wait(1), wait(2))

    runner.run(loop, main())
    assert seen == [(second, second * limits.SECOND_NS) for second in (1, 2, 3)]


def test_a_timer_fires_even_after_thirty_virtual_years(loop):
    runner.run(loop, asyncio.sleep(1e9))
    before = loop.elapsed
    runner.run(loop, asyncio.sleep(1 / 3))
    assert loop.elapsed > before


def test_timeout_fires_in_virtual_time(loop):
    async def main():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(asyncio.Future(), 5)

    runner.run(loop, main())
    assert loop.elapsed == 5 * limits.SECOND_NS


def test_executor_calls_run_inline(loop):
    async def main():
        assert await asyncio.to_thread(lambda: 5) == 5
        with pytest.raises(ZeroDivisionError):
            await loop.run_in_executor(None, lambda: 1 // 0)

    runner.run(loop, main())


@pytest.mark.parametrize(
    ("name", "attempt"),
    [
        ("socket", lambda loop: loop.create_datagram_endpoint(asyncio.DatagramProtocol)),
        ("host", lambda _loop: asyncio.open_connection("example.com", 80)),
        ("TLS", lambda _loop: asyncio.open_connection("localhost", 80, ssl=True)),
        ("process", lambda _loop: asyncio.create_subprocess_exec("ls")),
        ("process", lambda _loop: asyncio.create_subprocess_shell("ls")),
        ("name service", lambda loop: loop.getaddrinfo("example.com", 80)),
        ("socket", lambda _loop: asyncio.open_unix_connection("/tmp/x")),
    ],
)
def test_real_io_is_rejected_and_suggests_processes(loop, name, attempt):
    async def main():
        with pytest.raises(NotSupportedError, match=name) as caught:
            await attempt(loop)
        assert "Cluster.processes(1)" in str(caught.value)

    runner.run(loop, main())


async def _tick():
    while True:
        await asyncio.sleep(1)


async def _wait_for_nothing():
    await asyncio.Future()


def test_unresolved_future_reports_stall_with_line(loop):
    with pytest.raises(SimulationStalled, match=r"await asyncio\.Future\(\)"):
        runner.run(loop, _wait_for_nothing())


def test_queue_stall_names_awaited_call(loop):
    async def main():
        box = asyncio.Queue()
        await box.get()

    with pytest.raises(SimulationStalled, match=r"`await box.get\(\)`, for Queue.get"):
        runner.run(loop, main())


def test_long_sleep_is_not_a_stall(loop):
    runner.run(loop, asyncio.sleep(30 * 24 * 3600))


def test_zero_sleep_loop_reports_stall_with_line(loop):
    async def spin():
        while True:
            await asyncio.sleep(0)

    with pytest.raises(SimulationStalled, match=r"has not advanced.*`await asyncio\.sleep\(0\)`"):
        runner.run(loop, spin())
    assert loop.unfinished() == []


def test_cpu_limit_stops_infinite_loop(loop, monkeypatch):
    # Tolerate a busy machine.
    monkeypatch.setattr("kvcore.sim.runtime.loop.WALL_TIME_FACTOR", 10_000)
    loop.stall_cpu_ns = 50 * limits.MILLISECOND_NS

    with pytest.raises(SimulationStalled, match=r"0\.05 s of CPU.*stall_seconds=0\.15"):
        runner.run(loop, _tick())
    assert loop.unfinished() == []


def test_cpu_contention_is_not_a_stall(loop, monkeypatch):
    loop.stall_cpu_ns = 50 * limits.MILLISECOND_NS
    wall = itertools.count(0, 0.01)  # wall time passes while other processes use the CPU
    monkeypatch.setattr(time, "monotonic", lambda: next(wall))
    monkeypatch.setattr(time, "process_time", lambda: 0.0)

    async def work():
        for _ in range(20):
            await asyncio.sleep(1)
        return "done"

    assert runner.run(loop, work()) == "done"


def test_long_work_between_two_awaits_is_not_a_stall(loop):
    loop.stall_cpu_ns = 50 * limits.MILLISECOND_NS
    end = time.process_time() + 0.6

    async def work():
        await asyncio.sleep(0)
        while time.process_time() < end:
            pass
        await asyncio.sleep(0)
        return "done"

    assert runner.run(loop, work()) == "done"


def test_stalled_task_is_canceled_and_cleaned_up(loop):
    seen = []

    async def main():
        try:
            await asyncio.Future()
        finally:
            await asyncio.sleep(1)
            seen.append("cleaned up")

    with pytest.raises(SimulationStalled):
        runner.run(loop, main())
    assert seen == ["cleaned up"]
    assert loop.unfinished() == []


def test_loop_is_reentrant(loop):
    order = []

    async def other():
        order.append("other")

    async def inner():
        await asyncio.sleep(1)
        order.append("inner")
        return 7

    async def main():
        waiting = [asyncio.create_task(other()) for _ in range(3)]
        assert loop.run_until_complete(inner()) == 7
        assert asyncio.current_task() is task
        await asyncio.gather(*waiting)

    task = loop.create_task(main())
    loop.run_until_complete(task)
    assert order == ["other", "other", "other", "inner"]


def test_a_simulation_runs_from_inside_another_loop():
    async def main():
        loop = VirtualLoop()
        me = asyncio.current_task()
        assert runner.run(loop, asyncio.sleep(60, "slept")) == "slept"
        assert asyncio.current_task() is me
        assert asyncio.get_running_loop() is not loop
        runner.drain(loop)
        loop.close()

    asyncio.run(main())


@pytest.mark.parametrize(
    ("error", "times"), [(KeyboardInterrupt, 0), (SystemExit, 0), (ValueError, 1)]
)
def test_interrupt_is_not_logged_again_on_garbage_collection(loop, caplog, error, times):
    async def raises():
        raise error

    async def main():
        asyncio.get_running_loop().create_task(raises())
        await asyncio.sleep(1)

    with suppress(KeyboardInterrupt, SystemExit):
        runner.run(loop, main())
    runner.drain(loop)
    gc.collect()
    assert caplog.text.count("never retrieved") == times


@pytest.mark.parametrize("error", [KeyboardInterrupt, SystemExit])
def test_loop_is_reusable_after_exit_or_interrupt(loop, error):
    async def leaves():
        raise error

    async def statement():
        loop.create_task(leaves())

    with pytest.raises(error):
        runner.run(loop, statement())
    assert runner.run(loop, asyncio.sleep(1, "done")) == "done"


def test_repeat_timer_stays_paused_after_an_interrupt(monkeypatch):
    monkeypatch.setattr(runner, "_BUSY_SECONDS", -1.0)  # so the delay has always passed
    timer = runner.REPEAT_TIMER
    with timer.pause():
        timer.restart()  # as the SIGINT handler does
        assert not timer.is_due()
    assert timer.is_due()


def test_draining_cancels_every_task_and_leaves_none():
    loop = VirtualLoop()
    seen = []

    async def stubborn():
        try:
            await asyncio.Future()
        except asyncio.CancelledError:
            await asyncio.sleep(0.5)
            seen.append("cancelled")

    async def main():
        for _ in range(3):
            asyncio.create_task(stubborn())  # noqa: RUF006
        await asyncio.sleep(0)

    runner.run(loop, main())
    runner.drain(loop)
    assert seen == ["cancelled"] * 3
    assert loop.unfinished() == []
    loop.close()


def test_unclosed_loop_emits_no_warning():
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        VirtualLoop()
        gc.collect()
    assert [str(each.message) for each in caught if "event loop" in str(each.message)] == []
