from tests.support.wrong_answers import wrong_answer


@wrong_answer(hint="squares")
def double_square(number):
    return number**2


@wrong_answer(hint="returns_none")
def double_nothing(number):
    return None


@wrong_answer(hint="")
def double_negative(number):
    return -number
