"""After lesson 07: given a history, find a valid order, or say why there is none."""

from collections.abc import Iterator, Sequence
from itertools import combinations, permutations
from random import Random
from typing import TypeAlias

from msgspec.structs import replace

from kvcourse.exercises.lesson07_reads.histories import (
    INITIAL_PRICE,
    NOT_ANSWERED,
    PriceCall,
    iter_linearizations,
    linearize,
    plain_history,
)
from kvcourse.questions.question import KeyedQuestion, Kind, Part, join_words

_CLIENTS, _NAMES, _NEW_PRICES = ("ann", "bo", "cy", "di"), "ABCDEFG", (12, 14, 16)
_TWO_ORDERS, _FIRST_PRICE = "two conflicting orders", "a return to the first price"
_MAX_ORDERS = 6  # the key lists them all

_Calls: TypeAlias = Sequence[PriceCall]
_Key: TypeAlias = tuple[str, str, str]  # a part's answer, explanation and likely mistake


def _search(rng: Random, level: str) -> Iterator[KeyedQuestion | None]:
    """Yield questions that can't be answered by sorting the calls, or by checking each get."""
    is_valid, is_unanswered_read = rng.choice((True, False)), rng.choice((True, False))
    while True:
        # A valid and an invalid history share their bars, their prices and their first get, so
        # none of these is a clue.
        variants = _generate_variants(rng, is_unanswered_read)
        valid = [(it, keys) for it in variants if (keys := _explain_valid(it))]
        invalid = [(it, keys) for it in variants if valid and (keys := _explain_invalid(it, level))]
        yield _write_question(*rng.choice(valid if is_valid else invalid)) if invalid else None


def _write_question(calls: _Calls, keys: tuple[_Key, _Key]) -> KeyedQuestion:
    prompt = (
        "If so, list the letters in a valid order; you may omit a put that need not have taken "
        "effect. If not, name the operations that contradict each other, and explain why."
    )
    return KeyedQuestion(
        "Linearizability",
        f"Four clients share one price. It is {INITIAL_PRICE} at first, and only the three puts "
        "can change it. Each bar runs from request to reply. The dashed bar never got a reply.",
        plain_history(calls),
        (
            Part("Is this history linearizable?", *keys[0], points=1),
            Part(prompt, *keys[1], points=3, lines=2),
        ),
    )


def _generate_variants(rng: Random, is_unanswered_read: bool) -> list[_Calls]:
    """Return histories that differ only in which of the later gets returns which price."""
    times = list(range(1, 14))
    sent = times.pop(rng.randrange(7))  # the put without a reply
    rng.shuffle(times)
    times = [time for first in (0, 4, 8) for time in sorted(times[first : first + 4])]
    spans = list(zip(times[::2], times[1::2], strict=True))
    if any(ended - began < 2 for began, ended in spans):
        return []  # too short for a label
    calls = [
        PriceCall(_CLIENTS[position // 2], "get", 0, *span, name=_NAMES[position])
        for position, span in enumerate([*spans, (sent, NOT_ANSWERED)])
    ]
    prices = rng.sample(_NEW_PRICES, 3)
    for position, price in zip((*rng.sample(range(6), 2), 6), prices, strict=True):
        calls[position] = replace(calls[position], operation="put", price=price)
    seen = prices[1:] if is_unanswered_read else prices[:2]  # always two, to be equally hard
    read = rng.sample([*seen, *rng.choices((INITIAL_PRICE, *seen), k=2)], 4)
    gets = sorted((it for it in calls if it.operation == "get"), key=lambda call: call.began)
    arrangements = dict.fromkeys((read[0], *rest) for rest in permutations(read[1:]))
    return [
        [replace(it, price=results[gets.index(it)]) if it in gets else it for it in calls]
        for results in arrangements
    ]


def _explain_valid(calls: _Calls) -> tuple[_Key, _Key] | None:
    *answered, unanswered = calls
    # An order may also end with the put that has no reply, which the search then omits.
    orders = list(iter_linearizations(calls))
    shortest = [order for order in orders if len(order) == min(map(len, orders))]
    if not orders or len(orders) > _MAX_ORDERS:
        return None
    by_request = tuple(sorted(shortest[0], key=lambda call: call.began))
    by_reply = tuple(sorted(shortest[0], key=lambda call: call.ended))
    at_once = replace(unanswered, ended=unanswered.began + 0.5)
    if by_request in orders or by_reply in orders or linearize([*answered, at_once]):
        return None
    explanation = (
        f"Each get returns the price of the latest put before it, or {INITIAL_PRICE} if there is "
        "none, and operations that don't overlap keep their order. "
    )
    if unanswered not in shortest[0]:
        longer = [it for it in orders if unanswered in it] + [(*it, unanswered) for it in shortest]
        explanation += (
            f"No get returns {unanswered.price}, so {unanswered.name} may never have taken effect. "
            f"With {unanswered.name}, accept {join_words(sorted(map(_spell, longer)), 'or')}. "
        )
    verdict = (
        "Yes",
        "An operation can take effect anywhere within its bar.",
        f"Assuming that {unanswered.name} takes effect as soon as it is sent gives no.",
    )
    return verdict, (
        join_words(map(_spell, shortest), "or"),
        f"{explanation}No other order is valid.",
        f"Ordering the operations by their requests gives {_spell(by_request)}.",
    )


def _explain_invalid(calls: _Calls, level: str) -> tuple[_Key, _Key] | None:
    """Explain a history with one contradiction, in which each get is possible by itself."""
    puts = [call for call in calls if call.operation == "put"]
    gets = [call for call in calls if call.operation == "get"]
    if linearize(calls) or not all(linearize([*puts, get]) for get in gets):
        return None
    steps = [(a, b) for a, b in permutations(calls, 2) if a.ended < b.began and a.price != b.price]
    to_initial = [[(a, b)] for a, b in steps if b.price == INITIAL_PRICE]
    back_and_forth = [
        [(a, b), (c, d)]
        for (a, b), (c, d) in combinations(steps, 2)
        if (a.price, b.price) == (d.price, c.price) and INITIAL_PRICE not in (a.price, b.price)
    ]
    contradictions = to_initial + back_and_forth
    if len(contradictions) != 1 or bool(to_initial) != (level == _FIRST_PRICE):
        return None
    evidence = ". ".join(
        f"{a.name} ({a.operation} {a.price}) ends before {b.name} ({b.operation} {b.price}) "
        f"begins, so the price is {a.price} and later {b.price}"
        for a, b in contradictions[0]
    )
    cause = "a price can't come back, because each is put only once"
    if to_initial:
        cause = f"the price can't return to {INITIAL_PRICE}, because no put writes that"
    explanation = (
        f"{evidence}. But {cause}. Any argument that shows this conflict is right, even if it "
        "also names other operations."
    )
    verdict = (
        "No",
        "One order must explain all gets together.",
        "Checking each get by itself against the puts gives yes.",
    )
    names = join_words(sorted({call.name for pair in contradictions[0] for call in pair}))
    mistake = "Showing only one of the two orders. Each is possible by itself."
    if to_initial:
        mistake = f"Naming only the get of {INITIAL_PRICE}, which is possible by itself."
    return verdict, (names, explanation, mistake)


def _spell(order: _Calls) -> str:
    return "".join(call.name for call in order)


KIND = Kind(_search, (_TWO_ORDERS,), max_attempts=100_000, practice_levels=(_FIRST_PRICE,))
