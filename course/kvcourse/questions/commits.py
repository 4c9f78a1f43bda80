"""After lesson 05: what does the leader commit, and which entries can still be overwritten?"""

from random import Random
from statistics import median_low

from kvcourse.questions.question import KeyedQuestion, Part, join_words
from kvcourse.questions.raft_runs import TermEnd, iter_term_ends, list_winners

# What the commit index does, and how many entries can be overwritten: 0, 1, or at least 2.
# Ignoring the own-term rule only matters if the index stays. If it always did, that could be
# guessed, so in the other questions it advances, but less far than the logs suggest.
_ANSWER_TYPES = {
    ("stays, as in Figure 8", 2): 3,
    ("stays", 0): 1,
    ("stays", 1): 1,
    ("advances", 0): 4,
    ("advances", 1): 4,
    ("advances", 2): 4,
}


def generate_commit_question(rng: Random) -> KeyedQuestion:
    """Return a question in which committing whatever a majority has gives a wrong answer."""
    (wanted,) = rng.choices(list(_ANSWER_TYPES), list(_ANSWER_TYPES.values()))
    states = iter_term_ends(rng, busy=0.7 if wanted[0] == "advances" else 0)
    return _write_question(next(state for state in states if _classify(state) == wanted))


def _classify(state: TermEnd) -> tuple[str, int] | None:
    log = state.logs[state.leader]
    if log.term(state.old_commit + 1) == log.last_term:
        return None  # Without an uncommitted entry of an earlier term, the type would be obvious.
    if min(state.matches.values()) > state.new_commit:
        return None  # The Raft paper also lets a leader commit an entry that every server has.
    advances = state.new_commit > state.old_commit
    on_majority = median_low((_count_shared(state) if advances else state.matches).values())
    if on_majority <= state.new_commit:
        return None
    safe = _count_safe(state)
    case = "advances" if advances else "stays, as in Figure 8" if safe < on_majority else "stays"
    return case, min(log.last_index - safe, 2)


def _count_shared(state: TermEnd) -> dict[str, int]:
    """Return how many of the leader's entries each server has. By log matching, it's a prefix."""
    entries = state.logs[state.leader].entries
    return {name: sum(it in entries for it in log.entries) for name, log in state.logs.items()}


def _count_safe(state: TermEnd) -> int:
    """Return how many of the leader's entries every possible winner of the next election has."""
    return min(_count_shared(state)[name] for name in list_winners(state.ends))


def _write_question(state: TermEnd) -> KeyedQuestion:
    leader, log = state.leader, state.logs[state.leader]
    notes = {name: f"match index {match}" for name, match in state.matches.items()}
    on_majority = median_low(state.matches.values())
    counted = f"The highest index that three match indexes reach is {on_majority}"
    if state.new_commit > state.old_commit:
        reason = (
            f"{counted}. That entry is from the leader's term, so it commits, together with all "
            "earlier ones."
        )
        mistake = (
            f"Counting the logs gives (a) {median_low(_count_shared(state).values())}. The leader "
            "can't see its followers' logs: it counts only what they have confirmed."
        )
    else:
        reason = (
            f"{counted}. That entry is from term {log.term(on_majority)}, not the leader's own, "
            "so the commit index stays."
        )
        mistake = (
            f"Ignoring the own-term rule gives (a) {on_majority}. An entry from an earlier term "
            "commits only together with one from the leader's term."
        )
    return KeyedQuestion(
        "Commit",
        f"In a Raft group of five servers, {leader} leads term {log.last_term}, the highest so "
        f"far. When it was elected, its commit index was {state.old_commit}. The picture shows "
        f"the logs on disk now, and the match index that {leader} has for each server (0 if that "
        "server has confirmed nothing). Messages may have been lost, and none is in flight.",
        state.draw(notes),
        (
            Part(
                f"By the commit rule, what is the commit index of {leader} now?",
                str(state.new_commit),
                reason,
            ),
            _ask_about_overwriting(state),
        ),
        mistake,
    )


def _ask_about_overwriting(state: TermEnd) -> Part:
    leader, safe, winners = state.leader, _count_safe(state), list_winners(state.ends)
    at_risk = range(safe + 1, state.logs[leader].last_index + 1)
    explanation = f"The servers that can win are {join_words(winners)}. Their logs all match that "
    explanation += f"of {leader} up to entry {safe}"
    if at_risk:
        rivals = [name for name in winners if _count_shared(state)[name] == safe]
        explanation += f", but {join_words(rivals)} would lead without its entry {safe + 1}"
    return Part(
        f"Now {leader} restarts before it sends anything more, and any server may campaign. Which "
        f"entries in the log of {leader} could the next leader overwrite or truncate? Write all "
        "their indexes, or “none”.",
        join_words(at_risk),
        f"{explanation}.",
    )
