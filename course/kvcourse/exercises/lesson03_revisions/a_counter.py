"""Exercise 03a: increment a counter without lost updates.

The check runs two clients in every interleaving and reports the shortest one that loses an update.
It then tests the learner's code alongside another program (which defeats in-process locks),
against a writer that wins every race, with lost requests and late replies, and under contention.
"""

import asyncio
import contextlib
import random
from collections.abc import Iterable
from random import Random
from typing import Any

from nats.js.errors import KeyWrongLastSequenceError

from kvcore.cluster import BaseCluster
from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.check_diagrams import defer_interleaving
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, not_yet, passed, short_repr
from kvcore.lab.checks.simulated_check import call_answer, in_simulation
from kvcore.player.call_text import describe
from kvcore.sim.network.request_gate import get_transport
from kvcourse.exercises.lesson03_revisions.interleavings import (
    CounterHarness,
    CounterRun,
    Increment,
    Jobs,
    advance_to_write,
    cas_increment,
    diagnose_run,
    explore_interleavings,
    replay_interleaving,
)

CONTENDING_CLIENTS = "ABCDEF"
MIN_ATTEMPTS, MAX_ATTEMPTS = 20, 50
MAX_INTERLEAVINGS = 200
MAX_REQUESTS = 400
ACK_DELAY_SECONDS = 6.0  # Longer than nats-py's 5 s timeout.
SLEEP_SECONDS = 0.05  # How long the scheduler waits for a client that is backing off.


@exercise(
    "03a",
    names=("increment",),
    seeds=2,
    hints=(
        "Another client may write between your read and your write. How would you detect that?",
        "Use compare-and-set: call `update` with the revision you read. If it is rejected, both your value and your revision are stale.",
        "Loop up to 30 times: get the entry, call update with value + 1 and last=entry.revision, and return value + 1. On KeyWrongLastSequenceError, retry. After the last attempt, re-raise it. Don't catch TimeoutError.",
    ),
    wrong={
        "unconditional_put": "A put is unconditional: it overwrites any value. Which method takes the revision you read?",
        "never_retries": "Your function stopped at a rejected update, so the increment is missing. What should it do after a rejection?",
        "retries_stale_revision": "You resent the same update after it was rejected. What must you read again before a retry can succeed?",
        "retries_forever": "Another writer won every race, and you retried forever. After how many rejections should you raise the error?",
        "reuses_stale_value": "You combined a new revision with a stale value. When did you read the value that you increment?",
        "ignores_rejection": "The update was rejected, but your function returned as if it had succeeded. What must happen before it returns?",
        "writes_twice": "More writes were stored than increments requested. Do you write again after a successful update?",
        "omits_expected_revision": "Without `last`, update expects the key not to exist. Which revision must still be the latest when you write?",
        "uses_local_lock": "An in-process lock only excludes your own tasks. The other writer is a separate program. Can it see your lock?",
        "gives_up_early": "You gave up too early. How many rejections does the docstring require you to retry?",
        "wrong_exception_type": "The docstring specifies which exception to raise. Which one does your function raise after the loop? (Python unbinds `error` at the end of `except … as error`.)",
        "retries_after_timeout": "The server stored your update, but the ack timed out. Which value did your retry increment?",
        "claims_rival_write": "Your update never arrived, and another client stored the same number. Can you tell from the value who wrote it?",
        "wrong_return_value": "increment must return the new value of the counter. What does yours return?",
    },
    compare="One solution retries immediately. The other uses backoff with jitter, which wastes fewer requests under contention. Both use compare-and-set and read again before each attempt.",
)
def check(learner: Any, seeds: Iterable[int]) -> Verdict:
    """Check `increment` for lost updates, bounded retries and timeout handling."""
    summaries: list[str] = []
    for seed in seeds:
        if not summaries:
            for stage in (_check_two_clients, _check_with_other_program):
                stage_result = stage(learner, seed)
                if isinstance(stage_result, Verdict):
                    return stage_result
                summaries.append(stage_result)
            for scenario in (_check_retry_limit, _check_late_ack, _check_lost_request):
                verdict = in_simulation(scenario, learner, seed=seed)
                if verdict is not None:
                    return verdict
        verdict = in_simulation(_check_contention, learner, seed=seed)
        if verdict is not None:
            return verdict
    return passed(
        f"{', '.join(summaries)}, the retry limit, timeouts, {len(CONTENDING_CLIENTS)} concurrent clients"
    )


def _check_two_clients(increment: Increment, seed: int) -> Verdict | str:
    """Run the learner's code on two clients, with 1 + 1 and then 2 + 1 increments."""
    short_jobs: Jobs = {"A": (increment, 1), "B": (increment, 1)}
    long_jobs: Jobs = {"A": (increment, 2), "B": (increment, 1)}
    short_orders, failures = in_simulation(
        explore_interleavings, short_jobs, MAX_INTERLEAVINGS, seed=seed
    )
    if failures:
        hint = diagnose_run(failures[0])
        show_count = _has_lost_update(failures[0]) and short_orders.count > 1
        count = (
            f"{len(failures)} of all {short_orders.count} interleavings; e.g. "
            if show_count
            else ""
        )
        return _build_verdict(short_jobs, failures[0], hint, count, seed)
    orders, failures = in_simulation(explore_interleavings, long_jobs, MAX_INTERLEAVINGS, seed=seed)
    if failures:
        return _build_verdict(long_jobs, failures[0], diagnose_run(failures[0]), "", seed)
    all_of = "all" if orders.complete else "the first"
    return f"{all_of} {short_orders.count} + {orders.count} interleavings of two clients"


def _check_with_other_program(increment: Increment, seed: int) -> Verdict | str:
    """Run the learner's code as client A and a correct implementation as client B."""
    jobs: Jobs = {"A": (increment, 1), "B": (cas_increment, 1)}
    orders, failures = in_simulation(explore_interleavings, jobs, MAX_INTERLEAVINGS, seed=seed)
    if failures:
        return _build_verdict(
            jobs,
            failures[0],
            "uses_local_lock" if _has_lost_update(failures[0]) else diagnose_run(failures[0]),
            "",
            seed,
        )
    return f"{orders.count} interleavings with another program"


def _has_lost_update(run: CounterRun) -> bool:
    """Return whether every call succeeded but the final counter is wrong."""
    ended = not run.interleaving.errors and not run.interleaving.unfinished
    return ended and run.end != run.start + run.increments


def _build_verdict(jobs: Jobs, run: CounterRun, hint: str, count: str, seed: int) -> Verdict:
    """Build the verdict for a failing interleaving, replaying it to get a clean trace."""
    replay: CounterRun = in_simulation(replay_interleaving, jobs, run.interleaving.order, seed=seed)
    if run.interleaving.unfinished:
        observed = f"{run.interleaving.unfinished[0]} never finishes: {replay.summary}"
    elif run.interleaving.errors:
        client = next(iter(run.interleaving.errors))
        observed = f"{client}'s call raises KeyWrongLastSequenceError: {replay.summary}"
    elif run.end == run.start + run.increments:
        observed = f"the calls returned {short_repr(list(run.interleaving.values.values()))}, starting from {run.start}"
    else:
        observed = f"{count}{replay.summary}: ends at {short_repr(replay.end)}"
    return not_yet(
        observed,
        f"{run.start + run.increments} at the end, and every call returns the value it stored",
        seed=seed,
        hint=hint,
        trace=replay.trace(),
        diagram=defer_interleaving(replay.exchanges),
    )


async def _check_retry_limit(
    cluster: BaseCluster, increment: Increment, seed: int
) -> Verdict | None:
    """Overwrite the key before each of the learner's writes, so that every attempt fails."""
    harness = await CounterHarness.open(cluster, "A", seed)
    await harness.admin_kv.put("hits", b"7")
    gate, tries = harness.gates["A"], 0
    call = asyncio.ensure_future(call_answer(increment, harness.handles["A"], "hits"))
    while tries <= MAX_ATTEMPTS + 1 and len(harness.recorder.exchanges) < MAX_REQUESTS:
        waiting = asyncio.ensure_future(gate.wait_for_request())
        await asyncio.wait([call, waiting], return_when=asyncio.FIRST_COMPLETED)
        waiting.cancel()
        if call.done():
            break
        if b"PUB $KV." in gate.head:
            tries += 1
            await harness.admin_kv.put("hits", str(7 + tries).encode())
        gate.deliver_next()
    ended = call.done()
    call.cancel()
    await asyncio.gather(call, return_exceptions=True)
    error = call.exception() if ended else None
    if isinstance(error, KeyWrongLastSequenceError):
        if tries >= MIN_ATTEMPTS:
            return None
        observed = f"increment gave up after {tries} rejections"
        return not_yet(observed, f"at least {MIN_ATTEMPTS}", seed=seed, hint="gives_up_early")
    calls = [describe(exchange) for exchange in harness.recorder.exchanges]
    is_put = any(operation.request.startswith("puts") for operation in calls)
    return not_yet(
        f"another client wrote before each of {tries} attempts, and increment "
        + _describe_result(call, error, ended=ended),
        f"at most {MAX_ATTEMPTS} rejections, then raise KeyWrongLastSequenceError",
        seed=seed,
        hint="unconditional_put"
        if is_put
        else "wrong_exception_type"
        if error
        else "ignores_rejection"
        if ended
        else "retries_forever",
        trace=["the last requests; another client puts a new value before each update:"]
        + [f"  {operation.text}" for operation in calls[-12:]],
    )


def _describe_result(
    call: "asyncio.Future[Any]", error: BaseException | None, *, ended: bool
) -> str:
    if error is not None:
        return f"raised {type(error).__name__}: {error}"
    return f"returned {short_repr(call.result())}" if ended else "kept retrying"


async def _check_late_ack(cluster: BaseCluster, increment: Increment, seed: int) -> Verdict | None:
    """Store the first update, but delay its ack until the client has timed out."""
    harness = await CounterHarness.open(cluster, "A", seed)
    await harness.admin_kv.put("hits", b"7")
    call = asyncio.ensure_future(call_answer(increment, harness.handles["A"], "hits"))
    if await advance_to_write(call, harness.gates["A"]):
        replies = get_transport(harness.clients["A"]).into
        replies.hold(held=True)
        harness.gates["A"].open()
        await asyncio.wait([call], timeout=ACK_DELAY_SECONDS)
        replies.hold(held=False)
    return await _check_after_timeout(
        harness, call, "its update was stored, but the ack came late", 8, seed
    )


async def _check_lost_request(
    cluster: BaseCluster, increment: Increment, seed: int
) -> Verdict | None:
    """Drop the connection with the first update in flight, while another client increments."""
    harness = await CounterHarness.open(cluster, "A", seed)
    await harness.admin_kv.put("hits", b"7")
    call = asyncio.ensure_future(call_answer(increment, harness.handles["A"], "hits"))
    if await advance_to_write(call, harness.gates["A"]):
        await harness.admin_kv.put("hits", b"8")
        await cluster.disconnect(harness.clients["A"])
    return await _check_after_timeout(
        harness, call, "its update was lost, and another client incremented", 9, seed
    )


async def _check_after_timeout(
    harness: CounterHarness, call: "asyncio.Future[Any]", scenario: str, expected: int, seed: int
) -> Verdict | None:
    """Check the counter after a timeout; `expected` is its value with all increments applied."""
    await asyncio.wait([call])
    error = call.exception()
    if error is not None and not isinstance(error, TimeoutError | KeyWrongLastSequenceError):
        raise error
    end = int((await harness.admin_kv.get("hits")).value or b"0")
    if end == expected if error is None else end <= expected:
        return None
    return not_yet(
        f"{scenario}; increment {_describe_result(call, error, ended=True)}; the key ends at {end}",
        "exactly one increment per call that returns, or TimeoutError",
        seed=seed,
        hint="retries_after_timeout" if end > expected else "claims_rival_write",
        trace=[describe(exchange).text for exchange in harness.recorder.exchanges],
    )


async def _check_contention(
    cluster: BaseCluster, increment: Increment, seed: int
) -> Verdict | None:
    """Run six clients with two increments each, in a seeded random interleaving."""
    harness = await CounterHarness.open(cluster, CONTENDING_CLIENTS, seed)
    jobs: Jobs = dict.fromkeys(CONTENDING_CLIENTS, (increment, 2))
    run = await harness.run(jobs, "hits", Random(seed).choice, idle_timeout=SLEEP_SECONDS)
    if run.is_correct:
        return None
    hint = diagnose_run(run)
    if hint == "never_retries":
        client = next(iter(run.interleaving.errors))
        rejected = sum(describe(e).outcome == "failed" for e in run.exchanges if e.client == client)
        observed = f"{client} gave up after {rejected} rejections, with {run.increments} concurrent increments"
    else:
        observed = f"{len(CONTENDING_CLIENTS)} clients, two increments each, from {run.start} to {short_repr(run.end)}"
    return not_yet(
        observed,
        f"{run.start + run.increments} at the end; each call returns the value it stored",
        seed=seed,
        hint="gives_up_early" if hint == "never_retries" else hint,
        trace=run.trace(),
    )


# Solutions, which `reveal` prints.


@solution
async def increment_loop(kv, key):
    """Read, compare-and-set, and start over if the update is rejected."""
    rejections = 0
    while True:
        entry = await kv.get(key)
        number = int(entry.value) + 1
        try:
            await kv.update(key, str(number).encode(), last=entry.revision)
        except KeyWrongLastSequenceError:
            rejections += 1
            if rejections == 30:
                raise
        else:
            return number


@solution
async def increment_backoff(kv, key, rejections=0):
    """Retry the compare-and-set with backoff and jitter to reduce contention."""
    entry = await kv.get(key)
    number = int(entry.value) + 1
    try:
        await kv.update(key, b"%d" % number, last=entry.revision)
    except KeyWrongLastSequenceError:
        if rejections == 40:
            raise
        await asyncio.sleep(random.uniform(0, 0.001 * min(rejections + 1, 16)))
        return await increment_backoff(kv, key, rejections + 1)
    return number


# Wrong answers, which test the check.


async def _read_counter(kv, key):
    entry = await kv.get(key)
    return int(entry.value), entry.revision


async def _increment_once(kv, key):
    number, revision = await _read_counter(kv, key)
    await kv.update(key, b"%d" % (number + 1), last=revision)
    return number + 1


async def _retry(attempt, kv, key, tries=30, errors=(KeyWrongLastSequenceError,)):
    for _ in range(tries - 1):
        with contextlib.suppress(*errors):
            return await attempt(kv, key)
    return await attempt(kv, key)


@wrong_answer(hint="unconditional_put")
async def increment_with_unconditional_put(kv, key):
    number, _ = await _read_counter(kv, key)
    await kv.put(key, b"%d" % (number + 1))
    return number + 1


@wrong_answer(hint="unconditional_put")
async def increment_falls_back_to_put(kv, key):
    with contextlib.suppress(KeyWrongLastSequenceError):
        return await _retry(_increment_once, kv, key, tries=25)
    return await increment_with_unconditional_put(kv, key)


@wrong_answer(hint="unconditional_put")
async def increment_rereads_then_puts(kv, key):
    while True:
        number, revision = await _read_counter(kv, key)
        if (await _read_counter(kv, key))[1] == revision:
            await kv.put(key, b"%d" % (number + 1))
            return number + 1


@wrong_answer(hint="never_retries")
async def increment_no_retry(kv, key):
    return await _increment_once(kv, key)


@wrong_answer(hint="gives_up_early")
async def increment_three_tries(kv, key):
    return await _retry(_increment_once, kv, key, tries=3)


@wrong_answer(hint="retries_stale_revision")
async def increment_retry_without_reading(kv, key):
    number, revision = await _read_counter(kv, key)
    while True:
        try:
            await kv.update(key, b"%d" % (number + 1), last=revision)
        except KeyWrongLastSequenceError:
            continue
        return number + 1


@wrong_answer(hint="reuses_stale_value")
async def increment_retries_with_stale_value(kv, key):
    number, revision = await _read_counter(kv, key)
    for _ in range(30):
        try:
            await kv.update(key, b"%d" % (number + 1), last=revision)
        except KeyWrongLastSequenceError as error:
            revision = int(str(error).rpartition(" ")[2])
        else:
            return number + 1
    return None


@wrong_answer(hint="retries_forever")
async def increment_retries_forever(kv, key):
    while True:
        with contextlib.suppress(KeyWrongLastSequenceError):
            return await _increment_once(kv, key)
        await asyncio.sleep(0.001)


@wrong_answer(hint="ignores_rejection")
async def increment_ignores_rejection(kv, key):
    number, revision = await _read_counter(kv, key)
    with contextlib.suppress(KeyWrongLastSequenceError):
        await kv.update(key, b"%d" % (number + 1), last=revision)
    return number + 1


@wrong_answer(hint="ignores_rejection")
async def increment_gives_up_silently(kv, key):
    with contextlib.suppress(KeyWrongLastSequenceError):
        return await _retry(_increment_once, kv, key)


@wrong_answer(hint="wrong_exception_type")
async def increment_raises_unbound_name(kv, key):
    try:
        return await _retry(_increment_once, kv, key)
    except KeyWrongLastSequenceError as error:
        error.add_note("gave up")
    raise error  # noqa: F821 - Python unbinds the name at the end of the except block


@wrong_answer(hint="wrong_exception_type")
async def increment_raises_runtime_error(kv, key):
    with contextlib.suppress(KeyWrongLastSequenceError):
        return await _retry(_increment_once, kv, key)
    raise RuntimeError("gave up")


@wrong_answer(hint="writes_twice")
async def increment_writes_twice(kv, key):
    async def attempt(kv, key):
        number, revision = await _read_counter(kv, key)
        revision = await kv.update(key, b"%d" % (number + 1), last=revision)
        await kv.update(key, b"%d" % (number + 1), last=revision)
        return number + 1

    return await _retry(attempt, kv, key)


@wrong_answer(hint="omits_expected_revision")
async def increment_update_without_last(kv, key):
    for _ in range(30):
        number, _ = await _read_counter(kv, key)
        try:
            await kv.update(key, b"%d" % (number + 1))
        except KeyWrongLastSequenceError:
            continue
        return number + 1
    return None


_locks_by_loop = {}


@wrong_answer(hint="uses_local_lock")
async def increment_with_local_lock(kv, key):
    async with _locks_by_loop.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
        return await increment_with_unconditional_put(kv, key)


@wrong_answer(hint="retries_after_timeout")
async def increment_retries_any_error(kv, key):
    return await _retry(_increment_once, kv, key, errors=(Exception,))


@wrong_answer(hint="retries_after_timeout")
async def increment_retries_timeout(kv, key):
    return await _retry(_increment_once, kv, key, errors=(KeyWrongLastSequenceError, TimeoutError))


@wrong_answer(hint="retries_after_timeout")
async def increment_resends_then_retries(kv, key):
    async def attempt(kv, key):
        number, revision = await _read_counter(kv, key)
        try:
            await kv.update(key, b"%d" % (number + 1), last=revision)
        except TimeoutError:
            await kv.update(key, b"%d" % (number + 1), last=revision)
        return number + 1

    return await _retry(attempt, kv, key)


@wrong_answer(hint="claims_rival_write")
async def increment_trusts_matching_value(kv, key):
    async def attempt(kv, key):
        number, revision = await _read_counter(kv, key)
        try:
            await kv.update(key, b"%d" % (number + 1), last=revision)
        except TimeoutError:
            if (await _read_counter(kv, key))[0] != number + 1:
                return await attempt(kv, key)
        return number + 1

    return await _retry(attempt, kv, key)


@wrong_answer(hint="claims_rival_write")
async def increment_timeout_is_success(kv, key):
    async def attempt(kv, key):
        number, revision = await _read_counter(kv, key)
        with contextlib.suppress(TimeoutError):
            await kv.update(key, b"%d" % (number + 1), last=revision)
        return number + 1

    return await _retry(attempt, kv, key)


@wrong_answer(hint="wrong_return_value")
async def increment_returns_the_revision(kv, key):
    async def attempt(kv, key):
        number, revision = await _read_counter(kv, key)
        return await kv.update(key, b"%d" % (number + 1), last=revision)

    return await _retry(attempt, kv, key)


@wrong_answer(hint="error")
async def increment_adds_int_to_bytes(kv, key):
    entry = await kv.get(key)
    await kv.update(key, entry.value + 1, last=entry.revision)
