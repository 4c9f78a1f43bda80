"""Exercise 14b: elect one leader among the processes of a service.

The check runs the simulated tests of `election_tests.py` on servers that behave like nats-server:
the targeted ones with the first seed, and random faults with every seed.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Any, NoReturn, TypeAlias

import nats.errors
from nats.js.errors import KeyWrongLastSequenceError

from kvcore.lab.authoring import (
    Rejected,
    Verdict,
    exercise,
    mark_case,
    passed,
    short_repr,
    solution,
)
from kvcore.lab.checks.traceback_text import find_source_files, format_error_line
from kvcore.testing import Scenario, ScenarioFailure, find_failure
from kvcore.testing.run import ScenarioTest, run_scenario
from kvcourse.exercises.lesson14_leases import election_tests as tests
from kvcourse.exercises.lesson14_leases.election_diagnosis import diagnose, find_lease_events
from kvcourse.exercises.lesson14_leases.job import Tenure
from kvcourse.exercises.lesson14_leases.leadership_diagram import EXPIRED, draw_leadership

ElectionTest: TypeAlias = Callable[[tests.Election, Tenure], Awaitable[None]]

SHRINK_RUNS = 8
REQUIREMENTS = {
    tests.NoLeaseError: "a process runs the job only while it holds the lease",
    tests.ExpiredTenureError: "job.stop() within 6 s after the pause",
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
        "never_leads": "The key was free, but no process called job.start. Do you call it after a successful create? Does an except clause hide an error?",
        "several_keys": "Your processes write to more than one key. Do they all create and renew the same one, 'leader'?",
        "never_sleeps": "Your loop sends requests too fast. Does every path through it await a sleep of about a second, including the one after an error?",
        "leads_without_lease": "A process started the job although its last write was not acknowledged. A read doesn't show how much of a lease is left. Which reply proves that you hold it?",
        "unconditional_acquire": "A standby overwrote a valid lease. Which method writes only if the key does not exist?",
        "unconditional_renewal": "A former leader's renewal overwrote its successor's lease. Which revision must still be the latest when you renew?",
        "unconditional_release": "A former leader deleted its successor's lease. After a failed renewal, whose key is it, and do you need to delete it at all?",
        "releases_before_stop": "A standby can acquire the key as soon as your delete is stored, even if its ack is slow. Which must come first, the delete or job.stop()?",
        "lease_lapses": "The lease ran out although nothing failed. How often do you renew it, compared with the TTL?",
        "stops_while_holding": "Every write succeeded, but the job stopped. A leader keeps its first token for as long as it holds the lease. What calls job.stop() between two renewals?",
        "renews_with_old_revision": "The leader's own write was rejected. A renewal is an update that expects the latest revision, and each one creates a new revision. Which revision does yours expect?",
        "ignores_rejection": "The process's last write was rejected, so it does not hold the lease, but its job kept running. Do you call job.stop() whenever a renewal fails?",
        "keeps_old_token": "The job still has the token of the expired lease, although another process could have led in between. What must you call before job.start can take a new token?",
        "ignores_timeout": "No renewal succeeded in time, and the job outlived the lease. Do you stop the job when a renewal times out? A lease runs from the last stored write, even if its ack was slow. Can that ack, your sleep and a timeout together take longer than the TTL?",
        "waits_for_delete_marker": "Your elector uses a watcher, and no standby tried to acquire the free key. By default, what does a watcher receive when a key expires (lesson 08)?",
        "stops_asking": "The lease has expired, but your standby no longer tries to acquire it, or tries too rarely. For how long does the answer 'taken' stay true?",
        "retries_lost_lease": "Your process keeps sending writes, but never becomes leader. After a lease is lost, which request can acquire a new one?",
        "dies_on_timeout": "A request timed out, and the exception ended your elector. What should a leader do after a timeout, and what should a standby do?",
        "dies_on_error": "An error ended your elector. Requests also fail when a key expires during `create`, or while the bucket has no Raft leader. Which base class covers all of nats-py's errors?",
        "gives_up": "run_elector returned, so this process can never lead again. What should it do after it fails to acquire the lease, or loses it?",
        "token_not_monotonic": "Tokens must increase from each leader to the next, across processes and restarts. Local counters and clocks can't guarantee that. Which number does the bucket assign?",
    },
    compare="One solution steps down at the first failed renewal. The other retries until a timer ends its lease, so it survives short outages. Both rely on clocks, so the resource must still check the token.",
)
def check(learner: Any, seeds: Iterable[int]) -> Verdict:
    """Run the targeted tests once, and random faults with each seed."""
    if not _is_valid(learner[0]):
        required = '"storage" is "file" or "memory", and "replicas" is 1, 2 or 3'
        observed = f"bucket_options is {short_repr(learner[0])}"
        raise Rejected(observed, required, hint="invalid_options")
    count = 0
    for count, seed in enumerate(seeds, start=1):
        targeted = tests.TARGETED_TESTS if count == 1 else ()
        for body in (*targeted, tests.inject_random_faults):
            _run_test(body, seed, learner)
    return passed(
        "a killed, a paused and a partitioned leader, lost renewals, a server crash, a restart of all servers, "
        f"and random faults with {count} {'seed' if count == 1 else 'seeds'}"
    )


def build_test(
    body: ElectionTest,
    bucket_options: Mapping[str, Any],
    elector: Callable[..., Any],
) -> ScenarioTest:
    """Return a simulated test that starts the electors and then runs `body`."""

    async def test(sim: Scenario) -> None:
        election = tests.Election(sim, elector)
        count = 2 if body in tests.TARGETED_TESTS else 3
        await body(election, await election.start(bucket_options, count))

    return test


def _run_test(body: ElectionTest, seed: int, learner: Any) -> None:
    title = f'the test "{body.__name__.replace("_", " ")}" with seed {seed}'
    with mark_case(title, partial(_run_once, body, seed, None)):
        failure = find_failure(build_test(body, *learner), [seed], shrink_runs=SHRINK_RUNS)
    if failure:
        with mark_case(title, partial(_run_once, body, seed, failure.schedule)):
            _reject_failure(failure, learner)


def _run_once(body: ElectionTest, seed: int, faults: str | None, learner: Any) -> None:
    result = run_scenario(build_test(body, *learner), seed, faults=faults)
    if result.error is not None:
        _reject_failure(ScenarioFailure(result, result.faults, 0, is_repeatable=True), learner)


def _is_valid(options: object) -> bool:
    return (
        isinstance(options, dict)
        and options.keys() == {"storage", "replicas"}
        and options["storage"] in ("file", "memory")
        and type(options["replicas"]) is int
        and 1 <= options["replicas"] <= 3
    )


def _reject_failure(failure: ScenarioFailure, learner: Any) -> NoReturn:
    error = failure.error
    if not isinstance(error, tests.ElectionError):
        raise error  # the sandbox reports it with the learner's line and variables
    observed = str(error)
    if cause := error.__cause__:
        if not isinstance(cause, nats.errors.Error | TimeoutError):
            raise cause
        line = format_error_line(cause, find_source_files(learner))
        if line:
            observed += f" at {line}"
    injected = (
        f"{entry.source} {entry.text}" for entry in failure.timeline if entry.kind == "fault"
    )
    if faults := failure.schedule or "; ".join(injected):
        observed += f" (faults: {faults})"
    hint, events = diagnose(error, failure.result, learner[0]), find_lease_events(failure.result)
    # A memory bucket loses the lease at a restart, before it can expire.
    shown = [event for event in events if hint != "memory_bucket" or event.text != EXPIRED]
    diagram = partial(draw_leadership, failure.result, shown)
    is_drawn = not isinstance(error, tests.ExitError | tests.RequestRateError)  # it shows neither
    raise Rejected(
        observed,
        REQUIREMENTS[type(error)],
        hint=hint,
        trace=failure.format_run().splitlines(),
        diagram=diagram if is_drawn else None,
    ) from cause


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
