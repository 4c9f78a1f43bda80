"""Wrong answers to exercise x3c."""

from functools import partial

from tests.support.wrong_answers import edit_solution, wrong_answer

edit = partial(edit_solution, "x3c")
HAS_QUORUM = "confirmations > len(confirmed) // 2"
RESULT = f"is_term_committed and {HAS_QUORUM}"

may_serve_read_always = edit("trusts_own_leadership", RESULT, "True")
may_serve_read_returns_count = edit("wrong_return_type", RESULT, "confirmations")
may_serve_read_ignores_term = edit("serves_before_own_commit", RESULT, HAS_QUORUM)

may_serve_read_counts_any_earlier_round = edit("counts_earlier_round", ">= read_round", "> 0")
may_serve_read_ignores_later_rounds = edit("ignores_later_round", ">= read_round", "== read_round")
may_serve_read_needs_a_later_round = edit(
    "refuses_unanimous_round", ">= read_round", "> read_round"
)

may_serve_read_requires_all_voters = edit(
    "waits_for_all_replicas", HAS_QUORUM, "confirmations == len(confirmed)"
)
may_serve_read_accepts_half = edit(
    "treats_half_as_majority", HAS_QUORUM, "2 * confirmations >= len(confirmed)"
)
may_serve_read_needs_only_one_follower = edit(
    "serves_on_minority", HAS_QUORUM, "confirmations >= 2"
)


@wrong_answer(hint="miscounts_mixed_rounds")
def may_serve_read_assumes_leader_is_listed_first(confirmed, read_round, is_term_committed):
    followers = sum(number >= read_round for number in confirmed[1:])
    return is_term_committed and 1 + followers > len(confirmed) // 2
