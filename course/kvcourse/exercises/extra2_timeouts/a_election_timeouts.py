"""x2a: choose election timeouts that avoid split votes and keep failover fast."""

import math
from collections.abc import Iterable
from typing import Any

from kvcore.lab.authoring import Rejected, Verdict, exercise, passed, short_repr, solution
from kvcore.verify.raft_harness import RaftHarness
from kvcourse.exercises.lesson04_elections.election_trials import elections, start_group

ELECTIONS_COUNT = 100
SLOW_SECONDS = 3
MAX_SPLIT_VOTES = 10
HEALTHY_SECONDS = 60
MAX_EXPIRED_TIMERS = 2
HEARTBEAT, LATENCY = 0.2, (0.005, 0.04)  # seconds
LOSS = 0.05


@exercise(
    "x2a",
    names=("election_timeout",),
    kind="config",
    seeds=3,
    hints=(
        "Balance three things: lost heartbeats, split votes and failover time.",
        "The shortest timeout must cover several 0.2 s heartbeats. The range must span many 0.08 s round trips. The longest timeout determines how slow a failover can be.",
        "Make the shortest timeout six heartbeat intervals, and the longest twice that.",
    ),
    wrong={
        "no_jitter": "All timers expired together, and each server voted for itself. What must differ between servers?",
        "too_little_jitter": "The timeouts differ too little compared with a round trip. How much of a head start does a candidate need to win?",
        "shorter_than_heartbeat": "Timers expired although the leader was healthy. How often does it send heartbeats?",
        "no_margin_for_loss": "This network loses 5% of messages. How many consecutive lost heartbeats does your shortest timeout tolerate?",
        "timeout_too_long": "Failover is too slow. How long can your servers take to detect a dead leader? The unit is seconds.",
        "invalid_range": "Give a pair in seconds: the shortest timeout, then the longest.",
    },
    compare="Both ranges cover at least five heartbeats and span many round trips. The first causes fewer needless pre-votes, and the second fewer split votes.",
)
def check(election_timeout: Any, seeds: Iterable[int]) -> Verdict:
    """Check the timeouts in healthy groups, then in groups whose leader has crashed."""
    required = "(shortest, longest) in seconds, both above 0"
    if not _is_valid_range(election_timeout):
        raise Rejected(
            f"election_timeout is {short_repr(election_timeout)}", required, hint="invalid_range"
        )
    shortest, longest = election_timeout
    for seed in seeds:
        _check_stability(shortest, longest, seed)
        _check_failover(shortest, longest, seed)
    return passed(f"{HEALTHY_SECONDS} s with message loss and {ELECTIONS_COUNT} elections per seed")


def _is_valid_range(bounds: object) -> bool:
    if not isinstance(bounds, tuple | list) or len(bounds) != 2:
        return False
    if not all(isinstance(bound, int | float) and not isinstance(bound, bool) for bound in bounds):
        return False
    return bool(0 < bounds[0] <= bounds[1] < math.inf)


def _run_healthy(timeout: tuple[float, float], seed: int, loss: float) -> RaftHarness:
    group = start_group(seed=seed, election_timeout=timeout, heartbeat=HEARTBEAT, latency=LATENCY)
    group.run(HEALTHY_SECONDS, loss=loss, until=lambda: group.timeouts > 10 * MAX_EXPIRED_TIMERS)
    return group


def _check_stability(shortest: float, longest: float, seed: int) -> None:
    for loss, hint in ((0.0, "shorter_than_heartbeat"), (LOSS, "no_margin_for_loss")):
        group = _run_healthy((shortest, longest), seed, loss)
        if group.timeouts > MAX_EXPIRED_TIMERS:
            lost = f", {loss:.0%} of messages lost" if loss else ""
            raise Rejected(
                f"all servers healthy{lost}: {group.timeouts} timers expired in {group.elapsed:.1f} s, {max(0, len(group.elected) - 1)} needless elections",
                f"at most {MAX_EXPIRED_TIMERS} in {HEALTHY_SECONDS} s; heartbeats come every {HEARTBEAT} s",
                hint=hint,
                trace=group.trace[:16],
            )


def _check_failover(shortest: float, longest: float, seed: int) -> None:
    first = (seed - 1) * ELECTIONS_COUNT + 1
    results = elections(
        ELECTIONS_COUNT,
        first_seed=first,
        election_timeout=(shortest, longest),
        heartbeat=HEARTBEAT,
        latency=LATENCY,
    )
    split = [result for result in results if result.terms > 1]
    slow = [result for result in results if result.seconds > SLOW_SECONDS]
    if len(split) > MAX_SPLIT_VOTES:
        raise Rejected(
            f"{len(split)} of {len(results)} elections had a split vote and needed another term",
            f"at most {MAX_SPLIT_VOTES} of {len(results)}",
            hint="no_jitter" if shortest == longest else "too_little_jitter",
            trace=max(split, key=lambda result: result.terms).trace[-16:],
        )
    if len(slow) > len(results) // 20:
        raise Rejected(
            f"{len(slow)} of {len(results)} elections took more than {SLOW_SECONDS} s",
            f"at most {len(results) // 20} of {len(results)}",
            hint="timeout_too_long",
            trace=max(slow, key=lambda result: result.seconds).trace[-16:],
        )


# Solutions, which `reveal` prints.

election_timeout_six_heartbeats = solution((1.2, 2.4))
election_timeout_wider_range = solution((1.0, 3.0))
