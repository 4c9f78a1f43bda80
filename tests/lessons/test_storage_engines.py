"""Lesson 10's expected answers match the simulator and nats-server."""

import asyncio
import json
import subprocess
from random import Random

import nats
import pytest

from kvcore.lab.checks.answers import right_answers
from kvcore.sim.hosts.disk import SimulatedDisk
from kvcore.verify.model_checker import Bounds
from kvcourse.exercises.lesson10_storage import (
    a_lost_writes,
    b_fsync_order,
    c_log_recovery,
    d_storage_settings,
    fault_cases,
)
from tests.support.require import require
from tests.support.servers import command, running
from tests.support.wait import HANG_S

SEEDS = range(1, 7)


@pytest.mark.parametrize("case", fault_cases.CASES)
@pytest.mark.slow
def test_10a_data_loss_matches_simulation(case):
    losses = [fault_cases.run_case(case, seed).lost for seed in SEEDS]
    assert ("some" if any(losses) else "none") == a_lost_writes.LOSSES[case].right, losses


def test_10a_covers_every_fault_case():
    assert list(a_lost_writes.LOSSES) == list(fault_cases.CASES)


def test_10a_wrong_answer_reports_measured_loss():
    right = dict(right_answers("10a")[0].ordered(("lost",))[0])
    verdict = a_lost_writes.check.check(right | {"R3, interval, power cut of all": "none"}, (1,))
    assert "of 20 acked writes" in verdict.observed


@pytest.mark.slow
def test_references_of_10b_are_explored_in_more_than_ten_thousand_states():
    for reference in right_answers("10b"):
        verdict = b_fsync_order.check.check(reference.ordered(("persist",))[0], (1,))
        states = int(verdict.observed.split()[0].replace(",", ""))
        assert states >= 10_000


def test_small_election_state_space_is_fully_explored():
    persist = right_answers("10b")[0].ordered(("persist",))[0]
    bounds = Bounds(terms=2, proposals=0, restarts=1, in_flight=3, states=100_000)
    found = b_fsync_order.PowerCutChecker(persist, bounds).search()
    assert found.counterexample is None
    assert found.is_complete


def test_10c_solutions_recover_torn_log():
    """The solutions recover every synced record after a simulated power cut."""
    recovers = [each.ordered(("recover",))[0] for each in right_answers("10c")]
    torn = 0
    for seed in range(200):
        disk = SimulatedDisk(Random(seed))
        file = disk.create("log")
        disk.sync_directory()
        bodies = [b"body %d" % number for number in range(12)]
        for number, body in enumerate(bodies):
            file.write(c_log_recovery.encode_record(body))
            if number == 5:
                file.sync()
        disk.power_cut()
        for recover in recovers:
            found = recover(disk.read("log"))
            assert found == bodies[: len(found)]
            assert len(found) >= 6
        torn += sum(8 + len(body) for body in found) < len(disk.read("log"))
    assert torn > 20


def accepted(kind, line, tmp_path):
    """Return whether the server accepts a setting from exercise 10d."""
    if line.startswith("jetstream"):
        file = tmp_path / "server.conf"
        file.write_text(f"port: -1\n{line}\n")
        done = subprocess.run(
            [*command(kind), "-t", "-c", str(file)], check=False, capture_output=True
        )
        return done.returncode == 0
    if line.startswith("serve"):
        flags = [*line.split()[1:], "-t"]
        done = subprocess.run([*command(kind), *flags], check=False, capture_output=True)
        return b"not defined" not in done.stderr + done.stdout
    storage = line.split()[-1]
    with running(kind) as server:
        return asyncio.run(creates(server.url, storage))


async def creates(url, storage):
    client = await nats.connect(url)
    try:
        wish = {"name": "KV_b", "subjects": ["$KV.b.>"], "storage": storage}
        told = await client.request(
            "$JS.API.STREAM.CREATE.KV_b", json.dumps(wish).encode(), timeout=HANG_S
        )
        return "error" not in json.loads(told.data)
    finally:
        await client.close()


@pytest.mark.nats
@pytest.mark.parametrize("line", d_storage_settings.LINES)
def test_10d_accepted_settings_match_servers(line, tmp_path):
    require("go")
    taken = [accepted(kind, line, tmp_path) for kind in ("nats-server", "kvcore")]
    right = {"nats-server": [True, True], "kvcore only": [False, True], "neither": [False, False]}
    assert taken == right[d_storage_settings.LINES[line].right]
