"""Mistakes that would let a simulated test pass without testing anything."""

import asyncio
import io
import logging
import ssl
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor

import nats
import pytest
import rich.console
from nats.js.errors import BucketNotFoundError

from kvcore.testing import find_failure
from kvcore.testing.run import run_scenario
from tests.support.scenarios import ONE_SERVER, idle, run_application, run_passing


def fail_now():
    raise ValueError("bug")


async def fail_later(seconds=0.5):
    await asyncio.sleep(seconds)
    fail_now()


BACKGROUND_WORK = {
    "task": lambda: asyncio.create_task(fail_later()),
    "gather": lambda: asyncio.gather(fail_later(), asyncio.sleep(1)),
    "executor": lambda: asyncio.get_running_loop().run_in_executor(None, fail_now),
}


async def open_missing_bucket():
    await (await nats.connect()).jetstream().key_value("missing")


async def exit_with_error():
    await asyncio.sleep(0.1)
    sys.exit(1)


async def lose_background_task():
    _task = asyncio.create_task(fail_later())  # noqa: RUF006 - never awaited
    await idle()


@pytest.mark.parametrize(
    ("main", "fault", "error_type"),
    [
        (open_missing_bucket, "app-partition", BucketNotFoundError),
        (exit_with_error, "app-pause", RuntimeError),
        (lose_background_task, "app-kill", ValueError),
    ],
)
def test_faults_do_not_hide_a_broken_application(main, fault, error_type):
    async def test(sim):
        sim.spawn(main)
        await sim.inject_faults(20, faults=[fault], count=30, duration=(3, 4))

    assert run_scenario(test, 0, ONE_SERVER).error is None
    failure = find_failure(test, 1, ONE_SERVER)
    assert (type(failure.error), failure.faults) == (error_type, [])


def test_application_that_recovers_costs_one_run_without_faults():
    seeds = []

    async def main(sim):
        if sim.current_process.starts == 1:
            fail_now()
        await idle()

    async def test(sim):
        seeds.append(sim.seed)
        sim.spawn(main, sim)
        await sim.inject_faults(10, faults=["app-pause"], duration=(1, 2))
        assert sim.faults

    assert find_failure(test, 3, ONE_SERVER) is None
    assert seeds == [0, 0, 1, 2]


@pytest.mark.parametrize("is_awaited", [False, True])
@pytest.mark.parametrize("place", ["application", "test"])
@pytest.mark.parametrize("kind", BACKGROUND_WORK)
def test_background_error_fails_the_run_unless_awaited_later(kind, place, is_awaited):
    async def start_work():
        future = BACKGROUND_WORK[kind]()
        await asyncio.sleep(2)
        if is_awaited:
            with pytest.raises(ValueError, match="bug"):
                await future

    async def main():
        await start_work()
        await idle()

    if place == "application":
        error = run_application(main).error
    else:
        error = run_scenario(lambda _: start_work(), 1, ONE_SERVER).error
    assert repr(error) == ("None" if is_awaited else "ValueError('bug')")


LOGGER = logging.getLogger("service")


def charge_twice():
    raise AssertionError("charged twice")


@pytest.mark.parametrize(
    ("log", "fails"),
    [
        (lambda _: LOGGER.error("failed", exc_info=sys.exc_info()), True),
        (lambda error: LOGGER.error("failed", error, exc_info=error), True),  # noqa: PLE1205
        (lambda error: LOGGER.error("failed: %r", error), True),
        (lambda _: traceback.print_exc(), True),
        (lambda _: traceback.print_exc(file=io.StringIO()), True),
        (lambda _: rich.console.Console().print_exception(), True),
        (lambda _: ThreadPoolExecutor().submit(charge_twice), True),
        (lambda error: LOGGER.warning("rejected: %s", error), False),
        (lambda _: print("rejected"), False),
    ],
)
def test_caught_assertion_fails_the_run_if_it_is_logged_as_an_exception(log, fails):
    async def main():
        try:
            charge_twice()
        except AssertionError as error:
            log(error)

    assert repr(run_application(main).error) == (
        "AssertionError('charged twice')" if fails else "None"
    )


@pytest.mark.parametrize("main", [fail_later, lose_background_task])
@pytest.mark.parametrize("seconds", [0.7, 5])
def test_broken_application_is_reported_before_the_tests_assertion(main, seconds):
    async def test(sim):
        sim.spawn(main)
        await asyncio.sleep(seconds)
        raise AssertionError("no progress")

    report = repr(find_failure(test, 1, ONE_SERVER))
    assert report.index("ValueError: bug") == 0 < report.index("AssertionError: no progress")
    assert "in fail_now" in report


@pytest.mark.parametrize("main", [fail_later, lose_background_task])
def test_slow_disk_in_the_setup_does_not_excuse_a_broken_application(main):
    async def test(sim):
        await sim.cluster.slow_disk("n1", 0.002)
        sim.spawn(main)
        await asyncio.sleep(5)

    assert "ValueError: bug" in repr(find_failure(test, 1, ONE_SERVER))


@pytest.mark.parametrize("crashes", [3, 100])
def test_report_has_the_traceback_of_a_crash_loop_that_follows_a_fault(crashes):
    async def main(sim):
        if 1 < sim.current_process.starts <= 1 + crashes:
            fail_now()
        await idle()

    async def test(sim):
        [process] = sim.spawn(main, sim)
        sim.always(lambda: sim.time() < 20, "no progress")
        await asyncio.sleep(2)
        process.restart()
        await idle()

    report = repr(find_failure(test, 1, ONE_SERVER))
    assert report.startswith("AssertionError: no progress")
    assert ("in fail_now" in report) == (crashes == 100)


def test_task_that_dies_after_a_fault_is_named_in_the_timeline():
    async def main():
        _task = asyncio.create_task(fail_later(3))  # noqa: RUF006 - never awaited
        await idle()

    async def test(sim):
        sim.spawn(main)
        await sim.inject_faults(5)

    last = run_passing(test, faults="app-pause app1 at 1 for 1").timeline[-1]
    assert (last.source, last.text) == ("app1", "task fail_later raised ValueError: bug")


@pytest.mark.parametrize(
    "predicate",
    [
        lambda: (False, "message"),
        lambda: [count < 2 for count in (1, 2)],
        lambda: (count < 2 for count in (1, 2)),
        lambda: asyncio.Event().is_set,
    ],
    ids=["tuple", "list", "generator", "method"],
)
def test_rejects_an_invariant_that_cannot_be_false(predicate):
    async def test(sim):
        sim.always(predicate)

    assert "must return True or False" in str(run_scenario(test, 1, ONE_SERVER).error)


def test_faults_must_be_awaited():
    async def test(sim):
        sim.inject_faults(5)
        await asyncio.sleep(5)

    assert "await sim.inject_faults" in str(run_scenario(test, 1, ONE_SERVER).error)


@pytest.mark.parametrize("servers", ["tls://broker:4222", ["wss://a:443", "ws://b:8080"]])
def test_production_transport_reaches_the_cluster(servers):
    async def main():
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        client = await nats.connect(servers, tls=context, tls_handshake_first=True)
        await client.flush()

    assert [entry.text for entry in run_application(main).timeline][-2:] == ["started", "exited"]
