"""After lesson 05: what does the leader commit, and which entries can still be overwritten?

Once an entry of the leader's term has committed, the own-term rule no longer matters. So part (a)
asks about separate cases: in a sequence of moments, the first answer would always be the old index.
"""

from collections.abc import Iterator, Sequence
from random import Random
from statistics import median_low

from kvcore.raft.entry import Entry, EntryKind
from kvcore.raft.log import Log
from kvcore.raft.rules import advance_commit
from kvcourse.questions.log_picture import draw_logs
from kvcourse.questions.question import KeyedQuestion, Kind, Part, join_commas, join_words
from kvcourse.questions.raft_runs import (
    NAMES,
    TermEnd,
    iter_term_ends,
    list_voters,
    list_winners,
    read_ends,
)

_FIGURE_8, _SAFE_MAJORITY = "Figure 8", "the entries on a majority are safe"
_CASES = 3

_Matches = tuple[int, ...]


def _search(rng: Random, level: str) -> Iterator[KeyedQuestion | None]:
    """Yield questions in which ignoring the own-term rule gives a wrong answer."""
    stays = rng.choice((1, 1, 2))  # in how many cases the commit index does
    # In Figure 8, the safe entries are those on five servers or those on four. Both must occur.
    needs_five = level == _FIGURE_8 and rng.random() < 0.5
    for state in iter_term_ends(rng):
        safe = _count_safe(state)
        on_five, on_four, *_ = sorted(_count_shared(state, name) for name in NAMES)
        is_suitable = (
            (safe < on_four if needs_five else safe > max(on_five, state.commit))
            and safe < len(state.logs[state.leader])
            and (safe < _count_on_majority(state)) == (level == _FIGURE_8)
            and any(_count_shared(state, name) < len(state.logs[name]) for name in NAMES)  # a rival
            and (cases := _draw_cases(state, stays, rng))
        )
        yield _write_question(state, cases) if is_suitable else None


def _draw_cases(state: TermEnd, stays: int, rng: Random) -> list[_Matches]:
    """Return match indexes that the leader could reach, with different indexes on a majority."""
    last = len(state.logs[state.leader])
    by_majority: dict[int, _Matches] = {}
    for _ in range(30):
        matches = {name: rng.randint(_count_shared(state, name), last) for name in NAMES}
        # Not all five, because the Raft paper also lets a leader commit what every server has.
        silent = rng.sample([name for name in NAMES if name != state.leader], rng.choice((1, 2)))
        case = tuple(0 if name in silent else matches[name] for name in NAMES)
        by_majority[median_low(case)] = case
    above = [case for index, case in by_majority.items() if index > state.commit]
    staying = [case for case in above if _compute_commit(state, case) == state.commit]
    advancing = [case for case in above if case not in staying]
    if len(staying) < stays or len(advancing) < 2:  # with one, it would be the last index
        return []
    return rng.sample(rng.sample(staying, stays) + rng.sample(advancing, _CASES - stays), _CASES)


def _compute_commit(state: TermEnd, matches: _Matches) -> int:
    terms = state.logs[state.leader]
    entries = tuple(Entry(n, term, EntryKind.NOOP, b"") for n, term in enumerate(terms, 1))
    return advance_commit(matches, Log(entries=entries), terms[-1], state.commit)


def _count_shared(state: TermEnd, name: str) -> int:
    """Return how many of the leader's entries a server has. By log matching, they are a prefix."""
    return sum(a == b for a, b in zip(state.logs[name], state.logs[state.leader], strict=False))


def _count_on_majority(state: TermEnd) -> int:
    return median_low(_count_shared(state, name) for name in NAMES)


def _count_safe(state: TermEnd) -> int:
    """Return how many of the leader's entries every possible winner of the next election has."""
    return min(_count_shared(state, name) for name in list_winners(read_ends(state.logs)))


def _write_question(state: TermEnd, cases: Sequence[_Matches]) -> KeyedQuestion:
    leader, log = state.leader, state.logs[state.leader]
    confirmed = [median_low(case) for case in cases]
    listed = "".join(f"Case {n}: {join_commas(case)}\n" for n, case in enumerate(cases, 1))
    commits = Part(
        f"Suppose that {leader} goes on replicating. These are three separate cases of its later "
        f"match indexes, for n1 to n5.\n{listed}What is its commit index in each case?",
        join_commas(_compute_commit(state, case) for case in cases),
        "The last entries that a majority has confirmed are "
        f"{join_words(f'{index} (t{log[index - 1]})' for index in confirmed)}. "
        f"Only an entry of term {log[-1]} advances the commit index.",
        f"Ignoring the own-term rule gives {join_commas(confirmed)}.",
        points=3,
    )
    return KeyedQuestion(
        "Commit",
        f"In a Raft group of five servers, {leader} leads term {log[-1]}, the highest so far. When "
        f"it was elected, its commit index was {state.commit}, and it still is. The picture shows "
        "the logs on disk now. Messages and replies can be lost, and none is in flight. A "
        "follower's match index is 0 until it confirms an entry, and the leader's own is its last "
        "index.",
        draw_logs(state.logs, leader),
        (commits, _ask_about_overwriting(state)),
    )


def _ask_about_overwriting(state: TermEnd) -> Part:
    leader, log, ends = state.leader, state.logs[state.leader], read_ends(state.logs)
    safe, copied, winners = _count_safe(state), _count_on_majority(state), list_winners(ends)
    votes = join_words(f"{name} would get {len(list_voters(ends, name))}" for name in NAMES)
    rival = next(name for name in winners if _count_shared(state, name) == safe)
    terms = state.logs[rival][safe:]
    held = f"an entry of term {terms[0]}" if terms else "no entry"
    explanation = (
        f"The next leader needs three votes: {votes}. So only {join_words(winners)} can win, and "
        f"they all match the log of {leader} up to index {safe}. {rival} can win with the votes of "
        f"{join_words(list_voters(ends, rival))}. It has {held} at index {safe + 1}, so it would "
        "replace everything from there on."
    )
    if safe < copied:
        mistake = (
            f"Counting copies gives {join_words(range(copied + 1, len(log) + 1))}. "
            f"A majority has the log up to index {copied}, but that doesn't make it safe."
        )
    else:
        uncommitted = join_words(range(state.commit + 1, len(log) + 1))
        mistake = f"Listing everything above the commit index gives {uncommitted}."
    return Part(
        f"Suppose instead that {leader} restarts now, with the logs as in the picture, and that "
        f"any server may campaign. Which entries in the log of {leader} could the next leader "
        "overwrite or truncate? Write all their indexes.",
        join_words(range(safe + 1, len(log) + 1)),
        explanation,
        mistake,
        points=3,
    )


KIND = Kind(_search, (_FIGURE_8,), max_attempts=25_000, practice_levels=(_SAFE_MAJORITY,))
