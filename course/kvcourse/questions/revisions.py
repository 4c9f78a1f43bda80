"""After lesson 03: which of several interleaved writes does compare-and-set reject?"""

from collections.abc import Iterator, Sequence
from functools import partial
from random import Random

from kvcourse.questions.calls import (
    REJECTED,
    Call,
    Mistake,
    Result,
    describe_mistakes,
    predict_calls,
    simulate_calls,
)
from kvcourse.questions.question import (
    STEP_NAMES,
    KeyedQuestion,
    Kind,
    Part,
    join_commas,
    join_words,
    tabulate_steps,
)

_HISTORY, _CLIENTS = 64, ("Ann", "Bo", "Cy")
_TIMEOUT, _SAME_VALUE = "an update times out", "a put repeats the value"
# Each of these changes the answer to (a), as does the one that belongs to the level.
_MISTAKES = (
    Mistake.ANY_KEY_CONFLICTS,
    Mistake.NUMBERED_REJECTIONS,
    Mistake.REVISIONS_PER_KEY,
    Mistake.NO_COMPARISON,
)
# Which of the three updates are rejected; each is in half of these. By chance, the first rarely is.
_REJECTIONS = ({2}, {1}, {1}, {0, 2}, {0, 2}, {0, 1})


def _search(rng: Random, level: str) -> Iterator[KeyedQuestion | None]:
    wanted = rng.choice(_REJECTIONS)
    # Only the update that timed out can cause a rejection of the first.
    timeout = Mistake.TIMEOUT_FAILS if 0 in wanted else Mistake.TIMEOUT_SUCCEEDS
    mistakes = (timeout if level == _TIMEOUT else Mistake.COMPARED_VALUES, *_MISTAKES)
    while True:
        calls = _draw_calls(rng, level)
        replies = predict_calls(calls, _HISTORY).replies
        updates = [step for step in _list_asked(calls) if calls[step].op == "update"]
        rejected = {n for n, step in enumerate(updates) if replies[step] == REJECTED}
        yield _write_question(calls, mistakes) if rejected == wanted else None


def _draw_calls(rng: Random, level: str) -> list[Call]:
    """Return the bucket's first write, followed by the steps."""
    first, second, third = rng.sample(_CLIENTS, 3)
    amounts = rng.sample((1, 2, 5, 10, 20), 4)

    def add(client: str, op: str = "update", *, times_out: bool = False) -> list[Call]:
        amount = amounts.pop() if op == "update" else 0
        write = Call(op, "hits", amount, client, is_relative=True, times_out=times_out)
        return [Call("get", "hits", client=client), write]

    programs = [
        add(first) + add(first),
        add(second),
        add(third, times_out=True) if level == _TIMEOUT else add(third, "put"),
        *(
            [Call(op, "mode", value, rng.choice(_CLIENTS))]
            for op, value in zip(("put", "create"), rng.sample(range(1, 10), 2), strict=True)
        ),
    ]
    turns = [program for program in programs for _ in program]
    start = Call("put", "hits", rng.randrange(100, 1000, 100))
    return [start, *(program.pop(0) for program in rng.sample(turns, len(turns)))]


def _list_asked(calls: Sequence[Call]) -> list[int]:
    return [n for n, it in enumerate(calls) if it.op in ("update", "create") and not it.times_out]


def _format_answers(calls: Sequence[Call], result: Result) -> tuple[str, str]:
    last = [it for it in result.messages if it.key == "hits"][-1]
    replies = join_commas(result.replies[step] for step in _list_asked(calls))
    return replies, f"{last.value} at revision {last.sequence}"


def _write_question(calls: Sequence[Call], mistakes: Sequence[Mistake]) -> KeyedQuestion | None:
    likely = describe_mistakes(calls, _HISTORY, mistakes, partial(_format_answers, calls))
    if not likely:
        return None
    result = simulate_calls(calls, _HISTORY)
    answers = _format_answers(calls, result)
    asked = join_words(STEP_NAMES[step - 1] for step in _list_asked(calls))
    replies = Part(
        f"What do steps {asked} return? For each, write a revision or “{REJECTED}”.",
        answers[0],
        " ".join(_explain_writes(calls)),
        likely[0],
        points=4,
    )
    final = Part(
        "What are the value and the revision of hits at the end?",
        answers[1],
        f"The bucket's revisions are {join_words(result.messages)}.",
        likely[1],
        points=2,
    )
    pause = "".join(
        f" The server is paused during step {name}, so {call.client} times out. No connection "
        "closes, and the server resumes long before the next step."
        for name, call in zip(STEP_NAMES, calls[1:], strict=False)
        if call.times_out
    )
    return KeyedQuestion(
        "Compare-and-set",
        f"A new bucket on one server has had one write: hits={calls[0].value}, at revision 1. "
        f"Each step ends before the next begins.{pause}",
        tabulate_steps(["client", "call"], [(it.client, _format_call(it)) for it in calls[1:]]),
        (replies, final),
    )


def _format_call(call: Call) -> str:
    entry = call.client[0].lower()
    if call.op == "get":
        return f"{entry} = get({call.key})"
    if call.op == "update":
        text = f"update({call.key}, {entry}.value + {call.value}, last={entry}.revision)"
        return text + " → timeout" * call.times_out
    return f"{call.op}({call.key}, {f'{entry}.value' if call.is_relative else call.value})"


def _explain_writes(calls: Sequence[Call]) -> Iterator[str]:
    seen: dict[str, int] = {}  # by client, the revision that it read
    for step, call in enumerate(calls[1:], 1):
        before, after = (predict_calls(calls[:n], _HISTORY).messages for n in (step, step + 1))
        latest = max((it.sequence for it in before if it.key == call.key), default=0)
        name = STEP_NAMES[step - 1] + " still arrives, and" * call.times_out
        if call.op == "get":
            seen[call.client] = latest
        elif after != before:
            yield f"{name} is stored as revision {after[-1].sequence}."
        elif call.op == "create":
            yield f"{name} is rejected: {call.key} exists."
        else:
            yield f"{name} is rejected: it expects revision {seen[call.client]}, not {latest}."


KIND = Kind(_search, (_TIMEOUT, _SAME_VALUE), max_attempts=10_000)
