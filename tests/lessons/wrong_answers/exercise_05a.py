"""Wrong answers to exercise 05a."""

from tests.support.wrong_answers import wrong_answer


def _commit_if_own_term(majority_index, log, term, commit):
    return (
        majority_index if majority_index > commit and log.term(majority_index) == term else commit
    )


@wrong_answer(hint="waits_beyond_majority")
def advance_commit_requires_all_voters(matches, log, term, commit):
    return _commit_if_own_term(min(matches), log, term, commit)


@wrong_answer(hint="commits_on_append")
def advance_commit_on_leader_append(matches, log, term, commit):
    return _commit_if_own_term(max(matches), log, term, commit)


@wrong_answer(hint="commits_on_minority")
def advance_commit_one_less_than_a_majority(matches, log, term, commit):
    position = max(0, len(matches) // 2 - 1)
    return _commit_if_own_term(sorted(matches, reverse=True)[position], log, term, commit)


@wrong_answer(hint="treats_half_as_majority")
def advance_commit_accepts_half(matches, log, term, commit):
    return _commit_if_own_term(sorted(matches)[len(matches) // 2], log, term, commit)


@wrong_answer(hint="commits_old_term_entry")
def advance_commit_any_term(matches, log, term, commit):
    return max(commit, sorted(matches, reverse=True)[len(matches) // 2])


@wrong_answer(hint="blocked_by_old_term_entry")
def advance_commit_checks_next_entry_term(matches, log, term, commit):
    majority_index = sorted(matches, reverse=True)[len(matches) // 2]
    return majority_index if majority_index > commit and log.term(commit + 1) == term else commit


@wrong_answer(hint="waits_for_newest_entry")
def advance_commit_waits_for_newest_entry(matches, log, term, commit):
    replica_count = sum(match >= log.last_index for match in matches)
    return log.last_index if 2 * replica_count > len(matches) and log.last_term == term else commit


@wrong_answer(hint="commit_index_decreases")
def advance_commit_resets_to_zero(matches, log, term, commit):
    majority_index = sorted(matches, reverse=True)[len(matches) // 2]
    return majority_index if log.term(majority_index) == term else 0


@wrong_answer(hint="wrong_return_type")
def advance_commit_returns_none(matches, log, term, commit):
    majority_index = sorted(matches, reverse=True)[len(matches) // 2]
    if majority_index > commit and log.term(majority_index) == term:
        return majority_index
    return None


@wrong_answer(hint="misses_highest_index")
def advance_commit_counts_only_equal_matches(matches, log, term, commit):
    shared = [match for match in matches if 2 * matches.count(match) > len(matches)]
    return _commit_if_own_term(max(shared, default=0), log, term, commit)
