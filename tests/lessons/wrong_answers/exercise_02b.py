"""Wrong answers to exercise 02b."""

from kvcourse.exercises.lesson02_streams.b_predict_revisions import _LINES
from tests.support.wrong_answers import WrongAnswer


def _make_answer(*numbers):
    return dict(zip(_LINES, numbers, strict=True))


revisions_counter_per_key = WrongAnswer(_make_answer(1, 1, 2, 2, 3, 2, 1), hint="revision_per_key")
revisions_get_counts = WrongAnswer(_make_answer(2, 3, 4, 5, 6, 7, 1), hint="counts_reads")
revisions_delete_takes_no_number = WrongAnswer(
    _make_answer(2, 2, 3, 2, 4, 3, 1), hint="skips_delete_revision"
)
revisions_delete_resets_counter = WrongAnswer(
    _make_answer(2, 2, 3, 4, 1, 3, 1), hint="delete_resets_revision"
)
revisions_newest_of_the_bucket = WrongAnswer(
    _make_answer(2, 2, 3, 4, 5, 5, 1), hint="uses_bucket_revision"
)
revisions_counter_per_server = WrongAnswer(
    _make_answer(2, 2, 3, 4, 5, 3, 6), hint="revision_per_server"
)
