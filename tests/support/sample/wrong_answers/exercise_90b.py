from tests.support.wrong_answers import wrong_answer


@wrong_answer(hint="not_inverse", part="back")
def back_no_way_back(number):
    return number
