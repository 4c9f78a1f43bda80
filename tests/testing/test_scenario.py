"""Application processes in the simulator: faults, supervision, invariants and replay."""

import asyncio
import contextvars
import gc
import logging
import signal
import sys
import weakref
from contextlib import suppress

import nats
import pytest

from kvcore.sim.errors import NotSupportedError, SimulationStalled
from kvcore.sim.faults.nemesis import Fault, read_faults
from kvcore.sim.simulation import Simulation
from kvcore.testing.run import ScenarioOptions, run_scenario
from tests.support.scenarios import ONE_SERVER, idle, run_application, run_passing


async def write_forever():
    client = await nats.connect("nats://broker:14222")
    kv = await client.jetstream().create_key_value(bucket="jobs", replicas=3)
    while True:
        print(await kv.put("key", b"value"))
        await asyncio.sleep(2)


async def write_under_faults(sim):
    sim.spawn(write_forever, count=2)
    await sim.inject_faults(15, count=4)
    await sim.inject_faults(15, count=4)
    assert {server.status for server in sim.cluster.servers} == {"up"}


def test_killed_process_runs_no_cleanup_and_does_not_retain_the_cluster():
    cleanups = []

    async def generate():
        try:
            yield
        finally:
            cleanups.append("generator")

    async def child():
        try:
            await asyncio.sleep(2)
        finally:
            cleanups.append("child")

    async def main(sim):
        await nats.connect()
        task = asyncio.create_task(child(), context=contextvars.Context())
        try:
            async for _ in generate():
                await task
        finally:
            cleanups.append(sim)

    async def test(sim):
        [process] = sim.spawn(main, sim)
        await asyncio.sleep(1)
        process.kill()
        await asyncio.sleep(5)

    records = weakref.ref(run_passing(test).simulation.records)
    gc.collect()
    assert cleanups == []
    assert records() is None


@pytest.mark.parametrize("fault", ["pause", "partition", "app1", "billing"])
def test_messages_are_delayed_until_the_fault_ends(fault):
    received = []

    async def main():
        client = await nats.connect("nats://nats:4222", name="billing")
        subscription = await client.subscribe("jobs")
        received.append((await subscription.next_msg(timeout=60)).data)

    async def test(sim):
        [process] = sim.spawn(main)
        await asyncio.sleep(1)
        if hasattr(process, fault):
            getattr(process, fault)()
        else:
            await sim.cluster.partition([fault])
        await (await sim.connect()).publish("jobs", b"1")
        await asyncio.sleep(3)
        assert received == []
        process.resume()
        process.heal()
        await sim.cluster.heal()
        await asyncio.sleep(3)
        assert (received, process.status, process.starts) == ([b"1"], "stopped", 1)

    run_passing(test)


def test_reset_makes_the_client_reconnect():
    clients = []

    async def main():
        clients.append(await nats.connect())
        await idle()

    async def test(sim):
        sim.spawn(main)
        await sim.inject_faults(10)
        assert [client.stats["reconnects"] for client in clients] == [1]

    run_passing(test, faults="app-reset app1 at 1 for 0")


@pytest.mark.parametrize("uses_loop", [True, False])
def test_sigterm_handler_affects_only_its_process(uses_loop):
    stopped = []

    def cancel_all(*_):
        for task in asyncio.all_tasks():
            task.cancel()

    async def main(sim):
        install = asyncio.get_running_loop().add_signal_handler if uses_loop else signal.signal
        install(signal.SIGTERM, cancel_all)
        try:
            await idle()
        finally:
            stopped.append(sim.current_process.name)

    async def test(sim):
        first, _ = sim.spawn(main, sim, count=2)
        [without_handler] = sim.spawn(idle)
        await asyncio.sleep(1)
        first.terminate()
        without_handler.terminate()
        await asyncio.sleep(3)
        assert stopped == ["app1"]
        assert [process.status for process in sim.processes] == ["stopped", "up", "stopped"]

    run_passing(test)


def test_raised_signal_ends_only_its_process():
    async def main():
        signal.raise_signal(signal.SIGINT)
        await idle()

    assert "app1 exited with SystemExit(130)" in str(run_application(main).error)


@pytest.mark.parametrize("error_type", [AssertionError, AttributeError, pytest.fail.Exception])
@pytest.mark.parametrize("place", ["main", "task", "group", "timer", "subscription"])
def test_assertions_and_typos_fail_the_run(place, error_type):
    def fail():
        raise error_type("bug")

    async def fail_async(*_):
        fail()

    async def ignore(_error):
        pass

    async def main():
        await asyncio.sleep(4)
        if place == "main":
            fail()
        elif place == "task":
            _task = asyncio.create_task(fail_async())  # noqa: RUF006 - never awaited
        elif place == "group":
            async with asyncio.TaskGroup() as group:
                group.create_task(fail_async())
        elif place == "timer":
            asyncio.get_running_loop().call_later(0.1, fail)
        else:
            client = await nats.connect(error_cb=ignore)
            await client.subscribe("jobs", cb=fail_async)
            await client.publish("jobs")
        await idle()

    result = run_application(main)
    assert type(result.error) is error_type
    assert (result.timeline[-1].kind, result.timeline[-1].source) == ("failure", "app1")


@pytest.mark.parametrize("error", [KeyError("NATS_URL"), SystemExit(1)])
@pytest.mark.parametrize("crashes", [2, 100])
def test_crashed_process_restarts_and_must_recover(error, crashes):
    starts = []

    async def main():
        starts.append(None)
        if len(starts) <= crashes:
            raise error
        await idle()

    assert (run_application(main).error is None) == (crashes == 2)
    assert len(starts) >= 3


def test_exit_cancels_background_tasks_as_asyncio_run_does():
    async def background():
        try:
            await idle()
        finally:
            await asyncio.sleep(1)
            print("released")

    async def main():
        await asyncio.wait([asyncio.create_task(background())], timeout=1)

    assert [entry.kind for entry in run_application(main).timeline] == ["process", "log", "process"]


def test_application_that_never_ran_fails_the_run():
    assert isinstance(run_application(idle, seconds=0).error, RuntimeError)
    assert isinstance(run_application("no_such_module:main").error, ImportError)
    assert isinstance(run_application(lambda: None).error, TypeError)


@pytest.mark.parametrize("host", ["localhost", "postgres"])
def test_other_connections_fail_the_run_even_if_caught(host):
    async def main():
        with suppress(Exception):
            await asyncio.wait_for(asyncio.open_connection(host, 5432), 1)

    assert isinstance(run_application(main).error, NotSupportedError)


def test_processes_and_restarts_listen_on_the_same_port():
    servers = []

    async def main():
        async with await asyncio.start_server(print, port=8080) as server:
            assert server.sockets[0].getsockname()[1] == 8080
            servers.append(server)
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, server.close)
            await server.serve_forever()

    async def test(sim):
        first, second = sim.spawn(main, count=2)
        await asyncio.sleep(1)
        first.restart()
        second.terminate()
        await asyncio.sleep(1)
        assert (first.status, second.status, len(servers)) == ("up", "stopped", 3)
        assert (servers[1].is_serving(), servers[2].is_serving()) == (False, True)

    run_passing(test)


def test_invariant_sees_a_violation_that_takes_no_time():
    holders = []

    async def main():
        await asyncio.sleep(0.55)
        holders.append(None)
        await asyncio.sleep(0)
        holders.pop()

    async def test(sim):
        sim.always(lambda: len(holders) <= 1, "two holders")
        sim.spawn(main, count=2)
        await asyncio.sleep(5)

    assert str(run_scenario(test, 1, ONE_SERVER).error) == "two holders"


def test_timeline_has_the_output_of_each_process(capsys):
    async def main():
        logging.getLogger("service").info("job %d", 1)
        print("a", "b", file=sys.stderr)
        logging.getLogger("service").warning("retrying", "extra")  # noqa: PLE1205

    lines = [(e.source, e.text) for e in run_application(main).timeline if e.kind == "log"]
    assert lines[:2] == [("app1", "INFO job 1"), ("app1", "a b")]
    assert lines[2][1].startswith("WARNING malformed log call 'retrying': TypeError")
    assert capsys.readouterr() == ("", "")


def test_stream_from_an_earlier_run_writes_to_the_current_timeline():
    streams = []

    async def main():
        streams.append(sys.stdout)  # as a logging library does on import
        print("hello", file=streams[0])

    assert run_application(main).timeline == run_application(main).timeline


def test_sets_of_tasks_have_a_repeatable_order():
    async def main():
        jobs = [asyncio.sleep(0, number) for number in range(30)]
        assert [await job for job in asyncio.as_completed(jobs)] == list(range(30))
        done, _ = await asyncio.wait([asyncio.create_task(asyncio.sleep(0, n)) for n in range(30)])
        print([task.result() for task in done])

    first, second = run_application(main), run_application(main)
    assert first.error is None
    assert first.timeline == second.timeline


def test_printed_schedule_replays_the_run():
    first = run_passing(write_under_faults, ScenarioOptions())
    replay = run_passing(write_under_faults, ScenarioOptions(), ", ".join(map(str, first.faults)))
    assert len(first.faults) == 8
    assert (replay.faults, replay.digest) == (first.faults, first.digest)
    tiny = Fault(1e-7, "app-pause", 0.1 + 0.2, is_at_leader=False, seed=0, process="my-app1")
    assert read_faults(str(tiny)) == [tiny]


def test_server_fault_targets_the_leader_of_the_applications_stream():
    result = run_passing(write_under_faults, ScenarioOptions(), "crash leader at 10 for 15")
    leaders = [e.source for e in result.timeline if e.kind == "leader" and "KV_jobs" in e.text]
    assert {e.source for e in result.timeline if e.kind == "fault"} == {leaders[0]}
    assert leaders[1] != leaders[0]


def test_time_limit_inside_another_simulation():
    async def cell():
        result = run_scenario(lambda _: idle(), 1, ScenarioOptions(servers=1, time_limit=5))
        await (await outer.connect()).flush()
        return result

    with Simulation() as outer:
        assert isinstance(outer.run(cell()).error, SimulationStalled)


@pytest.mark.parametrize(
    ("call", "error_type"),
    [
        (lambda sim: sim.spawn(idle()), TypeError),
        (lambda sim: sim.spawn(idle, count=0), ValueError),
        (lambda sim: sim.spawn(idle, name="n"), ValueError),
        (lambda sim: sim.always(idle) or idle(), TypeError),
        (lambda sim: sim.inject_faults(-1), ValueError),
        (lambda sim: sim.inject_faults(duration=5), ValueError),
        (lambda sim: sim.inject_faults(faults=["kill"]), ValueError),
        (lambda sim: sim.inject_faults(faults=["app-kill"]), ValueError),
    ],
)
def test_bad_input_is_rejected(call, error_type):
    assert type(run_scenario(call, 1, ONE_SERVER).error) is error_type
