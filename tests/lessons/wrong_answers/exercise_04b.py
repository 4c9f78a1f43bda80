"""Wrong answers to exercise 04b."""

from tests.support.wrong_answers import edit_solution, wrong_answer


def _is_up_to_date(me, request):
    return (request.last_term, request.last_index) >= (me.last_term, me.last_index)


def _voted_for_another(me, request):
    return request.term == me.term and me.voted_for not in ("", request.sender)


@wrong_answer(hint="votes_twice")
def can_grant_vote_always(me, request):
    return True


_VOTES: dict[int, str] = {}


@wrong_answer(hint="vote_not_persisted")
def can_grant_vote_global_state(me, request):
    if not _is_up_to_date(me, request):
        return False
    return _VOTES.setdefault(request.term, request.sender) == request.sender


@wrong_answer(hint="prefers_longer_log")
def can_grant_vote_prefers_longer_log(me, request):
    return not _voted_for_another(me, request) and request.last_index >= me.last_index


@wrong_answer(hint="ignores_candidate_log")
def can_grant_vote_ignores_candidate_log(me, request):
    return not _voted_for_another(me, request)


@wrong_answer(hint="ignores_log_length")
def can_grant_vote_ignores_log_length(me, request):
    return not _voted_for_another(me, request) and request.last_term >= me.last_term


@wrong_answer(hint="denies_valid_candidate")
def can_grant_vote_never(me, request):
    return False


@wrong_answer(hint="denies_repeated_request")
def can_grant_vote_denies_repeated_request(me, request):
    if request.term == me.term and me.voted_for:
        return False
    return _is_up_to_date(me, request)


@wrong_answer(hint="keeps_vote_across_terms")
def can_grant_vote_keeps_old_vote(me, request):
    return me.voted_for in ("", request.sender) and _is_up_to_date(me, request)


@wrong_answer(hint="ignores_log_length")
def can_grant_vote_compared_as_text(me, request):
    voter_log = f"{me.last_term}.{me.last_index}"
    candidate_log = f"{request.last_term}.{request.last_index}"
    return not _voted_for_another(me, request) and candidate_log >= voter_log


@wrong_answer(hint="prefers_longer_log")
def can_grant_vote_term_and_index_added(me, request):
    voter_log = me.last_term + me.last_index
    candidate_log = request.last_term + request.last_index
    return not _voted_for_another(me, request) and candidate_log >= voter_log


@wrong_answer(hint="pre_vote_ignores_log")
def can_grant_vote_skips_log_check_in_later_term(me, request):
    return request.term > me.term or (
        not _voted_for_another(me, request) and _is_up_to_date(me, request)
    )


@wrong_answer(hint="async")
async def can_grant_vote_returns_coroutine(me, request):
    return not _voted_for_another(me, request) and _is_up_to_date(me, request)


@wrong_answer(hint="pre_vote_ignores_log")
def can_grant_vote_trusts_earlier_choice(me, request):
    is_eligible = not _voted_for_another(me, request) and _is_up_to_date(me, request)
    return me.voted_for == request.sender or is_eligible


can_grant_vote_compares_current_term = edit_solution(
    "04b", "ignores_candidate_log", "(request.last_term,", "(request.term,"
)
