"""After lesson 02: which messages does a stream keep, and what do gets find in it?"""

from collections.abc import Iterator, Sequence
from random import Random

from kvcourse.questions.calls import (
    NOT_FOUND,
    Call,
    Mistake,
    Result,
    describe_mistakes,
    predict_calls,
    simulate_calls,
)
from kvcourse.questions.question import (
    KeyedQuestion,
    Kind,
    Part,
    join_commas,
    join_words,
    tabulate_steps,
)

_HISTORY, _KEYS = 2, "abc"
_REMOVALS = {"one delete": ["delete", "purge"], "two deletes": ["delete", "delete", "purge"]}
# Each of these changes the answer to (a). A key names the first that changes a part's answer.
_MISTAKES = (
    Mistake.FREE_TOMBSTONES,
    Mistake.ERASING_DELETE,
    Mistake.KEEPING_PURGE,
    Mistake.NO_LIMIT,
    Mistake.NO_TOMBSTONES,
    Mistake.LIMIT_PER_BUCKET,
    Mistake.NUMBERED_GETS,
    Mistake.REVISIONS_PER_KEY,
)


def _search(rng: Random, level: str) -> Iterator[KeyedQuestion | None]:
    are_found = [rng.random() < 0.5 for _ in range(2)]
    while True:
        calls = _draw_calls(rng, level)
        yield _write_question(calls) if _is_suitable(calls, are_found) else None


def _draw_calls(rng: Random, level: str) -> list[Call]:
    """Return the steps, followed by the two gets of part (b)."""
    later = [*["put"] * 5, "get", *_REMOVALS[level]]
    values = rng.sample(range(11, 100), 7)
    calls: list[Call] = []
    for op in ("put", "put", *rng.sample(later, len(later))):
        # The lesson doesn't say what a delete does to a key that has no value.
        last_writes = {it.key: it.op for it in calls if it.op != "get"}
        present = [key for key, last in last_writes.items() if last == "put"]
        key = rng.choice(_KEYS if op == "put" or not present else present)
        calls.append(Call(op, key, values.pop() if op == "put" else 0))
    removed = rng.choice([it.key for it in calls if it.op == "delete"])
    writes = [it for it in calls if it.op != "get"]
    revisions = [n for n, it in enumerate(writes, 1) if (it.op, it.key) == ("put", removed)]
    other = rng.choice([key for key in _KEYS if key != removed])
    return [*calls, Call("get", other), Call("get", removed, revision=rng.choice(revisions or [1]))]


def _is_suitable(calls: Sequence[Call], are_found: list[bool]) -> bool:
    for key in _KEYS:
        ops = [it.op for it in calls if it.key == key and it.op != "get"]
        if not ops or any("put" not in pair for pair in zip(["", *ops], ops, strict=False)):
            return False
    expected = predict_calls(calls, _HISTORY)
    first, last = expected.messages[0].sequence, expected.messages[-1].sequence
    has_gap = last - first >= len(expected.messages)
    return has_gap and [it != NOT_FOUND for it in expected.replies[-2:]] == are_found


def _format_answers(result: Result) -> tuple[str, str]:
    return join_commas(it.sequence for it in result.messages), join_commas(result.replies[-2:])


def _write_question(calls: Sequence[Call]) -> KeyedQuestion | None:
    if not (mistakes := describe_mistakes(calls, _HISTORY, _MISTAKES, _format_answers)):
        return None
    *steps, latest, older = calls
    result = simulate_calls(calls, _HISTORY)
    answers = _format_answers(result)
    kept = Part(
        "Which messages does the stream hold at the end? List their sequence numbers.",
        answers[0],
        f"Every call but the get appends a message. Each key keeps its last {_HISTORY}, including "
        "tombstones, and a purge removes the key's older ones. That leaves "
        f"{join_words(result.messages)}.",
        mistakes[0],
        points=2,
    )
    last = [it for it in result.messages if it.key == latest.key][-1]
    is_kept = any(it.sequence == older.revision for it in result.messages)
    gets = Part(
        f"What do get({latest.key}) and get({older.key}, revision={older.revision}) return then? "
        f"For each, write a value or “{NOT_FOUND}”.",
        answers[1],
        f"The last message for {latest.key} is {last}. Message {older.revision} "
        + ("is still there: a delete only appends." if is_kept else "has been removed."),
        mistakes[1],
        points=2,
    )
    rows = [[f"{it.op}({it.key}{f', {it.value}' * (it.op == 'put')})"] for it in steps]
    return KeyedQuestion(
        "Stream internals",
        f"A new bucket has history={_HISTORY}. One client makes these calls, one after another.",
        tabulate_steps(["call"], rows),
        (kept, gets),
    )


KIND = Kind(_search, tuple(_REMOVALS), max_attempts=5000)
