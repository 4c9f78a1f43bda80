"""After lesson 07: given a history, find a valid order, or say why there is none."""

from collections.abc import Sequence
from itertools import combinations, permutations, product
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
    is_valid = rng.choice((True, False))
    while True:
        # Only the arrangement of the prices read differs between the two types of answer, so
        # neither the bars nor the prices that occur are a clue.
        variants = _generate_variants(rng)
        valid = [(it, key) for it in variants if (key := _explain_valid(it))]
        invalid = [(it, key) for it in variants if valid and (key := _explain_invalid(it))]
        if valid and invalid:
            break
    calls, (answer, explanation, mistake) = rng.choice(valid if is_valid else invalid)
    prompt = (
        "Is this history linearizable? If so, list all six letters in a valid order. If not, "
        "explain why, and name the operations that contradict each other."
    )
    return KeyedQuestion(
        "Linearizability",
        f"Three clients share one price. It is {INITIAL_PRICE} at first, and only the two puts "
        "change it. Each bar runs from request to reply. A dashed bar, if there is one, is a put "
        "that never got a reply.",
        plain_history(calls),
        (Part(prompt, answer, explanation, lines=3),),
        mistake,
    )


def _generate_variants(rng: Random) -> list[_Calls]:
    """Return histories that differ only in which get returns which price."""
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
    read = [*_NEW_PRICES, *rng.choices((INITIAL_PRICE, *_NEW_PRICES), k=2)]
    return [
        [replace(it, price=next(prices)) if it.operation == "get" else it for it in calls]
        for prices in map(iter, sorted(set(permutations(read))))
    ]


def _explain_valid(calls: _Calls) -> _Key | None:
    orders = list(iter_linearizations(calls))
    by_request = tuple(sorted(calls, key=lambda call: call.began))
    by_reply = tuple(sorted(calls, key=lambda call: call.ended))
    if not 0 < len(orders) <= _MAX_ORDERS or by_request in orders or by_reply in orders:
        return None
    explanation = (
        "Each get returns the latest put before it, and operations that don't overlap keep their "
        "order. No other order is valid."
    )
    mistake = (
        f"Ordering the operations by their requests ({_spell(by_request)}) or replies, and "
        "answering no. An operation can take effect anywhere within its bar."
    )
    return f"Yes: {' or '.join(map(_spell, orders))}", explanation, mistake


def _explain_invalid(calls: _Calls) -> _Key | None:
    """Explain a history in which each get is possible by itself, and one contradiction exists."""
    puts = [call for call in calls if call.operation == "put"]
    gets = [call for call in calls if call.operation == "get"]
    if linearize(calls) or not all(linearize([*puts, get]) for get in gets):
        return None
    contradictions = [
        ". ".join(reasons)
        for one, other in combinations((INITIAL_PRICE, *_NEW_PRICES), 2)
        for reasons in product(_list_reasons(calls, one, other), _list_reasons(calls, other, one))
    ]
    if len(contradictions) != 1:
        return None
    explanation = (
        f"{contradictions[0]}, but no put restores a price. Any argument that finds this "
        "contradiction is right."
    )
    mistake = (
        "Checking each get by itself against the puts, and answering yes. One order must explain "
        "all gets together."
    )
    return "No", explanation, mistake


def _list_reasons(calls: _Calls, earlier: int, later: int) -> list[str]:
    """Return each observation which shows that the price was `earlier` before it was `later`."""
    if earlier == INITIAL_PRICE:
        return [f"The price starts at {INITIAL_PRICE}"]
    return [
        f"{one.name} ends before {other.name} begins, so the price went from {earlier} to {later}"
        for one, other in permutations(calls, 2)
        if (one.price, other.price) == (earlier, later) and one.ended < other.began
    ]


def _spell(order: _Calls) -> str:
    return "".join(call.name for call in order)
