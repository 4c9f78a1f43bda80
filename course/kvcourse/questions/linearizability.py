"""After lesson 07: given a history, find a valid order, or say why there is none."""

from collections.abc import Sequence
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
from kvcourse.questions.question import KeyedQuestion, Part

_CLIENTS, _NAMES, _NEW_PRICES = ("ann", "bo", "cy"), "ABCDEF", (12, 14)
_MAX_ORDERS = 4  # the key lists them all

_Calls: TypeAlias = Sequence[PriceCall]
_Key: TypeAlias = tuple[str, str, str]  # the answer, its explanation and the likely mistake


def generate_history_question(rng: Random) -> KeyedQuestion:
    """Return a question that can't be answered by sorting the calls, or by checking each get."""
    is_valid, returns_to_initial = rng.choice((True, False)), rng.choice((True, False))
    while True:
        # A valid and an invalid history share their bars, their prices and their first get, so
        # none of these is a clue.
        variants = _generate_variants(rng)
        invalid = [
            (it, key) for it in variants if (key := _explain_invalid(it, returns_to_initial))
        ]
        valid = [(it, key) for it in variants if invalid and (key := _explain_valid(it))]
        if valid:
            break
    calls, (answer, explanation, mistake) = rng.choice(valid if is_valid else invalid)
    dashed = " The dashed bar never got a reply." * any(it.ended == NOT_ANSWERED for it in calls)
    prompt = (
        "Is this history linearizable? If so, list all six letters in a valid order. If not, "
        "explain why, and name the operations that contradict each other."
    )
    return KeyedQuestion(
        "Linearizability",
        f"Three clients share one price. It is {INITIAL_PRICE} at first, and only the two puts "
        f"change it. Each bar runs from request to reply.{dashed}",
        plain_history(calls),
        (Part(prompt, answer, explanation, lines=3),),
        mistake,
    )


def _generate_variants(rng: Random) -> list[_Calls]:
    """Return histories that differ only in which of the later gets returns which price."""
    times = rng.sample(range(1, 13), 12)
    times = [time for first in (0, 4, 8) for time in sorted(times[first : first + 4])]
    spans = list(zip(times[::2], times[1::2], strict=True))
    if any(ended - began < 2 for began, ended in spans):
        return []  # too short for a label
    calls = [
        PriceCall(_CLIENTS[position // 2], "get", 0, *span, name=_NAMES[position])
        for position, span in enumerate(spans)
    ]
    for position, price in zip(rng.sample(range(6), 2), _NEW_PRICES, strict=True):
        calls[position] = replace(calls[position], operation="put", price=price)
    position = rng.choice((1, 3, 5))  # a client's last call
    if calls[position].operation == "put" and calls[position].began < 9:  # its label is longer
        calls[position] = replace(calls[position], ended=NOT_ANSWERED)
    # Both puts are read, so every valid order includes a put that got no reply.
    read = rng.sample([*_NEW_PRICES, *rng.choices((INITIAL_PRICE, *_NEW_PRICES), k=2)], 4)
    gets = sorted((it for it in calls if it.operation == "get"), key=lambda call: call.began)
    arrangements = dict.fromkeys((read[0], *rest) for rest in permutations(read[1:]))
    return [
        [replace(it, price=prices[gets.index(it)]) if it in gets else it for it in calls]
        for prices in arrangements
    ]


def _explain_valid(calls: _Calls) -> _Key | None:
    orders = list(iter_linearizations(calls))
    by_request = tuple(sorted(calls, key=lambda call: call.began))
    by_reply = tuple(sorted(calls, key=lambda call: call.ended))
    if not 0 < len(orders) <= _MAX_ORDERS or by_request in orders or by_reply in orders:
        return None
    explanation = (
        f"Each get returns the price of the latest put before it, or {INITIAL_PRICE} if there is "
        "none, and operations that don't overlap keep their order. No other order is valid."
    )
    mistake = (
        f"Ordering the operations by their requests ({_spell(by_request)}) or replies, and "
        "answering no. An operation can take effect anywhere within its bar."
    )
    return f"Yes: {' or '.join(map(_spell, orders))}", explanation, mistake


def _explain_invalid(calls: _Calls, returns_to_initial: bool) -> _Key | None:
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
    if len(contradictions) != 1 or bool(to_initial) != returns_to_initial:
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
    mistake = (
        "Checking each get by itself against the puts, and answering yes. One order must explain "
        "all gets together."
    )
    return "No", explanation, mistake


def _spell(order: _Calls) -> str:
    return "".join(call.name for call in order)
