"""After lesson 04: given five logs, who votes for whom, and who can become leader?"""

from collections.abc import Iterator
from random import Random

from kvcourse.questions.log_picture import draw_logs
from kvcourse.questions.question import KeyedQuestion, Kind, Part, join_words
from kvcourse.questions.raft_runs import (
    NAMES,
    LogEnds,
    Logs,
    iter_term_ends,
    list_voters,
    list_winners,
    read_ends,
)

# By level, how many servers can win, and how many vote for the candidate. The repeats follow the
# number of sets of that size, so that every set of voters is about equally likely. One or five
# votes would be easier.
_COUNTS = {
    "three winners": (3, (2, 2, 3, 3, 3, 4, 4)),
    "equal logs": (4, (3, 3, 3, 4)),
}


def _search(rng: Random, level: str) -> Iterator[KeyedQuestion | None]:
    """Yield questions in which preferring the longer log gives a wrong answer to both parts."""
    winners, votes = _COUNTS[level][0], rng.choice(_COUNTS[level][1])
    for state in iter_term_ends(rng):
        ends = read_ends(state.logs)
        candidates = [
            name
            for name in (NAMES if len(list_winners(ends)) == winners else ())
            if len(list_voters(ends, name)) == votes and _defeats_wrong_rules(ends, name)
        ]
        yield _write_question(state.logs, rng.choice(candidates)) if candidates else None


def _swap_priority(ends: LogEnds) -> LogEnds:
    """Return logs on which the real rule compares the lengths of these before their terms."""
    return {name: (index, term) for name, (term, index) in ends.items()}


def _defeats_wrong_rules(ends: LogEnds, candidate: str) -> bool:
    only_lengths = {name: (index, 0) for name, (_, index) in ends.items()}
    only_terms = {name: (term, 0) for name, (term, _) in ends.items()}
    right, *by_length, by_term = (
        (list_voters(view, candidate), list_winners(view))
        for view in (ends, _swap_priority(ends), only_lengths, only_terms)
    )
    voters, winners = right
    return (
        voters != winners  # or one answer could be copied to the other part
        and all(it[0] != voters and it[1] != winners for it in by_length)
        and (by_term != right or len(winners) > 3)
    )


def _write_question(logs: Logs, candidate: str) -> KeyedQuestion:
    ends = read_ends(logs)
    voters = list_voters(ends, candidate)
    term, index = ends[candidate]
    refusals = [
        f"{name} ({'same term, but longer' if ends[name][0] == term else 'later term'})"
        for name in NAMES
        if name not in voters
    ]
    votes = join_words(f"{name} gets {len(list_voters(ends, name))}" for name in NAMES)
    mistake, swapped = "Comparing lengths before terms gives {}.", _swap_priority(ends)
    return KeyedQuestion(
        "Leader election",
        "The five servers of a Raft group have just restarted with these logs, and none of them "
        "leads. One server becomes a candidate, in a term higher than any server has seen. No "
        "other server campaigns, and all messages arrive. Ignore the pre-vote.",
        draw_logs(logs),
        (
            Part(
                f"The candidate is {candidate}. Which servers vote for it? Include its own vote.",
                join_words(voters),
                f"The log of {candidate} ends with entry {index} of term {term}. "
                f"A server refuses if its log is more up to date: {join_words(refusals)}.",
                mistake.format(join_words(list_voters(swapped, candidate))),
                points=2,
            ),
            Part(
                "Which servers could win, each as the only candidate?",
                join_words(list_winners(ends)),
                f"A winner needs three votes, including its own: {votes}.",
                mistake.format(join_words(list_winners(swapped))),
                points=2,
            ),
        ),
    )


KIND = Kind(_search, ("three winners",), max_attempts=20_000, practice_levels=("equal logs",))
