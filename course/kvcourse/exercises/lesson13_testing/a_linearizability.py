"""Exercise 13a: check whether a short register history is linearizable.

Each handwritten history targets one mistake. Random histories follow, with kvcore's checker as
the oracle.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import combinations, pairwise, permutations
from random import Random

from kvcore.custom_code import from_numpy
from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, not_yet, passed, short_repr
from kvcore.sim.faults.operations import Operation
from kvcourse.exercises.lesson13_testing.registers import (
    draw_misjudged,
    format_history,
    is_linearizable,
    parse_history,
    random_history,
)

_RANDOM_COUNT = 25  # for each seed

_HANDWRITTEN = {  # hint key -> a history that exposes the mistake
    "mishandles_initial_value": """
        ann get nothing from 1 to 2
        ann put 1 from 3 to 4""",
    "accepts_overwritten_value": """
        ann put 1 from 1 to 2
        ann put 2 from 3 to 4
        ann get 1 from 5 to 6""",
    "fixes_concurrent_order": """
        ann put 1 from 1 to 6
        bo get nothing from 2 to 3
        bo get 1 from 4 to 5""",
    "treats_timeout_as_failure": """
        ann put 1 from 1 to 2
        bo put 2 from 3 unknown
        ann get 2 from 5 to 6""",
    "treats_timeout_as_success": """
        ann put 1 from 1 to 2
        bo put 2 from 3 unknown
        ann get 1 from 5 to 6""",
    "overlooks_delayed_put": """
        ann put 1 from 1 to 2
        bo put 2 from 3 unknown
        ann get 1 from 5 to 6
        ann get 2 from 7 to 8""",
    "accepts_reverted_value": """
        ann put 1 from 1 to 2
        bo put 2 from 3 unknown
        ann get 2 from 5 to 6
        ann get 1 from 7 to 8""",
    "ignores_real_time_order": """
        ann put 1 from 1 to 2
        ann put 2 from 3 to 4
        bo get 1 from 5 to 6""",
    "applies_rejected_put": """
        ann put 1 from 1 to 2
        bo put 2 from 3 to 4 refused
        ann get 2 from 5 to 6""",
    "checks_unanswered_get": """
        ann put 1 from 1 to 2
        bo get nothing from 3 unknown
        ann get 1 from 5 to 6""",
    "allows_one_unanswered_put": """
        bo put 1 from 1 unknown
        cy put 2 from 2 unknown
        ann get 1 from 5 to 6
        ann get 2 from 7 to 8""",
    "applies_put_before_request": """
        ann get 1 from 1 to 2
        bo put 1 from 3 unknown""",
    "rejects_empty_history": """
        ann put 1 from 1 to 2 refused
        bo get nothing from 3 unknown""",
}


@exercise(
    "13a",
    names=("check_register",),
    seeds=4,
    hints=(
        "What would convince you that a single register returned these results?",
        "Try every order of the operations, with and without each timed-out put. An order is valid if no operation precedes one that ended before it began, and every get returns the latest put.",
        "for count in range(len(unanswered) + 1): for extra in combinations(unanswered, count): for order in permutations([*answered, *extra]): if the order is valid, return True. At the end return False.",
    ),
    wrong={
        "mishandles_initial_value": "Nothing has been put yet. What does a get return then?",
        "accepts_overwritten_value": "This value was put earlier. What had the same client put by the time the get began?",
        "treats_timeout_as_failure": "Bo's put timed out. Does that mean it was not applied? Look at what Ann read.",
        "treats_timeout_as_success": "Bo's put timed out. Does that mean it was applied? Look at what Ann read.",
        "overlooks_delayed_put": "Bo's put has no end time. When can it take effect, if Ann read 1 and then 2?",
        "accepts_reverted_value": "Ann read 2, so Bo's put was applied. Which operation could have restored 1?",
        "fixes_concurrent_order": "These operations are concurrent. Must the one that starts or ends first take effect first?",
        "ignores_real_time_order": "Each client's own view is consistent, but Ann's second put was acked before Bo's get began. What may he read?",
        "applies_rejected_put": "The server rejected this put. Can any get return its value?",
        "checks_unanswered_get": "This get timed out, so its result is unknown. What does it prove?",
        "allows_one_unanswered_put": "Two puts timed out, and Ann read both values. How many timed-out puts can take effect?",
        "applies_put_before_request": "Ann read the value before Bo sent it. What is the earliest time that a put can take effect?",
        "rejects_empty_history": "No operation succeeded. Is there anything for an order to explain?",
        "wrong_return_type": "Return True or False.",
    },
    compare="One tries every permutation: 120 for 5 operations, 3,628,800 for 10. The other backtracks as soon as a prefix is invalid. kvcore's checker also backtracks, and caches the states that it has visited.",
)
def check(check_register: Callable[[Sequence[Operation]], object], seeds: Iterable[int]) -> Verdict:
    """Check the handwritten histories, then random ones for each seed."""
    for hint, text in _HANDWRITTEN.items():
        if (
            verdict := _compare_with_oracle(check_register, parse_history(text), None, hint)
        ) is not None:
            return verdict
    count = len(_HANDWRITTEN)
    for seed in seeds:
        rng = Random(seed)
        for _ in range(_RANDOM_COUNT):
            verdict = _compare_with_oracle(check_register, random_history(rng), seed, "")
            if verdict is not None:
                return verdict
            count += 1
    return passed(f"kvcore's checker agrees on all {count} histories")


def _compare_with_oracle(
    check_register: Callable[[Sequence[Operation]], object],
    operations: list[Operation],
    seed: int | None,
    hint: str,
) -> Verdict | None:
    """Return a failing verdict if the answer disagrees with kvcore's checker."""
    actual, expected = from_numpy(check_register(list(operations))), is_linearizable(operations)
    lines = format_history(operations)
    if not isinstance(actual, bool):
        return not_yet(
            f"check_register returned {short_repr(actual)}",
            "True or False",
            hint="wrong_return_type",
        )
    if actual == expected:
        return None
    return not_yet(
        f"{actual} for: {'; '.join(lines)}",
        f"{expected}: {'an order explains it' if expected else 'no order explains it'}",
        seed=seed,
        hint=hint,
        trace=lines,
        diagram=lambda: draw_misjudged(operations, expected=expected),
    )


# Solutions, which `reveal` prints.


@solution
def check_register_every_order(operations):
    """Try every order, with and without each timed-out put."""
    answered = [op for op in operations if op.result == "ok"]
    unanswered = [op for op in operations if op.result == "unknown" and op.kind == "put"]
    for count in range(len(unanswered) + 1):
        for extra in combinations(unanswered, count):
            if any(_is_valid_order(order) for order in permutations([*answered, *extra])):
                return True
    return False


def _is_valid_order(order):
    value = None
    for position, op in enumerate(order):
        if any(after.ended is not None and after.ended < op.began for after in order[position:]):
            return False
        if op.kind == "get" and op.value != value:
            return False
        value = op.value
    return True


@solution
def check_register_backtracking(operations):
    """Extend a valid prefix one operation at a time, and backtrack."""
    return _can_linearize(
        None,
        [
            op
            for op in operations
            if op.result == "ok" or (op.result == "unknown" and op.kind == "put")
        ],
    )


def _can_linearize(value, remaining):
    ends = [op.ended for op in remaining if op.ended is not None]
    if not ends:
        return True  # the remaining puts timed out, so they need not take effect
    return any(
        _can_linearize(op.value, [other for other in remaining if other is not op])
        for op in remaining
        if op.began < min(ends) and (op.kind == "put" or op.value == value)
    )


# Wrong answers, which test the check.


@wrong_answer(hint="rejects_empty_history")
def check_register_rejects_empty(operations):
    done = [op for op in operations if op.result == "ok"]
    return bool(done) and check_register_backtracking(operations)


@wrong_answer(hint="mishandles_initial_value")
def check_register_any_written_value(operations):
    put = {op.value for op in operations if op.kind == "put"}
    return all(op.value in put for op in operations if op.kind == "get")


@wrong_answer(hint="accepts_overwritten_value")
def check_register_any_written_value_or_none(operations):
    put = {op.value for op in operations if op.kind == "put"} | {None}
    return all(op.value in put for op in operations if op.kind == "get")


@wrong_answer(hint="accepts_overwritten_value")
def check_register_ignores_timestamps(operations):
    return any(_reads_are_valid(order) for order in _generate_orders(operations))


@wrong_answer(hint="treats_timeout_as_failure")
def check_register_treats_timeout_as_failure(operations):
    return any(
        _is_valid_order(order)
        for order in permutations([op for op in operations if op.result == "ok"])
    )


@wrong_answer(hint="treats_timeout_as_success")
def check_register_treats_timeout_as_success(operations):
    end_times = {op.number: op.ended or op.began + 1 for op in operations}
    done = [op for op in operations if op.result != "refused"]
    return any(
        _reads_are_valid(order) and _respects_end_times(order, end_times)
        for order in permutations(done)
    )


@wrong_answer(hint="overlooks_delayed_put")
def check_register_ignores_delayed_puts(operations):
    end_times = {op.number: op.ended or op.began + 1 for op in operations}
    return any(
        _reads_are_valid(order) and _respects_end_times(order, end_times)
        for order in _generate_orders(operations)
    )


@wrong_answer(hint="accepts_reverted_value")
def check_register_skips_unanswered_values(operations):
    unanswered = {op.value for op in operations if op.result == "unknown"}
    confirmed = [op for op in operations if op.result == "ok" and op.value not in unanswered]
    return any(_is_valid_order(order) for order in permutations(confirmed))


@wrong_answer(hint="fixes_concurrent_order")
def check_register_in_request_order(operations):
    unanswered = [op for op in operations if op.result == "unknown" and op.kind == "put"]
    return any(
        _reads_are_valid(order)
        for order in _generate_orders(operations)
        if all(
            earlier.began < other.began or earlier in unanswered
            for earlier, other in pairwise(order)
        )
    )


@wrong_answer(hint="ignores_real_time_order")
def check_register_per_client_order(operations):
    return any(
        _reads_are_valid(order)
        for order in _generate_orders(operations)
        if all(
            earlier.began < other.began or earlier.client != other.client
            for earlier, other in combinations(order, 2)
        )
    )


@wrong_answer(hint="applies_rejected_put")
def check_register_applies_rejected_puts(operations):
    answered = [op for op in operations if op.result != "unknown"]
    unanswered = [op for op in operations if op.result == "unknown" and op.kind == "put"]
    return any(
        _is_valid_order(order)
        for count in range(len(unanswered) + 1)
        for extra in combinations(unanswered, count)
        for order in permutations([*answered, *extra])
    )


@wrong_answer(hint="checks_unanswered_get")
def check_register_checks_unanswered_gets(operations):
    unanswered = [op for op in operations if op.result == "unknown" and op.kind == "put"]
    answered = [op for op in operations if op.result != "refused" and op not in unanswered]
    return any(
        _is_valid_order(order)
        for count in range(len(unanswered) + 1)
        for extra in combinations(unanswered, count)
        for order in permutations([*answered, *extra])
    )


@wrong_answer(hint="allows_one_unanswered_put")
def check_register_one_unanswered_put_at_most(operations):
    answered = [op for op in operations if op.result == "ok"]
    unanswered = [op for op in operations if op.result == "unknown" and op.kind == "put"]
    return any(
        _is_valid_order(order)
        for extra in ([], *([op] for op in unanswered))
        for order in permutations([*answered, *extra])
    )


@wrong_answer(hint="accepts_reverted_value")
def check_register_compares_only_neighbors(operations):
    return any(
        _reads_are_valid(order)
        for order in _generate_orders(operations)
        if all(
            after.ended is None or earlier.began < after.ended for earlier, after in pairwise(order)
        )
    )


@wrong_answer(hint="applies_put_before_request")
def check_register_applies_put_before_request(operations):
    return any(
        _reads_are_valid(order) and _respects_real_time([op for op in order if op.result == "ok"])
        for order in _generate_orders(operations)
    )


def _respects_real_time(order):
    return all(earlier.began < other.ended for earlier, other in combinations(order, 2))


@wrong_answer(hint="wrong_return_type")
def check_register_returns_count(operations):
    return sum(_is_valid_order(order) for order in _generate_orders(operations))


def _generate_orders(operations):
    answered = [op for op in operations if op.result == "ok"]
    unanswered = [op for op in operations if op.result == "unknown" and op.kind == "put"]
    for count in range(len(unanswered) + 1):
        for extra in combinations(unanswered, count):
            yield from permutations([*answered, *extra])


def _reads_are_valid(order):
    value = None
    for op in order:
        if op.kind == "get" and op.value != value:
            return False
        value = op.value
    return True


def _respects_end_times(order, end_times):
    return all(earlier.began < end_times[other.number] for earlier, other in combinations(order, 2))
