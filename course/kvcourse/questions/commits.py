"""After lesson 05: what does the leader commit, and which entries can still be overwritten?

Ignoring the own-term rule matters only while the commit index must stay, and that answer alone
could be guessed. So a question asks about three moments, and the index stays at the first one,
two or all three.
"""

from collections.abc import Sequence
from itertools import combinations
from random import Random
from statistics import median_low

from kvcourse.questions.log_picture import draw_logs
from kvcourse.questions.question import KeyedQuestion, Part, join_words
from kvcourse.questions.raft_runs import (
    MAX_STRICT_TERMS,
    LeaderView,
    TermEnd,
    iter_term_ends,
    list_winners,
    read_ends,
)

# At how many moments the commit index stays, and which entries above it can be overwritten.
_ANSWER_TYPES = {
    **{(stays, at_risk): 2 for stays in (1, 2) for at_risk in ("none", "some", "all")},
    (3, "even one that a majority has confirmed"): 5,  # Figure 8
    (3, "some"): 1,
}


def generate_commit_question(rng: Random) -> KeyedQuestion:
    """Return a question in which ignoring the own-term rule gives a wrong answer."""
    ((stays, at_risk),) = rng.choices(list(_ANSWER_TYPES), list(_ANSWER_TYPES.values()))
    for attempt, state in enumerate(iter_term_ends(rng)):
        old_commit, now = state.views[0].commit, state.views[-1]
        earlier = [view for view in state.views[:-1] if median_low(view.matches) > old_commit]
        choices = [
            (*pair, now)
            for pair in combinations(earlier, 2)
            if sum(view.commit == old_commit for view in (*pair, now)) == stays
        ]
        if choices and (_classify_risk(state) == at_risk or attempt > MAX_STRICT_TERMS):
            return _write_question(state, rng.choice(choices))
    raise AssertionError("the runs never end")


def _classify_risk(state: TermEnd) -> str:
    safe, now = _count_safe(state), state.views[-1]
    if safe < median_low(now.matches):
        return "even one that a majority has confirmed"
    return {now.commit: "all", len(state.logs[state.leader]): "none"}.get(safe, "some")


def _count_shared(state: TermEnd, name: str) -> int:
    """Return how many of the leader's entries a server has. By log matching, they are a prefix."""
    return sum(a == b for a, b in zip(state.logs[name], state.logs[state.leader], strict=False))


def _count_safe(state: TermEnd) -> int:
    """Return how many of the leader's entries every possible winner of the next election has."""
    return min(_count_shared(state, name) for name in list_winners(read_ends(state.logs)))


def _write_question(state: TermEnd, views: Sequence[LeaderView]) -> KeyedQuestion:
    leader, log = state.leader, state.logs[state.leader]
    confirmed = [median_low(view.matches) for view in views]
    entries = [f"{index} (t{log[index - 1]})" for index in confirmed]
    first, then, now = (str(view.matches).replace(" ", "\N{NO-BREAK SPACE}") for view in views)
    commits = Part(
        f"The match indexes that {leader} has for n1 to n5 were first {first}, then {then}, and "
        f"are now {now}. What is its commit index at each of these three moments?",
        ", ".join(str(view.commit) for view in views),
        f"The last entry that a majority has confirmed is first {entries[0]}, then {entries[1]}, "
        f"and now {entries[2]}. Only an entry of term {log[-1]} advances the commit index.",
    )
    mistake = f"Ignoring the own-term rule gives (a) {', '.join(map(str, confirmed))}."
    safe = _count_safe(state)
    if safe < confirmed[-1]:
        mistake += f" In (b), entry {safe + 1} is on a majority, but that doesn't make it safe."
    elif safe > views[-1].commit:
        mistake += f" In (b), entry {safe} is above the commit index, but every winner has it."
    return KeyedQuestion(
        "Commit",
        f"In a Raft group of five servers, {leader} leads term {log[-1]}, the highest so far. When "
        f"it was elected, its commit index was {state.views[0].commit}. The picture shows the logs "
        "on disk now. Messages and replies may have been lost, and none is in flight. A "
        "follower's match index is 0 until it confirms an entry, and the leader's own is its last "
        "index.",
        draw_logs(state.logs, leader),
        (commits, _ask_about_overwriting(state, safe)),
        mistake,
    )


def _ask_about_overwriting(state: TermEnd, safe: int) -> Part:
    leader, winners = state.leader, list_winners(read_ends(state.logs))
    at_risk = range(safe + 1, len(state.logs[leader]) + 1)
    explanation = (
        f"The logs that are up to date enough for three votes are those of {join_words(winners)}, "
        f"and they all match the leader's up to index {safe}."
    )
    if at_risk:
        rival = next(name for name in winners if _count_shared(state, name) == safe)
        explanation += (
            f" At index {safe + 1}, {rival} has another entry or none, so as leader it would "
            "overwrite or truncate everything from there on."
        )
    return Part(
        f"Now {leader} restarts before it sends anything more, and any server may campaign. Which "
        f"entries in the log of {leader} could the next leader overwrite or truncate? Write all "
        "their indexes, or “none”.",
        join_words(at_risk),
        explanation,
    )
