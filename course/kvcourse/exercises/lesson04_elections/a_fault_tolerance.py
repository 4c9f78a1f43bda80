"""04a: count the failures that a bucket tolerates, and choose three replication factors.

The check demonstrates a wrong count by crashing that many servers in a Raft group.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from kvcore.lab.authoring import (
    Question,
    Rejected,
    Verdict,
    exercise,
    from_numpy,
    grade_quiz,
    mark_case,
    passed,
    run_case,
    short_repr,
    solution,
)
from kvcore.lab.checks.check_diagrams import defer_logs
from kvcore.verify.raft_harness import RaftHarness
from kvcourse.exercises.lesson04_elections.election_trials import start_group

SIZES = range(1, 8)

_WRONG_FORMULAS: Mapping[str, Callable[[int], int]] = {
    "treats_half_as_majority": lambda n: n // 2,
    "one_survivor_suffices": lambda n: n - 1,
    "returns_quorum_size": lambda n: n // 2 + 1,
    "rounds_half_up": lambda n: (n + 1) // 2,
}

_WAIT_SECONDS = 5

CHOICES = {
    "cache": Question(
        1,
        wrong={2: "replicates_cache", 3: "replicates_cache", 5: "replicates_cache"},
        required="the fewest replicas that this bucket needs",
    ),
    "one of four": Question(
        3,
        wrong={
            1: "relies_on_one_replica",
            2: "relies_on_two_replicas",
            4: "needless_extra_replica",
            5: "needless_extra_replica",
        },
        required="the fewest replicas that tolerate any one failure",
    ),
    "two of five": Question(
        5,
        wrong={
            1: "relies_on_one_replica",
            2: "relies_on_two_replicas",
            3: "too_few_replicas",
            4: "needless_extra_replica",
        },
        required="the fewest replicas that tolerate any two failures",
    ),
}


@exercise(
    "04a",
    names=("tolerates", "replication_factor"),
    has_independent_parts=True,
    seeds=2,
    hints=(
        "How many replicas must stay up to be more than half of all replicas?",
        "A majority of n replicas is n // 2 + 1, where n includes failed ones. The rest may fail. An even n tolerates no more failures than n - 1.",
        "tolerates: subtract the majority from n. replication_factor: to tolerate f failures, find the smallest n with tolerates(n) == f.",
    ),
    wrong={
        "treats_half_as_majority": "If half of an even number of replicas fail, is the remaining half a majority?",
        "one_survivor_suffices": "A single survivor would have to decide alone. How could it tell crashed servers from unreachable ones?",
        "returns_quorum_size": "That is how many must stay up. How many may fail?",
        "rounds_half_up": "Try n = 1. How many replicas remain after that many failures?",
        "relies_on_one_replica": "A single replica lives on one server. What happens to puts when that server fails?",
        "relies_on_two_replicas": "A majority of two replicas is two. In the availability table, what does one failure do to R2?",
        "needless_extra_replica": "Compare your choice with three replicas. Do the extra ones tolerate more failures, and does this case need that?",
        "too_few_replicas": "Both failed servers may hold one of the three replicas. Is a majority left?",
        "replicates_cache": "Every replica adds storage and messages to each write. What does it cost to lose this bucket's values?",
    },
    compare="One solution subtracts the majority; the other adds failures while a majority remains. Each replication factor is the smallest n that tolerates the failures.",
)
def check(learner: Any, seeds: Iterable[int]) -> Verdict:
    """Check `tolerates` for each group size, then the three replication factors."""
    for seed in seeds:
        answers = []  # The hint depends on all of them.
        for n in SIZES:
            with mark_case(f"tolerates({n})", partial(_check_size, n, seed)):
                answers.append(from_numpy(learner[0](n)))
        hint = next((k for k, f in _WRONG_FORMULAS.items() if answers == list(map(f, SIZES))), "")
        for n, actual in zip(SIZES, answers, strict=True):
            with mark_case(f"tolerates({n})", partial(_check_size, n, seed)):
                _check_count(n, actual, seed, hint)
    run_case("the replication factors", _check_factors, learner)
    return passed("1 to 7 replicas, and three choices")


def _check_factors(learner: Any) -> None:
    grade_quiz(learner[1], CHOICES, "replication_factor", "")


def _check_size(n: int, seed: int, learner: Any) -> None:
    _check_count(n, from_numpy(learner[0](n)), seed)


def _check_count(n: int, actual: object, seed: int, hint: str = "") -> None:
    """Reject a wrong `tolerates(n)`, and crash the number of servers that refutes it."""
    expected = (n - 1) // 2
    if actual == expected and not isinstance(actual, bool):
        return

    failed = expected
    if isinstance(actual, int) and 0 <= actual <= n:
        failed = actual + 1 if actual < expected else int(actual)
    group, outcome = _crash_servers(n, failed, seed)
    raise Rejected(
        f"tolerates({n}) is {short_repr(actual)}; {failed} of {n} down: {outcome}",
        "the most failures that still allow an election, for 1 to 7 replicas",
        hint=hint,
        trace=[f"{n} servers, {failed} of them down:", *group.trace[-20:]],
        diagram=defer_logs(group),
    )


def _crash_servers(servers: int, failed: int, seed: int) -> tuple[RaftHarness, str]:
    """Crash `failed` servers, the leader first. Return the group and the outcome."""
    group = start_group(servers, seed=seed)
    for name in group.names[:failed]:
        group.crash(name)
    group.run(_WAIT_SECONDS, until=lambda: group.leaders)
    leaders = group.leaders
    return group, f"{leaders[0]} leads" if leaders else f"no leader after {_WAIT_SECONDS} s"


# Solutions, which `reveal` prints.


@solution(part="tolerates", approach="subtract_majority")
def tolerates_subtract_majority(n):
    """Subtract the quorum size from the number of servers."""
    majority = n // 2 + 1
    return n - majority


replicas_subtract_majority = solution(
    {"cache": 1, "one of four": 3, "two of five": 5},
    part="replication_factor",
    approach="subtract_majority",
)


@solution(part="tolerates", approach="one_by_one")
def tolerates_one_by_one(n):
    """Add failures while a majority remains."""
    failed = 0
    while 2 * (n - (failed + 1)) > n:
        failed += 1
    return failed


replicas_one_by_one = solution(
    {
        name: next(n for n in range(1, 6) if 2 * (n - failures) > n)
        for name, failures in (("cache", 0), ("one of four", 1), ("two of five", 2))
    },
    part="replication_factor",
    approach="one_by_one",
)
