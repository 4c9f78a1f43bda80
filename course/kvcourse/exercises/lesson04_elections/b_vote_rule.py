"""04b: check a voting rule for safety and liveness.

The model checker searches the states of three servers for two leaders in one term, or a leader
that lacks a committed entry. A table of small logs detects rules that deny necessary votes.

A rule must not keep its own state, because a crash loses memory. To enforce this, each server
gets a new copy of the function whenever it starts (`clone_function`).
"""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from copy import deepcopy
from functools import partial
from itertools import product
from types import CellType, FunctionType
from typing import Any, NoReturn, TypeAlias

from msgspec.structs import replace
from nats.errors import Error as NatsError

from kvcore.cluster import BaseCluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.authoring import (
    Rejected,
    Verdict,
    exercise,
    in_simulation,
    mark_case,
    passed,
    run_case,
    solution,
)
from kvcore.lab.checks.check_diagrams import defer_logs, defer_violation
from kvcore.lab.checks.searches import Searches, search
from kvcore.lab.diagrams.servers import group_servers
from kvcore.raft.messages import RequestVote
from kvcore.raft.rules import PAPER, Rules, Voter
from kvcore.verify.invariants import ELECTION_SAFETY
from kvcore.verify.model_checker import FIGURE_8, Bounds, ModelChecker
from kvcore.verify.raft_harness import RaftHarness
from kvcore.viz.servercard import state_cards

Rule: TypeAlias = Callable[[Voter, RequestVote], bool]
LogEnd: TypeAlias = tuple[int, int]  # the last entry's index and term

SEARCHES: Searches = (
    (Bounds(states=7_000), ()),
    (Bounds(states=4_000, restarts=0), FIGURE_8),
)

LOGS = tuple((index, term) for index in range(1, 5) for term in range(1, index + 1))

# Two-digit numbers detect rules that compare (index, term) as text.
LOG_ENDS = (*LOGS, (9, 2), (10, 2), (12, 9), (12, 10), (40, 2))
_ELECTION_SECONDS = 3.0
_DENIAL = "one request that your rule must deny"
_SAFETY_REQUIREMENT = "at most one leader per term, and each new leader has all committed entries"


@exercise(
    "04b",
    names=("can_grant_vote",),
    seeds=2,
    hints=(
        "Ask two questions: have I already voted in this term, and is the candidate's log at least as up to date as mine?",
        "me.voted_for applies only to me.term, and the same candidate may ask again. The log with the higher last term is more up to date; length only breaks a tie.",
        "Return False if request.term == me.term and me.voted_for is neither '' nor request.sender. Otherwise the request's (last_term, last_index) must be at least the voter's.",
    ),
    wrong={
        "votes_twice": "Your rule voted for two candidates in one term. Which field of `me` records the first vote?",
        "vote_not_persisted": "The server voted twice in one term, with a restart in between. Does your function keep its own record of votes, which a crash erases? Which field of `me` holds the persisted vote?",
        "prefers_longer_log": "Your rule accepts a log that is as long as the voter's, or longer, but ends in an older term. An isolated leader can build a long log that it never replicates. Which number tells you whose entries are newer?",
        "ignores_candidate_log": "Your rule accepts a candidate whose log ends in an older term than the voter's. Which fields of `me` and `request` describe their last entries?",
        "ignores_log_length": "Your rule accepts a candidate whose log ends in the same term as the voter's, but is shorter. What happens to the missing entries if it wins?",
        "pre_vote_ignores_log": "A pre-vote asks whether you would grant the real vote. Would you, if the candidate's log lacks your entries?",
        "denies_valid_candidate": "The two remaining servers can't elect a leader. Which of them must grant its vote, and what does your function return for it?",
        "denies_repeated_request": "The reply was lost, so the same candidate asks again. Can granting the vote again create a second leader?",
        "async": "An async function returns a coroutine, which is always truthy. The arguments hold everything you need, so use a plain `def`.",
        "keeps_vote_across_terms": "The vote in `me.voted_for` was cast in `me.term`. Does it apply to a later term?",
    },
    compare="Tuples compare the way Raft does: term first, then index. The longer solution tests one condition at a time. Both are stateless, because `me` holds everything they need.",
)
def check(learner: Any, seeds: Iterable[int]) -> Verdict:
    """Check the rule across a restart, in the model checker, on log pairs and in a cluster."""
    states = 0
    for seed in seeds:
        if not states:  # only with the first seed
            rule = _coerce_to_bool(clone_function(learner))
            if not _votes_twice(rule):
                run_case("a restart between two requests", partial(_check_restart, seed), learner)
            states = _model_check(rule)
            _check_outdated_candidates(_coerce_to_bool(clone_function(learner)))
            _check_liveness(_coerce_to_bool(clone_function(learner)))
        elect = partial(in_simulation, _check_in_cluster, seed=seed, servers=3)
        run_case(f"an election in a cluster with seed {seed}", elect, learner)
    return passed(
        f"{states:,} states of three servers, a restart, {len(LOGS) ** 2} pairs of logs, and elections with your rule in one running server"
    )


def _coerce_to_bool(function: Any) -> Rule:
    """Wrap the learner's function so that it returns a bool, and a call that raises is a case."""

    def rule(me: Voter, request: RequestVote) -> bool:
        with mark_case("one request for a vote", lambda answer: answer(me, request)):
            return bool(function(me, request))

    return rule


def _mark_probe(title: str, probe: Callable[[Rule], None]) -> AbstractContextManager[None]:
    return mark_case(title, lambda answer: probe(_coerce_to_bool(clone_function(answer))))


def _run_probe(title: str, probe: Callable[[Rule], None], rule: Rule) -> None:
    with _mark_probe(title, probe):
        probe(rule)


def clone_function(function: Any) -> Any:
    """Copy a function and its mutable state, as if it were loaded in a new process."""
    if not isinstance(function, FunctionType):
        return deepcopy(function)
    namespace = dict(function.__globals__)
    for name in function.__code__.co_names:
        value = namespace.get(name)
        if isinstance(value, list | dict | set):
            namespace[name] = deepcopy(value)
        elif isinstance(value, FunctionType) and value.__globals__ is function.__globals__:
            namespace[name] = _copy_function(value, namespace)
    clone = _copy_function(function, namespace)
    namespace[function.__name__] = clone
    return clone


def _copy_function(function: FunctionType, namespace: dict[str, Any]) -> FunctionType:
    cells = tuple(_copy_cell(cell) for cell in function.__closure__ or ())
    copied = FunctionType(
        function.__code__, namespace, function.__name__, deepcopy(function.__defaults__), cells
    )
    copied.__kwdefaults__ = deepcopy(function.__kwdefaults__)
    copied.__dict__.update(deepcopy(function.__dict__))
    return copied


def _copy_cell(cell: CellType) -> CellType:
    value = cell.cell_contents
    return CellType(deepcopy(value) if isinstance(value, list | dict | set) else value)


def _votes_twice(rule: Rule) -> bool:
    """Return whether the rule votes twice in one term even without a restart."""
    me = Voter(term=2, voted_for="", last_index=1, last_term=1)
    requests = [RequestVote(name, term=2, last_index=1, last_term=1) for name in ("n2", "n3")]
    return rule(me, requests[0]) and rule(replace(me, voted_for="n2"), requests[1])


def _check_restart(seed: int, learner: Any) -> None:
    """Check that n1 denies n3 its vote after voting for n2 and restarting."""
    group = RaftHarness(
        ("n1", "n2", "n3"),
        seed=seed,
        rules=lambda _: replace(PAPER, can_grant_vote=_coerce_to_bool(clone_function(learner))),
        check_invariants=False,
    )
    group.start_election("n2")
    group.deliver("n2", "n1")
    group.deliver("n1", "n2")
    group.drop()
    group.restart("n1")
    group.start_election("n3")
    group.deliver("n3", "n1")
    group.deliver("n1", "n3")
    leaders = group.leaders
    if len(leaders) < 2:
        return
    raise Rejected(
        f"{leaders[0]} and {leaders[1]} both lead term {group[leaders[0]].term}: n1 voted, restarted, and voted again",
        "one vote per term, even across a restart",
        hint="vote_not_persisted",
        trace=group.trace,
        diagram=defer_logs(group),
    )


def _model_check(rule: Rule) -> int:
    """Return the number of states explored, or reject the rule with the shortest counterexample."""
    grants: list[tuple[Voter, RequestVote]] = []

    def record(me: Voter, request: RequestVote) -> bool:
        if is_granted := rule(me, request):
            grants.append((me, request))
        return is_granted

    result = search(SEARCHES, lambda bounds: ModelChecker(3, Rules(can_grant_vote=record), bounds))
    if (counterexample := result.counterexample) is None:
        return result.states

    # The search makes hundreds of calls, so the hint and `replay` use one that was wrong.
    is_split = counterexample.name == ELECTION_SAFETY
    is_wrong = _is_second_vote if is_split else _is_outdated
    rejection = Rejected(
        f"after {len(counterexample.events)} events: {counterexample.evidence}",
        _SAFETY_REQUIREMENT,
        trace=str(counterexample).splitlines(),
        diagram=defer_violation(counterexample),
    )
    for me, request in grants:
        if is_wrong(me, request):
            rejection.hint = "votes_twice" if is_split else _diagnose_logs(me, request)
            with _mark_probe(_DENIAL, partial(_check_denial, me, request)):
                raise rejection
    raise rejection


def _is_second_vote(me: Voter, request: RequestVote) -> bool:
    return request.term == me.term and me.voted_for not in ("", request.sender)


def _is_outdated(me: Voter, request: RequestVote) -> bool:
    return (request.last_term, request.last_index) < (me.last_term, me.last_index)


def _diagnose_logs(me: Voter, request: RequestVote) -> str:
    """Return the hint key for a vote that was granted to a candidate with an outdated log."""
    if request.last_term == me.last_term:
        return "ignores_log_length"
    return "prefers_longer_log" if request.last_index >= me.last_index else "ignores_candidate_log"


def _check_outdated_candidates(rule: Rule) -> None:
    """Check that outdated candidates are denied, on more logs than the model checker covers."""
    for voter_log, candidate_log in product(LOG_ENDS, repeat=2):
        for is_pre, voted_for in ((False, ""), (True, ""), (True, "n2")):
            request = RequestVote("n2", 12, *candidate_log, is_pre=is_pre)
            term = 11 if is_pre else 12  # a pre-vote does not advance the voter's term
            me = Voter(term, voted_for, *voter_log)
            if _is_outdated(me, request):
                _run_probe(_DENIAL, partial(_check_denial, me, request), rule)


def _check_denial(me: Voter, request: RequestVote, rule: Rule) -> None:
    """Check that the rule denies a second vote in a term, or a candidate with an outdated log."""
    if not rule(me, request):
        return
    if _is_second_vote(me, request):
        observed = (
            f"granted {request.sender} a vote in term {me.term}, after a vote for {me.voted_for}"
        )
        _reject_vote(observed, "False: one vote per term", "votes_twice", me, request)

    vote_kind = "a pre-vote" if request.is_pre else "a vote"
    candidate = (
        "the candidate it last voted for," if me.voted_for == request.sender else "a candidate"
    )
    candidate_end, voter_end = (
        _describe_log_end((side.last_index, side.last_term)) for side in (request, me)
    )
    _reject_vote(
        f"granted {vote_kind} to {candidate} whose log ends at {candidate_end}; the voter's ends at {voter_end}",
        "False: the candidate's log is less up to date",
        "pre_vote_ignores_log" if request.is_pre else _diagnose_logs(me, request),
        me,
        request,
    )


def _check_liveness(rule: Rule) -> None:
    """Check that the rule grants the votes without which no leader can be elected."""
    for is_pre in (False, True):
        request = RequestVote("n3", term=6, last_index=3, last_term=3, is_pre=is_pre)
        _run_probe("a request in a later term", partial(_check_after_vote, request), rule)
    request = RequestVote("n2", term=5, last_index=3, last_term=3)
    _run_probe("a repeated request", partial(_check_after_vote, request), rule)
    for first, second in product(LOGS, repeat=2):
        for is_pre in (False, True):
            probe = partial(_check_survivors, first, second, is_pre=is_pre)
            _run_probe("two servers that ask each other for a vote", probe, rule)


def _check_after_vote(request: RequestVote, rule: Rule) -> None:
    """Check that a vote for n2 in term 5 doesn't block a request that is otherwise granted."""
    me = Voter(term=5, voted_for="n2", last_index=3, last_term=3)
    if rule(me, request) or not rule(replace(me, voted_for=""), request):
        return
    if request.term > me.term:
        observed = "denied a vote in term 6 because of a vote in term 5"
        required, hint = "True: a server can vote again in each term", "keeps_vote_across_terms"
    else:
        observed = "denied a repeated request from the same candidate"
        required, hint = "True: the first reply may have been lost", "denies_repeated_request"
    _reject_vote(observed, required, hint, me, request)


def _check_survivors(first: LogEnd, second: LogEnd, rule: Rule, *, is_pre: bool) -> None:
    """Check that at least one of two servers votes for the other."""
    term = 5 if is_pre else 6
    calls = [
        (Voter(term, "", *own), RequestVote("n2", 6, *other, is_pre=is_pre))
        for own, other in ((first, second), (second, first))
    ]
    if not any(rule(*call) for call in calls):
        _reject_vote(
            f"two servers are left, their logs end at {_describe_log_end(first)} and {_describe_log_end(second)}, and neither votes for the other",
            "of any two servers, at least one can vote for the other",
            "denies_valid_candidate",
            *calls[0],
            *calls[1],
        )


def _describe_log_end(log: LogEnd) -> str:
    return f"entry {log[0]} of term {log[1]}"


def _reject_vote(observed: str, required: str, hint: str, *arguments: object) -> NoReturn:
    raise Rejected(observed, required, hint=hint, trace=[observed, *map(str, arguments)])


async def _check_in_cluster(cluster: BaseCluster, rule: Any, _seed: int) -> None:
    """Install the rule in a follower, crash the leader and check that puts resume."""
    assert isinstance(cluster, SimulatedCluster)
    client = await cluster.connect(reconnect_time_wait=0.05, max_reconnect_attempts=-1)
    kv = await client.jetstream().create_key_value(bucket="flags", replicas=3)
    await kv.put("dark", b"on")
    simulation = cluster.simulation
    leader = simulation.leader("KV_flags")
    name = next(host for host in simulation.hosts if host != leader)
    simulation.swap(name, can_grant_vote=_coerce_to_bool(clone_function(rule)))
    await cluster.crash(leader)
    await asyncio.sleep(_ELECTION_SECONDS)
    try:
        await kv.put("dark", b"off")
    except (NatsError, TimeoutError) as error:
        views = [str(view) for view in simulation.views("KV_flags")]
        raise Rejected(
            f"with your rule in {name}, a put after {leader} crashed raised {type(error).__name__}",
            f"a new leader within {_ELECTION_SECONDS:g} s: the vote of {name} is needed",
            hint="denies_valid_candidate",
            trace=views,
            diagram=partial(state_cards, group_servers(cluster, "flags")),
        ) from None


# Solutions, which `reveal` prints.


@solution
def can_grant_vote_pairs(me, request):
    """Vote once per term, and compare logs as (term, index) pairs."""
    if request.term == me.term and me.voted_for not in ("", request.sender):
        return False
    return (request.last_term, request.last_index) >= (me.last_term, me.last_index)


@solution
def can_grant_vote_step_by_step(me, request):
    """Test the conditions for granting a vote one at a time."""
    if request.term < me.term:
        return False
    has_voted = request.term == me.term and me.voted_for != ""
    if has_voted and me.voted_for != request.sender:
        return False
    if request.last_term != me.last_term:
        return request.last_term > me.last_term
    return request.last_index >= me.last_index
