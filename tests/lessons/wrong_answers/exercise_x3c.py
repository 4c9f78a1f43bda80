"""Wrong answers to exercise x3c."""

from tests.support.wrong_answers import wrong_answer


@wrong_answer(hint="trusts_own_leadership")
def may_serve_read_always(confirmed, read_round, is_term_committed):
    return True


@wrong_answer(hint="counts_earlier_round")
def may_serve_read_counts_any_earlier_round(confirmed, read_round, is_term_committed):
    return is_term_committed and sum(number > 0 for number in confirmed) > len(confirmed) // 2


@wrong_answer(hint="waits_for_all_replicas")
def may_serve_read_requires_all_voters(confirmed, read_round, is_term_committed):
    return is_term_committed and min(confirmed) >= read_round


@wrong_answer(hint="treats_half_as_majority")
def may_serve_read_accepts_half(confirmed, read_round, is_term_committed):
    return is_term_committed and 2 * sum(n >= read_round for n in confirmed) >= len(confirmed)


@wrong_answer(hint="serves_on_minority")
def may_serve_read_needs_only_one_follower(confirmed, read_round, is_term_committed):
    return is_term_committed and sum(number >= read_round for number in confirmed) >= 2


@wrong_answer(hint="ignores_later_round")
def may_serve_read_ignores_later_rounds(confirmed, read_round, is_term_committed):
    return is_term_committed and sum(n == read_round for n in confirmed) > len(confirmed) // 2


@wrong_answer(hint="serves_before_own_commit")
def may_serve_read_ignores_term(confirmed, read_round, is_term_committed):
    return sum(number >= read_round for number in confirmed) > len(confirmed) // 2


@wrong_answer(hint="wrong_return_type")
def may_serve_read_returns_count(confirmed, read_round, is_term_committed):
    return sum(number >= read_round for number in confirmed)


@wrong_answer(hint="miscounts_mixed_rounds")
def may_serve_read_assumes_leader_is_listed_first(confirmed, read_round, is_term_committed):
    followers = sum(number >= read_round for number in confirmed[1:])
    return is_term_committed and 1 + followers > len(confirmed) // 2
