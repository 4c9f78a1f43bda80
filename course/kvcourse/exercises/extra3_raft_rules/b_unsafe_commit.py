"""x3b: write a commit rule that loses acknowledged writes.

The check installs the rule in a leader, isolates it, heals the partition and compares the
acknowledged writes with the final log.
"""

from collections.abc import Iterable
from functools import partial
from typing import Any

from msgspec.structs import replace

from kvcore.lab.authoring import (
    Question,
    Rejected,
    Verdict,
    exercise,
    from_numpy,
    grade_quiz,
    mark_case,
    passed,
    short_repr,
    solution,
)
from kvcore.raft.entry import Entry, EntryKind
from kvcore.raft.log import Log
from kvcourse.exercises.extra3_raft_rules.commit_trial import Rule, RuleTrial, try_rule

_RULES = ("one vote per term", "majority commit", "own-term commit", "log matching")

_QUESTIONS = {
    "broken": Question(
        "majority commit",
        {
            "one vote per term": "blames_vote_rule",
            "own-term commit": "blames_term_rule",
            "log matching": "blames_log_matching",
        },
        _RULES,
        required="the rule that your function leaves out",
    ),
    "truncation": Question(
        "right",
        {"wrong": "blames_truncation"},
        ("right", "wrong"),
        required="whether n1 should have kept its entry after the heal",
    ),
}

_LOG = Log(
    first=1,
    entries=tuple(Entry(index, 2, EntryKind.COMMAND, b"") for index in range(1, 8)),
)

_TERM, _COMMIT = 2, 3


@exercise(
    "x3b",
    names=("at_append", "violated"),
    seeds=3,
    hints=(
        "A correct leader waits for a majority, but yours must wait for no follower. Which number in `matches` is its own?",
        "`matches` includes the leader, and no follower is ahead of it. The violated rule is the condition that your function no longer tests.",
        "Return max(matches) or log.last_index. That violates `majority commit`. The follower that truncates its log is following Raft.",
    ),
    wrong={
        "waits_for_majority": "Your rule waits for a majority, so it loses nothing here. What would a leader return if it didn't wait?",
        "waits_for_one_follower": "Your rule waits for one follower, but the isolated leader can reach none. How can it commit alone?",
        "assumes_leader_position": "You use a fixed position in `matches`. Is the leader always at that position?",
        "waits_for_all_replicas": "The smallest match index is what *all* servers have. This leader should wait for no follower.",
        "commits_too_little": "The leader has seven entries, but your rule committed fewer. Where does its log end?",
        "commits_beyond_log": "That index is beyond the end of the leader's log. What is the last entry that it can commit?",
        "wrong_return_type": "Return an int: the index of the last committed entry.",
        "blames_vote_rule": "n1 led term 2 and another server led term 3, so no server voted twice. What did n1 do before any follower replied?",
        "blames_term_rule": "The lost entry was from n1's own term, so that rule held. What else does a commit require?",
        "blames_log_matching": "No follower appended after a conflicting entry; n1 truncated its log first. Which servers had the entry when it was acked?",
        "blames_truncation": "If n1 kept its entry, the replicas would disagree at index 4. What went wrong earlier?",
    },
    compare="One solution takes the highest match index; the other ignores `matches`. Without faults, both are faster than Raft's rule and lose nothing.",
)
def check(learner: Any, seeds: Iterable[int]) -> Verdict:
    """Check the rule on fixed inputs and in an isolated leader, then grade the diagnosis."""
    at_append, violated = learner
    _check_fixed_inputs(at_append)
    trials = []
    for seed in seeds:
        with mark_case(f"the partition with seed {seed}", partial(_lose_write, seed=seed)):
            trials.append(_lose_write(learner, seed))
    first = trials[0]
    trace = tuple(first.lines())
    try:
        grade_quiz(violated, _QUESTIONS, "violated", "")
    except Rejected as rejection:
        rejection.trace, rejection.diagram = trace, first.draw
        raise
    summary = f"every seed loses data; with seed {first.seed}, {first.loss}"
    return replace(passed(summary, diagram=first.draw), trace=trace)


def _lose_write(learner: Any, seed: int) -> RuleTrial:
    at_append, _ = learner
    trial = try_rule(at_append, seed)
    if not trial.loss:
        raise Rejected(
            f"the put at the isolated leader was {trial.put_outcome}, and no acked write was lost",
            "a rule that loses an acked write",
            trace=trial.lines(),
            diagram=trial.draw,
        )
    return trial


def _check_fixed_inputs(rule: Rule) -> None:
    """Call the rule directly, for a leader with 7 entries in the middle of `matches`."""
    required = "7: the leader's last index, without waiting for followers"
    results = []
    for others in ((3, 3, 3, 3), (7, 3, 3, 3), (7, 7, 3, 3)):
        matches = (*others[:2], 7, *others[2:])
        actual = from_numpy(rule(matches, _LOG, _TERM, _COMMIT))
        results.append(actual)
        if type(actual) is int and actual == _LOG.last_index:
            if others == (3, 3, 3, 3):
                return
            hint = "waits_for_one_follower" if others == (7, 3, 3, 3) else "waits_for_majority"
            if (
                hint == "waits_for_one_follower"
                and rule((3, 7, 7, 3, 3), _LOG, _TERM, _COMMIT) != actual
            ):
                hint = "assumes_leader_position"
            observed = f"with {matches} it commits {actual}, with (3, 3, 7, 3, 3) only {results[0]}"
            raise Rejected(observed, required, hint=hint)
        if type(actual) is not int:
            raise Rejected(
                f"at_append({matches}, …) returned {short_repr(actual)}",
                "a number",
                hint="wrong_return_type",
            )
        if actual > _LOG.last_index:
            raise Rejected(
                f"at_append({matches}, …) returned {actual} for a log of 7",
                required,
                hint="commits_beyond_log",
            )
    uses_minimum = rule((7, 5, 5, 5, 5), _LOG, _TERM, _COMMIT) == 5 and (
        rule((7, 6, 6, 6, 4), _LOG, _TERM, _COMMIT) == 4
    )
    raise Rejected(
        f"at_append((7, 7, 7, 3, 3), …) returned {actual}",
        required,
        hint="waits_for_all_replicas" if uses_minimum else "commits_too_little",
    )


# Solutions, which `reveal` prints.


@solution(part="at_append", approach="the_longest")
def at_append_highest_match_index(matches, log, term, commit):
    """Commit the highest match index, which is the leader's."""
    return max(commit, *matches)


violated_longest = solution(
    {"broken": "majority commit", "truncation": "right"}, part="violated", approach="the_longest"
)


@solution(part="at_append", approach="own_log")
def at_append_own_log(matches, log, term, commit):
    """Commit the leader's whole log."""
    return log.last_index


violated_own_log = solution(
    {"broken": "majority commit", "truncation": "right"}, part="violated", approach="own_log"
)
