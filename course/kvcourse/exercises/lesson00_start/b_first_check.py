"""Exercise 00b: fail a check, read the verdict, and try again.

The learner submits a list of attempts. The last must be correct. An earlier one must be wrong,
because the purpose of the exercise is to see what a failed check reports.
"""

import asyncio
import calendar
import json
import time
from collections.abc import Callable, Iterable
from datetime import UTC, date, datetime, timedelta
from random import Random
from typing import Any

from kvcore import limits
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.custom_code import from_numpy
from kvcore.lab.checks import sandbox, stubs
from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, not_attempted, not_yet, passed, short_repr
from kvcore.lab.checks.simulated_check import in_simulation
from kvcore.node.monitor.system import SERVER_PING
from kvcore.structs import FrozenStruct
from kvcourse.exercises.lesson00_start.experiments import (
    ScenarioLog,
    make_server_name,
    restart_server,
)

_DAY_SECONDS = 24 * 60 * 60


class _UptimeCase(FrozenStruct):
    """A server's status reply, its true uptime in seconds, and the events leading up to it."""

    reply: dict[str, Any]
    seconds: float
    seed: int
    trace: tuple[str, ...]


class _UptimeMismatch(FrozenStruct):
    """A wrong uptime result, with its hint key and the case that exposed it."""

    hint: str
    observed: str
    case: _UptimeCase


@exercise(
    "00b",
    names=("tries",),
    seeds=4,
    hints=(
        "Write your first idea, run the check, and compare `observed` with `required`.",
        "Uptime is the difference between two readings of the same clock. The reply contains the server's start time and one other timestamp.",
        'Keep the rejected function in the list. In the correct one, parse reply["server"]["time"] and reply["statsz"]["start"] with datetime.fromisoformat, subtract them, and call .total_seconds().',
    ),
    wrong={
        "mixes_clocks": "The start time comes from the server's clock. Which clock does your other timestamp come from? You can't subtract readings of unsynchronized clocks.",
        "drops_days": "This works for short uptimes, but long ones are off by whole days. What does timedelta.seconds leave out?",
        "subtracts_date_fields": "This fails across a month boundary. Does your code subtract two datetimes, or their individual fields?",
        "wrong_unit": "Return the uptime in seconds, as an int or a float.",
        "no_failing_attempt": "Your function is correct, but this exercise also needs a failed attempt. Check a wrong function on its own, read the feedback, and then put it first in the list.",
    },
    compare="One solution parses both timestamps with datetime. The other converts them to whole seconds since the epoch.",
)
def check(tries: object, seeds: Iterable[int]) -> Verdict:
    submitted = list(tries) if isinstance(tries, tuple | list) else [tries]
    attempts = [attempt for attempt in submitted if not stubs.is_stub(attempt)]
    if not attempts:
        return not_attempted("tries")
    cases = [case for seed in seeds for case in _build_cases(seed)]
    last = attempts[-1]
    if not callable(last):
        return not_yet(
            f"the list ends in {short_repr(last)}", "functions, as tries = [first, second]"
        )
    mismatch = _find_mismatch(last, cases)
    if mismatch is not None:
        case = mismatch.case
        required = f"{case.seconds:.0f}, give or take one"
        return not_yet(
            mismatch.observed, required, seed=case.seed, hint=mismatch.hint, trace=case.trace
        )
    for number, attempt in enumerate(attempts[:-1], start=1):
        if _is_rejected(attempt, cases):
            return passed(
                f"{len(cases)} replies; attempt {number} was rejected, and the last passes"
            )
    return not_yet(
        "the last function is correct, but no wrong function precedes it",
        "a rejected attempt, kept in the list: tries = [wrong, correct]",
        hint="no_failing_attempt",
    )


def _is_rejected(function: object, cases: list[_UptimeCase]) -> bool:
    """Return whether an earlier attempt is wrong. It runs in the sandbox, since it may hang."""
    if not callable(function):
        return True
    outcome = sandbox.run(lambda: _find_mismatch(function, cases), function)
    return isinstance(outcome, sandbox.Failure) or outcome.value is not None


def _find_mismatch(
    function: Callable[..., object], cases: list[_UptimeCase]
) -> _UptimeMismatch | None:
    for case in cases:
        result = from_numpy(function(json.loads(json.dumps(case.reply))))
        hint = _diagnose(result, case)
        if hint is not None:
            name = getattr(function, "__name__", "it")
            return _UptimeMismatch(hint, f"{name}(reply) returned {short_repr(result)}", case)
    return None


def _diagnose(result: object, case: _UptimeCase) -> str | None:
    if isinstance(result, bool) or not isinstance(result, int | float):
        return "wrong_unit"
    if abs(result - case.seconds) <= 1:
        return None
    start = datetime.fromisoformat(case.reply["statsz"]["start"])
    by_wall = (datetime.now(UTC) - start).total_seconds()
    server_time = datetime.fromisoformat(case.reply["server"]["time"])
    by_date = (
        case.seconds + ((server_time.day - start.day) - (server_time - start).days) * _DAY_SECONDS
    )
    if server_time.month != start.month and abs(result - by_date) <= _DAY_SECONDS:
        return "subtracts_date_fields"
    if result < 0 or abs(result - by_wall) < _DAY_SECONDS:
        return "mixes_clocks"
    if abs(result - case.seconds % _DAY_SECONDS) <= 1:
        return "drops_days"
    factors = (1000, 1_000_000, limits.SECOND_NS, 1 / 60, 1 / 3600, 1 / _DAY_SECONDS)
    if any(0.9 < result / (case.seconds * factor) < 1.1 for factor in factors):
        return "wrong_unit"
    return ""


def _build_cases(seed: int) -> list[_UptimeCase]:
    return in_simulation(_collect_replies, seed=seed, names=(make_server_name(seed),))


def _add_days(timestamp: str, days: int) -> str:
    """Shift an RFC 3339 timestamp by whole days."""
    return f"{date.fromisoformat(timestamp[:10]) + timedelta(days)}{timestamp[10:]}"


async def _collect_replies(cluster: SimulatedCluster, seed: int) -> list[_UptimeCase]:
    """Collect a server's status replies minutes and days after it starts.

    Timestamps are shifted so that the server starts on the last day of a month.
    """
    rng, log = Random(f"{seed}/uptime"), ScenarioLog(cluster)
    await asyncio.sleep(rng.uniform(60, 7200))
    started_ns = await restart_server(cluster, log, rng.uniform(1, 60))
    days = (date(2026, rng.randint(2, 12), 1) - date(2026, 1, 2)).days
    cases: list[_UptimeCase] = []
    for wait in (rng.uniform(200, 4000), _DAY_SECONDS * rng.randint(1, 9)):
        await asyncio.sleep(wait)
        client = await cluster.connect()
        reply = await client.request(SERVER_PING, b"")
        status = json.loads(reply.data)
        for part, name in (("server", "time"), ("statsz", "start")):
            status[part][name] = _add_days(status[part][name], days)
        await client.close()
        seconds = (cluster.simulation.now - started_ns) / limits.SECOND_NS
        log.record(f"{seconds:.0f} s after startup, the server reports: {json.dumps(status)[:400]}")
        cases.append(_UptimeCase(status, seconds, seed, tuple(log.lines)))
    return cases


# Solutions, which `reveal` prints.


def _uptime_from_local_clock(reply):
    start = datetime.fromisoformat(reply["statsz"]["start"])
    return (datetime.now(UTC) - start).total_seconds()


def _uptime_from_server_clock(reply):
    start = datetime.fromisoformat(reply["statsz"]["start"])
    server_time = datetime.fromisoformat(reply["server"]["time"])
    return (server_time - start).total_seconds()


def _seconds_without_days(reply):
    start = datetime.fromisoformat(reply["statsz"]["start"])
    return (datetime.fromisoformat(reply["server"]["time"]) - start).seconds


def _uptime_from_epoch_seconds(reply):
    def seconds(text):
        return calendar.timegm(time.strptime(text[:19], "%Y-%m-%dT%H:%M:%S"))

    return seconds(reply["server"]["time"]) - seconds(reply["statsz"]["start"])


tries_two_clocks_then_one = solution([_uptime_from_local_clock, _uptime_from_server_clock])
tries_lost_days_then_calendar = solution([_seconds_without_days, _uptime_from_epoch_seconds])


# Wrong answers, which test the check.


def _parse_start(reply):
    return datetime.fromisoformat(reply["statsz"]["start"])


def _uptime_mixing_clocks(reply):
    return (datetime.now(UTC) - _parse_start(reply)).total_seconds()


def _uptime_as_timedelta(reply):
    return datetime.fromisoformat(reply["server"]["time"]) - _parse_start(reply)


def _correct_uptime(reply):
    return _uptime_as_timedelta(reply).total_seconds()


def _correct_uptime_as_int(reply):
    return int(_correct_uptime(reply))


def _uptime_without_days(reply):
    return _uptime_as_timedelta(reply).seconds


def _subtract_date_fields(reply):
    def seconds(text):
        day, hour, minute, second = (int(text[offset : offset + 2]) for offset in (8, 11, 14, 17))
        return ((day * 24 + hour) * 60 + minute) * 60 + second

    return seconds(reply["server"]["time"]) - seconds(reply["statsz"]["start"])


def _uptime_in_minutes(reply):
    return _correct_uptime(reply) / 60


def _read_missing_fields(reply):
    return reply["time"] - reply["start"]


def _return_zero(reply):
    return 0


tries_local_clock = wrong_answer([_uptime_mixing_clocks], hint="mixes_clocks")
tries_correct_first_attempt = wrong_answer([_correct_uptime], hint="no_failing_attempt")
tries_two_right = wrong_answer([_correct_uptime_as_int, _correct_uptime], hint="no_failing_attempt")
tries_days_are_lost = wrong_answer([_uptime_mixing_clocks, _uptime_without_days], hint="drops_days")
tries_date_fields = wrong_answer(
    [_uptime_mixing_clocks, _subtract_date_fields], hint="subtracts_date_fields"
)
tries_in_minutes = wrong_answer([_uptime_mixing_clocks, _uptime_in_minutes], hint="wrong_unit")
tries_right_then_wrong = wrong_answer([_correct_uptime, _uptime_mixing_clocks], hint="mixes_clocks")
tries_still_raises = wrong_answer([_uptime_mixing_clocks, _read_missing_fields], hint="error")
tries_always_zero = wrong_answer([_return_zero], hint="")
