"""The check of exercise 14b accepts other designs, shrinks random faults and stops broken code."""

import asyncio
from contextlib import suppress

import nats.errors
import pytest

from kvcore.lab.checks import sandbox
from kvcore.lab.checks.exercise import grade
from kvcourse.exercises.lesson14_leases import election_tests
from tests.lessons.wrong_answers.exercise_14b import elect_ignores_timeout
from tests.support.grading import TIMEOUT_FACTOR
from tests.support.wait import HANG_S

OPTIONS = {"storage": "file", "replicas": 3}
pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def ignore_machine_load(monkeypatch):
    monkeypatch.setattr(sandbox, "WALL_SECONDS", HANG_S)


async def elect_with_task_and_release(kv, name, job):
    async def renew():
        nonlocal revision
        while True:
            await asyncio.sleep(1)
            revision = await kv.update("leader", name.encode(), last=revision)

    while True:
        with suppress(nats.errors.Error):
            revision = await kv.create("leader", name.encode())
            job.start(revision)
            await asyncio.gather(asyncio.create_task(renew()), return_exceptions=True)
            job.stop()
            await kv.delete("leader", last=revision)
        await asyncio.sleep(0.5)


def test_accepts_background_renewal_and_conditional_release():
    result = grade("14b", (OPTIONS, elect_with_task_and_release), timeout_factor=TIMEOUT_FACTOR)
    assert result, result.text


async def elect_with_timeout_block(kv, name, job):
    loop = asyncio.get_running_loop()
    while True:
        with suppress(nats.errors.Error, TimeoutError):
            async with asyncio.timeout(election_tests.TTL_SECONDS) as lease:
                revision = await kv.create("leader", name.encode())
                job.start(revision)
                while True:
                    await asyncio.sleep(1)
                    sent_at = loop.time()
                    with suppress(nats.errors.TimeoutError):
                        revision = await kv.update("leader", name.encode(), last=revision)
                        lease.reschedule(sent_at + election_tests.TTL_SECONDS)
        job.stop()
        await asyncio.sleep(1)


def test_accepts_a_full_ttl_counted_from_the_request():
    result = grade("14b", (OPTIONS, elect_with_timeout_block), timeout_factor=TIMEOUT_FACTOR)
    assert result, result.text


def test_random_faults_are_shrunk_and_drawn(monkeypatch):
    monkeypatch.setattr(election_tests, "TARGETED_TESTS", ())
    answers = (OPTIONS, elect_ignores_timeout)
    verdict = grade("14b", answers, range(1, 21), timeout_factor=TIMEOUT_FACTOR).verdict
    assert verdict.hint == "ignores_timeout"
    assert "(faults: " in verdict.observed
    assert "fails with 1 fault (shrunk from 4)" in verdict.trace[0]
    assert "two leaders" in verdict.diagram().alt


def test_diagram_shows_renewals_and_expiry():
    answers = (OPTIONS, elect_ignores_timeout)
    picture = grade("14b", answers, timeout_factor=TIMEOUT_FACTOR).verdict.diagram()
    *renewals, expiry = (row for row in picture.table.rows if row[-1].startswith("lease"))
    assert float(expiry[0]) - float(renewals[-1][0]) == pytest.approx(election_tests.TTL_SECONDS)
    assert f"lease expired at {expiry[0]} s" in picture.alt
    assert ">lease expired<" in picture.svg
    assert picture.svg.count(">◆<") == len(renewals) > 1


async def spin(_kv, _name, _job):
    while True:
        pass


async def yield_forever(_kv, _name, _job):
    while True:
        await asyncio.sleep(0)


async def omit_job(_kv, _name):
    await asyncio.sleep(1)


async def raise_value_error(_kv, name, _job):
    int(name)


def omit_async(_kv, _name, job):
    job.stop()


@pytest.mark.parametrize(
    ("elector", "hints"),
    [
        (spin, {"loop"}),
        (yield_forever, {"loop", "wait"}),
        (omit_job, {"error"}),
        (raise_value_error, {"error"}),
        (omit_async, {"gives_up"}),
    ],
)
def test_broken_code_gets_a_verdict(elector, hints):
    result = grade("14b", (OPTIONS, elector))
    assert result.status == "NOT YET", result.text
    assert result.verdict.hint in hints
