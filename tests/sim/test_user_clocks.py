"""Monotonic clocks follow virtual time in user code, and real time everywhere else."""

import asyncio
import time
import timeit
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from time import monotonic

import pytest

from kvcore.lab.checks import sandbox
from kvcore.sim.errors import SimulationStalled
from kvcore.sim.runtime import runner
from kvcore.sim.runtime.coroutine_stack import is_library_file
from kvcore.sim.runtime.cpu_time import Moment
from kvcore.sim.runtime.loop import VirtualLoop
from kvcore.sim.runtime.user_clocks import patch_user_clocks
from tests.support.require import ROOT


@pytest.fixture
def loop():
    with closing(VirtualLoop()) as loop:
        yield loop


async def measure_sleep(read_clock):
    start = read_clock()
    await asyncio.sleep(10)
    return read_clock() - start


@pytest.mark.parametrize("name", ["monotonic", "perf_counter"])
@pytest.mark.parametrize(("suffix", "expected"), [("", 10), ("_ns", 10e9)])
def test_clock_follows_virtual_time(loop, name, suffix, expected):
    with patch_user_clocks():
        clock = getattr(time, name + suffix)
        assert runner.run(loop, measure_sleep(clock)) == pytest.approx(expected)


def test_replaces_and_restores_earlier_import(loop):
    before = monotonic, time.monotonic
    with patch_user_clocks():
        with patch_user_clocks():
            pass
        assert runner.run(loop, measure_sleep(monotonic)) == pytest.approx(10)
    assert (monotonic, time.monotonic) == before


def test_libraries_and_threads_never_read_virtual_time(loop):
    def read_in_user_code():
        return time.monotonic()

    async def read_clocks():
        Moment.now()
        timeit.timeit(timer=time.perf_counter, number=1)
        with ThreadPoolExecutor() as pool:
            pool.submit(read_in_user_code).result()
        assert loop.clock_reads == 0
        read_in_user_code()

    with patch_user_clocks():
        runner.run(loop, read_clocks())
    assert loop.clock_reads == 1


@pytest.mark.parametrize(
    ("file", "is_library"),
    [
        (".venv/lib64/python3.13/site-packages/nats/errors.py", True),
        (".local/lib/python3.13/site-packages/nats/errors.py", True),
        (r"AppData\Roaming\Python\Python313\site-packages\nats\errors.py", True),
        ("/usr/lib/python3/dist-packages/nats/errors.py", True),
        (ROOT / "kvcore" / "limits.py", True),
        (ROOT / "kvcore-data" / "app.py", False),
        (ROOT / "course" / "kvcourse_notes.py", False),
        ("work/website-packages/app.py", False),
    ],
)
def test_distinguishes_libraries_from_user_code(file, is_library):
    assert is_library_file(str(file)) == is_library


def test_check_patches_the_globals_of_an_answer(loop):
    namespace = {}
    source = "from time import monotonic as now\ndef answer(): return now()"
    exec(compile(source, "<cell>", "exec"), namespace)
    answer = namespace["answer"]
    result = sandbox.run(lambda: runner.run(loop, measure_sleep(answer)), answer)
    assert result.value == pytest.approx(10)


def test_busy_wait_raises_instead_of_hanging(loop):
    async def spin():
        deadline = time.monotonic() + 1
        while time.monotonic() < deadline:
            pass

    with patch_user_clocks(), pytest.raises(SimulationStalled):
        runner.run(loop, spin())
