"""Exercise 14b: elect one leader among the processes of a service.

The check runs the simulated tests of `election_tests.py` on servers that behave like nats-server:
the targeted ones with the first seed, and random faults with every seed.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

import nats.errors
from nats.js.errors import APIError, KeyNotFoundError, KeyWrongLastSequenceError

from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, not_yet, passed, short_repr
from kvcore.lab.checks.traceback_text import find_source_files, format_error_line
from kvcore.testing import Scenario, ScenarioFailure, find_failure, simulate
from kvcourse.exercises.lesson14_leases import election_tests as tests
from kvcourse.exercises.lesson14_leases.election_diagnosis import diagnose, find_lease_events
from kvcourse.exercises.lesson14_leases.job import Tenure
from kvcourse.exercises.lesson14_leases.leadership_diagram import draw_leadership

SHRINK_RUNS = 8
REQUIREMENTS = {
    tests.TwoLeadersError: "a process runs the job only while it holds the lease",
    tests.NoLeaderError: "a healthy process takes over",
    tests.LostLeadershipError: "a healthy leader keeps its lease",
    tests.TokenError: "each new leader's token is a higher revision",
    tests.ExitError: "run_elector runs forever",
    tests.RequestRateError: f"at most {tests.MAX_REQUESTS_PER_SECOND} requests per second",
}


@exercise(
    "14b",
    names=("bucket_options", "run_elector"),
    seeds=3,
    hints=(
        "A request can succeed, be rejected or time out. After each of these, can you be sure that you hold the lease?",
        "Alternate between two states. As a standby, try to create the key every second. As the leader, renew it with compare-and-set every two seconds, and stop the job as soon as a renewal fails for any reason.",
        "Use file storage and 3 replicas. Loop forever. In a try block: create the key, job.start(revision), then keep sleeping 2 s and updating the key with last=revision, saving each new revision. On nats.errors.Error: job.stop(), and sleep 1 s.",
    ),
    wrong={
        "invalid_options": "NATS has two storage types, and this cluster has three servers. Which values can the bucket have?",
        "memory_bucket": "The servers restarted, and the bucket forgot both the lease and its revisions. Where must it store them?",
        "too_few_replicas": "One server is down, and the bucket accepts no writes. How many replicas leave a majority after one failure?",
        "never_leads": "The key was free, but no process called job.start. Does your create succeed, or does an except clause hide an error?",
        "never_sleeps": "Your loop sends its next request immediately. Does every path through it sleep, including the one after an error?",
        "leads_without_lease": "A process started the job although its last write was not acknowledged. A read doesn't show how much of a lease is left. Which reply proves that you hold it?",
        "unconditional_acquire": "A standby overwrote a valid lease. Which method writes only if the key does not exist?",
        "unconditional_renewal": "A former leader's renewal overwrote its successor's lease. Which revision must still be the latest when you renew?",
        "unconditional_release": "A former leader deleted its successor's lease. After a failed renewal, whose key is it, and do you need to delete it at all?",
        "lease_lapses": "The lease ran out although nothing failed. How often do you renew it, compared with the TTL?",
        "stops_while_holding": "Every renewal succeeded, but the job stopped. A leader keeps its first token for as long as it holds the lease. What calls job.stop() between two renewals?",
        "renews_with_old_revision": "The leader's own write was rejected. A renewal is an update that expects the latest revision, and each one creates a new revision. Which revision does yours expect?",
        "ignores_rejection": "A renewal was rejected, so the lease is gone, but the job kept running. Where do you call job.stop()?",
        "ignores_timeout": "No renewal was acknowledged, and the job outlived the lease. A lease runs from the last stored write, even if its ack was slow. By when must you stop, and can that ack, your sleep and a timeout together take longer?",
        "waits_for_delete_marker": "Your standby waits for a watcher to report the key's removal. By default, what does a watcher receive when a key expires (lesson 08)?",
        "stops_asking": "The lease has expired, but your standby no longer tries to acquire it, or tries too rarely. For how long does the answer 'taken' stay true?",
        "retries_lost_lease": "Your process keeps sending writes, but never becomes leader. After a lease is lost, which request can acquire a new one?",
        "dies_on_timeout": "A request timed out, and the exception ended your elector. What should a leader do after a timeout, and what should a standby do?",
        "dies_on_error": "An error ended your elector. Requests also fail when a key expires during `create`, or while the bucket has no Raft leader. Which base class covers all of nats-py's errors?",
        "gives_up": "run_elector returned, so this process can never lead again. What should it do after it fails to acquire the lease, or loses it?",
        "token_not_monotonic": "Tokens must increase from each leader to the next, across processes and restarts. Local counters and clocks can't guarantee that. Which number does the bucket assign?",
    },
    compare="One solution steps down at the first failed renewal. The other retries until a timer ends its lease, so it survives short outages, but it relies on its clock running at the servers' rate.",
)
def check(learner: Any, seeds: Iterable[int]) -> Verdict:
    """Run the targeted tests once, and random faults with each seed."""
    if not _is_valid(learner[0]):
        required = '"storage" is "file" or "memory", and "replicas" is 1, 2 or 3'
        observed = f"bucket_options is {short_repr(learner[0])}"
        return not_yet(observed, required, hint="invalid_options")
    count = 0
    for count, seed in enumerate(seeds, start=1):
        targeted = tests.TARGETED_TESTS if count == 1 else ()
        for body in (*targeted, tests.inject_random_faults):
            if failure := find_failure(build_test(body, *learner), [seed]):
                return _report_failure(failure, learner)
    return passed(
        "a killed, a paused and a partitioned leader, a server crash, a restart of all servers, "
        f"and random faults with {count} seed{'s' * (count != 1)}"
    )


def build_test(
    body: Callable[[tests.Election, Tenure], Awaitable[None]],
    bucket_options: Mapping[str, Any],
    elector: Callable[..., Any],
) -> Callable[..., None]:
    """Return a simulated test that starts the electors and then runs `body`."""

    @simulate(like="nats", shrink_runs=SHRINK_RUNS)
    async def test(sim: Scenario) -> None:
        election = tests.Election(sim, elector)
        count = 2 if body in tests.TARGETED_TESTS else 3
        await body(election, await election.start(bucket_options, count))

    return test


def _is_valid(options: object) -> bool:
    return (
        isinstance(options, dict)
        and options.keys() == {"storage", "replicas"}
        and options["storage"] in ("file", "memory")
        and type(options["replicas"]) is int
        and 1 <= options["replicas"] <= 3
    )


def _report_failure(failure: ScenarioFailure, learner: Any) -> Verdict:
    error = failure.error
    if not isinstance(error, tests.ElectionError):
        raise error  # the sandbox reports it with the learner's line and variables
    observed = str(error)
    if cause := error.__cause__:
        if not isinstance(cause, nats.errors.Error | TimeoutError):
            raise cause
        line = format_error_line(cause, find_source_files(learner))
        observed += f" at {line}" * bool(line)
    injected = (
        f"{entry.source} {entry.text}" for entry in failure.timeline if entry.kind == "fault"
    )
    if faults := failure.schedule or ", ".join(injected):
        observed += f" (faults: {faults})"
    return not_yet(
        observed,
        REQUIREMENTS[type(error)],
        seed=failure.seed,
        hint=diagnose(error, failure.result, learner[0]),
        trace=failure.format_run().splitlines(),
        diagram=partial(draw_leadership, failure.result, list(find_lease_events(failure.result))),
    )


# Solutions, which `reveal` prints.

options_step_down = solution(
    {"storage": "file", "replicas": 3}, part="bucket_options", approach="step_down"
)


@solution(part="run_elector", approach="step_down")
async def elect_step_down(kv, name, job):
    """Step down as soon as a renewal fails."""
    while True:
        try:
            revision = await kv.create("leader", name.encode())
            job.start(revision)
            while True:
                await asyncio.sleep(2)  # with two timeouts of 1 s, still less than the TTL
                revision = await kv.update("leader", name.encode(), last=revision)
        except nats.errors.Error:
            job.stop()
        await asyncio.sleep(1)


options_deadline = solution(
    {"storage": "file", "replicas": 3}, part="bucket_options", approach="deadline"
)


@solution(part="run_elector", approach="deadline")
async def elect_deadline(kv, name, job):
    """Retry renewals until a timer ends the lease."""
    loop = asyncio.get_running_loop()
    revision, timer = 0, None  # revision 0 expects a free key
    while True:
        sent_at = loop.time()  # the lease can't have begun earlier than this
        try:
            revision = await kv.update("leader", name.encode(), last=revision)
        except KeyWrongLastSequenceError:
            revision = 0
            job.stop()
        except nats.errors.Error:
            pass  # the timer is still running
        else:
            if timer:
                timer.cancel()
            timer = loop.call_at(sent_at + 5, job.stop)  # one second before the lease expires
            job.start(revision)
        await asyncio.sleep(1.5)


# Wrong answers, which test the check. Most replace one step of `_elect`.

options_in_memory = wrong_answer(
    {"storage": "memory", "replicas": 3}, hint="memory_bucket", part="bucket_options"
)
options_one_replica = wrong_answer(
    {"storage": "file", "replicas": 1}, hint="too_few_replicas", part="bucket_options"
)
options_two_replicas = wrong_answer(
    {"storage": "file", "replicas": 2}, hint="too_few_replicas", part="bucket_options"
)
options_on_disk = wrong_answer(
    {"storage": "disk", "replicas": 3}, hint="invalid_options", part="bucket_options"
)


async def _create(kv):
    return await kv.create("leader", b"held")


async def _renew(kv, revision):
    return await kv.update("leader", b"held", last=revision)


async def _wait(kv):
    await asyncio.sleep(1)


async def _elect(
    kv, job, *, acquire=_create, renew=_renew, wait=_wait, token=int, period=2, errors=()
):
    while True:
        with suppress(*errors or [nats.errors.Error]):
            revision = await acquire(kv)
            job.start(token(revision))
            while True:
                await asyncio.sleep(period)
                revision = await renew(kv, revision)
        job.stop()
        await wait(kv)


@wrong_answer(hint="waits_for_delete_marker", part="run_elector")
async def elect_watches_for_delete(kv, name, job):
    async def wait_for_delete(kv):
        async for entry in await kv.watch("leader"):
            if entry and entry.operation in ("DEL", "PURGE"):
                return

    await _elect(kv, job, wait=wait_for_delete)


@wrong_answer(hint="stops_asking", part="run_elector")
async def elect_caches_taken(kv, name, job):
    is_taken = False

    async def create_unless_taken(kv):
        nonlocal is_taken
        if is_taken:
            raise KeyWrongLastSequenceError
        is_taken = True
        return await _create(kv)

    await _elect(kv, job, acquire=create_unless_taken)


@wrong_answer(hint="never_sleeps", part="run_elector")
async def elect_retries_immediately(kv, name, job):
    await _elect(kv, job, wait=lambda kv: asyncio.sleep(0))


@wrong_answer(hint="never_leads", part="run_elector")
async def elect_hides_type_error(kv, name, job):
    await _elect(kv, job, acquire=lambda kv: kv.create("leader", name), errors=[Exception])


@wrong_answer(hint="error", part="run_elector")
async def elect_forgets_to_encode(kv, name, job):
    await _elect(kv, job, acquire=lambda kv: kv.create("leader", name))


@wrong_answer(hint="leads_without_lease", part="run_elector")
async def elect_adopts_existing_key(kv, name, job):
    async def create_or_read(kv):
        with suppress(KeyWrongLastSequenceError):
            return await _create(kv)
        return (await kv.get("leader")).revision

    await _elect(kv, job, acquire=create_or_read)


@wrong_answer(hint="leads_without_lease", part="run_elector")
async def elect_resumes_after_reading_own_name(kv, name, job):
    async def create_or_recognize(kv):
        with suppress(KeyWrongLastSequenceError):
            return await kv.create("leader", name.encode())
        entry = await kv.get("leader")
        if entry.value != name.encode():
            raise KeyWrongLastSequenceError
        return entry.revision

    def renew(kv, revision):
        return kv.update("leader", name.encode(), last=revision)

    await _elect(kv, job, acquire=create_or_recognize, renew=renew, period=3)


@wrong_answer(hint="unconditional_acquire", part="run_elector")
async def elect_acquires_with_put(kv, name, job):
    await _elect(kv, job, acquire=lambda kv: kv.put("leader", b"held"))


@wrong_answer(hint="unconditional_renewal", part="run_elector")
async def elect_renews_with_put(kv, name, job):
    await _elect(kv, job, renew=lambda kv, revision: kv.put("leader", b"held"))


@wrong_answer(hint="unconditional_renewal", part="run_elector")
async def elect_renews_latest_revision(kv, name, job):
    async def read_and_renew(kv, revision):
        return await _renew(kv, (await kv.get("leader")).revision)

    await _elect(kv, job, renew=read_and_renew)


@wrong_answer(hint="unconditional_renewal", part="run_elector")
async def elect_checks_then_puts(kv, name, job):
    async def check_and_put(kv, revision):
        if (await kv.get("leader")).revision != revision:
            raise KeyWrongLastSequenceError
        return await kv.put("leader", b"held")

    await _elect(kv, job, renew=check_and_put)


@wrong_answer(hint="unconditional_release", part="run_elector")
async def elect_deletes_after_failure(kv, name, job):
    async def renew_or_clean_up(kv, revision):
        try:
            return await _renew(kv, revision)
        except nats.errors.Error:
            await kv.delete("leader")
            raise

    await _elect(kv, job, renew=renew_or_clean_up)


@wrong_answer(hint="lease_lapses", part="run_elector")
async def elect_renews_too_late(kv, name, job):
    await _elect(kv, job, period=6.5)


@wrong_answer(hint="stops_while_holding", part="run_elector")
async def elect_restarts_job_with_each_revision(kv, name, job):
    async def renew_and_restart(kv, revision):
        revision = await _renew(kv, revision)
        job.stop()
        job.start(revision)
        return revision

    await _elect(kv, job, renew=renew_and_restart)


@wrong_answer(hint="renews_with_old_revision", part="run_elector")
async def elect_renews_with_token(kv, name, job):
    async def renew_and_forget(kv, revision):
        await _renew(kv, revision)
        return revision

    await _elect(kv, job, renew=renew_and_forget)


async def _renew_ignoring(error, kv, revision):
    with suppress(error):
        return await _renew(kv, revision)
    return revision


@wrong_answer(hint="ignores_rejection", part="run_elector")
async def elect_ignores_rejection(kv, name, job):
    await _elect(kv, job, renew=partial(_renew_ignoring, KeyWrongLastSequenceError))


@wrong_answer(hint="ignores_timeout", part="run_elector")
async def elect_ignores_timeout(kv, name, job):
    await _elect(kv, job, renew=partial(_renew_ignoring, TimeoutError))


@wrong_answer(hint="ignores_timeout", part="run_elector")
async def elect_leaves_no_time_for_timeout(kv, name, job):
    await _elect(kv, job, period=5.5)


@wrong_answer(hint="ignores_timeout", part="run_elector")
async def elect_counts_ttl_from_ack(kv, name, job):
    async def renew_with_three_attempts(kv, revision):
        for _ in range(2):
            with suppress(TimeoutError):
                return await _renew(kv, revision)
            await asyncio.sleep(1)
        return await _renew(kv, revision)

    await _elect(kv, job, renew=renew_with_three_attempts, period=1)


@wrong_answer(hint="retries_lost_lease", part="run_elector")
async def elect_keeps_lost_revision(kv, name, job):
    revision = 0
    while True:
        try:
            revision = await _renew(kv, revision)
            job.start(revision)
        except nats.errors.Error:
            job.stop()
        await asyncio.sleep(2)


@wrong_answer(hint="dies_on_timeout", part="run_elector")
async def elect_catches_only_api_errors(kv, name, job):
    await _elect(kv, job, errors=[APIError, KeyNotFoundError])


@wrong_answer(hint="dies_on_error", part="run_elector")
async def elect_misses_no_responders(kv, name, job):
    await _elect(kv, job, errors=[APIError, KeyNotFoundError, TimeoutError])


@wrong_answer(hint="gives_up", part="run_elector")
async def elect_leads_once(kv, name, job):
    while True:
        with suppress(nats.errors.Error):
            revision = await _create(kv)
            break
        await asyncio.sleep(1)
    job.start(revision)
    with suppress(nats.errors.Error):
        while True:
            await asyncio.sleep(2)
            revision = await _renew(kv, revision)
    job.stop()


@wrong_answer(hint="token_not_monotonic", part="run_elector")
async def elect_counts_own_tenures(kv, name, job):
    tenures = iter(range(1, 1000))
    await _elect(kv, job, token=lambda revision: next(tenures))


@wrong_answer(hint="token_not_monotonic", part="run_elector")
async def elect_uses_clock_as_token(kv, name, job):
    await _elect(kv, job, token=lambda revision: int(time.time()))


@wrong_answer(hint="token_not_monotonic", part="run_elector")
async def elect_uses_name_as_token(kv, name, job):
    await _elect(kv, job, token=lambda revision: name)
