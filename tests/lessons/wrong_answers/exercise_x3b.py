"""Wrong answers to exercise x3b."""

from tests.support.wrong_answers import WrongAnswer, wrong_answer


@wrong_answer(hint="waits_for_majority", part="at_append")
def at_append_waits_for_majority(matches, log, term, commit):
    return sorted(matches, reverse=True)[len(matches) // 2]


@wrong_answer(hint="waits_for_one_follower", part="at_append")
def at_append_waits_for_one_follower(matches, log, term, commit):
    return sorted(matches, reverse=True)[1]


@wrong_answer(hint="assumes_leader_position", part="at_append")
def at_append_assumes_leader_is_listed_first(matches, log, term, commit):
    return matches[0]


@wrong_answer(hint="waits_for_all_replicas", part="at_append")
def at_append_requires_all_voters(matches, log, term, commit):
    return max(commit, min(matches))


@wrong_answer(hint="commits_too_little", part="at_append")
def at_append_never_commits(matches, log, term, commit):
    return commit


@wrong_answer(hint="commits_beyond_log", part="at_append")
def at_append_commits_beyond_log(matches, log, term, commit):
    return log.last_index + 1


@wrong_answer(hint="wrong_return_type", part="at_append")
def at_append_returns_list(matches, log, term, commit):
    return matches


@wrong_answer(hint="error", part="at_append")
def at_append_calls_property(matches, log, term, commit):
    return log.last_index()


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
