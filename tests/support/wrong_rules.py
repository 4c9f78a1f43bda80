"""Raft rules with one injected bug each, which `kvcore.verify` must detect."""

from kvcore.sim.faults.workload import WorkloadConfig
from kvcore.verify.fault_run import FaultRunConfig

# A short fault-injection run that doesn't check Raft's invariants, so clients must see the bug.
BLACK_BOX_CONFIG = FaultRunConfig(
    work=WorkloadConfig(clients=5, watchers=0, pause=0.03),
    faults={"isolate": 2, "crash": 1},
    count=3,
    check_invariants=False,
    operations=0,
)


def votes_for_all(me, request):
    return (request.last_term, request.last_index) >= (me.last_term, me.last_index)


def votes_by_length(me, request):
    is_free = request.term > me.term or me.voted_for in {"", request.sender}
    return request.term >= me.term and is_free and request.last_index >= me.last_index


def commits_any_term(matches, log, term, commit):
    return max(commit, sorted(matches, reverse=True)[len(matches) // 2])


def commits_without_quorum(matches, log, term, commit):
    return max(commit, *matches)


def commits_with_one_less_than_a_majority(matches, log, term, commit):
    index = sorted(matches, reverse=True)[len(matches) // 2 - 1]
    return index if index > commit and log.term(index) == term else commit


def always_truncates(log, previous_index, previous_term, entries):
    return previous_index if log.term(previous_index) == previous_term else None


def skips_consistency_check(log, previous_index, previous_term, entries):
    return min(previous_index, log.last_index)
