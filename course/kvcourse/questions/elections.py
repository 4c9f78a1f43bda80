"""After lesson 04: given five logs, who votes for whom, and who can become leader?"""

from random import Random

from kvcourse.questions.question import KeyedQuestion, Part, join_words
from kvcourse.questions.raft_runs import NAMES, TermEnd, iter_term_ends, list_voters, list_winners

# How many servers vote for the candidate, and how many can win. The weights follow the number of
# sets of that size, so that every set of servers is about equally likely.
_ANSWER_TYPES = {(1, 3): 1, (2, 3): 4, (3, 3): 2, (3, 4): 3, (4, 3): 2, (4, 4): 2, (5, 3): 1}


def generate_election_question(rng: Random) -> KeyedQuestion:
    """Return a question in which preferring the longer log gets both parts wrong."""
    ((votes, winners),) = rng.choices(list(_ANSWER_TYPES), list(_ANSWER_TYPES.values()))
    for state in iter_term_ends(rng):
        ends = state.ends
        if len(list_winners(ends)) != winners:
            continue
        length_first = {name: (index, term) for name, (term, index) in ends.items()}
        length_only = {name: (index, 0) for name, (_, index) in ends.items()}
        if list_winners(ends) in (list_winners(length_first), list_winners(length_only)):
            continue
        for candidate in rng.sample(NAMES, len(NAMES)):
            voters = list_voters(ends, candidate)
            wrong = list_voters(length_first, candidate), list_voters(length_only, candidate)
            if len(voters) == votes and voters not in wrong:
                mistake = (
                    f"Preferring the longer log gives (a) {join_words(wrong[0])}, and (b) "
                    f"{join_words(list_winners(length_first))}. Length only breaks a tie in terms."
                )
                return _write_question(state, candidate, mistake)
    raise AssertionError("the runs never end")


def _write_question(state: TermEnd, candidate: str, mistake: str) -> KeyedQuestion:
    ends = state.ends
    term, index = ends[candidate]
    votes = join_words(f"{name} gets {len(list_voters(ends, name))}" for name in NAMES)
    return KeyedQuestion(
        "Leader election",
        "The five servers of a Raft group have just restarted with these logs, and none of them "
        "leads. One server becomes a candidate, in a term higher than any server has seen. No "
        "other server campaigns, and all messages arrive. Ignore the pre-vote.",
        state.draw({}),
        (
            Part(
                f"The candidate is {candidate}. Which servers vote for it? Include its own vote.",
                join_words(list_voters(ends, candidate)),
                f"The log of {candidate} ends with entry {index} of term {term}. A server refuses "
                "only if its own log ends in a later term, or in the same term at a higher index.",
            ),
            Part(
                "Suppose that any one of the five is that candidate. List all that would win.",
                join_words(list_winners(ends)),
                f"A winner needs three votes, including its own: {votes}.",
            ),
        ),
        mistake,
    )
