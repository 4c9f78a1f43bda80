"""Wrong answers to exercise x3b."""

from functools import partial

from tests.support.wrong_answers import WrongAnswer, edit_solution

edit = partial(edit_solution, "x3b")
RESULT = "max(commit, *matches)"

at_append_waits_for_majority = edit(
    "waits_for_majority", RESULT, "sorted(matches, reverse=True)[len(matches) // 2]"
)
at_append_waits_for_one_follower = edit(
    "waits_for_one_follower", RESULT, "sorted(matches, reverse=True)[1]"
)
at_append_assumes_leader_is_listed_first = edit("assumes_leader_position", RESULT, "matches[0]")
at_append_assumes_leader_is_in_the_middle = edit("", RESULT, "matches[2]")
at_append_requires_all_voters = edit("waits_for_all_replicas", RESULT, "max(commit, min(matches))")
at_append_never_commits = edit("commits_too_little", RESULT, "commit")
at_append_commits_beyond_log = edit("commits_beyond_log", RESULT, "log.last_index + 1")
at_append_returns_list = edit("wrong_return_type", RESULT, "matches")
at_append_calls_property = edit("error", RESULT, "log.last_index()")

violated_two_voted = WrongAnswer(
    {"broken": "one vote per term", "truncation": "right"}, hint="blames_vote_rule", part="violated"
)
violated_earlier_term = WrongAnswer(
    {"broken": "own-term commit", "truncation": "right"}, hint="blames_term_rule", part="violated"
)
violated_no_match = WrongAnswer(
    {"broken": "log matching", "truncation": "right"},
    hint="blames_log_matching",
    part="violated",
)
violated_kept = WrongAnswer(
    {"broken": "majority commit", "truncation": "wrong"},
    hint="blames_truncation",
    part="violated",
)
