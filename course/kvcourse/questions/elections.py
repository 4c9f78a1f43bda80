"""After lesson 04: given five logs, who votes for whom, and who can become leader?"""

from random import Random

from kvcourse.questions.log_picture import draw_logs
from kvcourse.questions.question import KeyedQuestion, Part, join_words
from kvcourse.questions.raft_runs import (
    MAX_STRICT_TERMS,
    NAMES,
    LogEnds,
    Logs,
    iter_term_ends,
    list_voters,
    list_winners,
    read_ends,
)

# How many servers vote for the candidate, and how many can win. The weights follow the number of
# sets of that size, so that every set of voters is about equally likely.
_ANSWER_TYPES = {(1, 3): 1, (2, 3): 4, (3, 3): 3, (3, 4): 3, (4, 3): 3, (4, 4): 1, (5, 3): 1}


def generate_election_question(rng: Random) -> KeyedQuestion:
    """Return a question in which preferring the longer log gives a wrong answer."""
    ((votes, winners),) = rng.choices(list(_ANSWER_TYPES), list(_ANSWER_TYPES.values()))
    for attempt, state in enumerate(iter_term_ends(rng)):
        ends = read_ends(state.logs)
        is_strict = attempt <= MAX_STRICT_TERMS
        if is_strict and len(list_winners(ends)) != winners:
            continue
        # A wrong rule is the real one, applied to a distorted view of the logs.
        distorted = {
            "Comparing lengths before terms": {name: (n, term) for name, (term, n) in ends.items()},
            "Comparing only lengths": {name: (n, 0) for name, (_, n) in ends.items()},
        }
        if len(list_winners(ends)) == 3:  # more winners test equal logs instead
            distorted["Comparing only terms"] = {name: (end[0], 0) for name, end in ends.items()}
        for candidate in rng.sample(NAMES, len(NAMES)):
            if is_strict and len(list_voters(ends, candidate)) != votes:
                continue
            wrong = {rule: _format_answer(view, candidate) for rule, view in distorted.items()}
            if _format_answer(ends, candidate) not in wrong.values():
                del wrong["Comparing only lengths"]  # nearly the same mistake as the first
                mistake = " ".join(f"{rule} gives {answer}." for rule, answer in wrong.items())
                return _write_question(state.logs, candidate, mistake)
    raise AssertionError("the runs never end")


def _format_answer(ends: LogEnds, candidate: str) -> str:
    return f"(a) {join_words(list_voters(ends, candidate))}; (b) {join_words(list_winners(ends))}"


def _write_question(logs: Logs, candidate: str, mistake: str) -> KeyedQuestion:
    ends = read_ends(logs)
    voters = list_voters(ends, candidate)
    term, index = ends[candidate]
    refusals = [
        f"{name} ({'same term, but longer' if ends[name][0] == term else 'later term'})"
        for name in NAMES
        if name not in voters
    ]
    rivals = f"A server refuses if its log is more up to date: {join_words(refusals)}."
    votes = join_words(f"{name} gets {len(list_voters(ends, name))}" for name in NAMES)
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
                + (rivals if refusals else "No other log is more up to date."),
            ),
            Part(
                "Which servers would win if they were the only candidate?",
                join_words(list_winners(ends)),
                f"A winner needs three votes, including its own: {votes}.",
            ),
        ),
        mistake,
    )
