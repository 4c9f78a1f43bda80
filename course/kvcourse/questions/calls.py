"""Run a list of calls on one server, or predict the results as a student would.

Keys come from runs. Predictions are much faster, so they choose the calls and the likely mistakes.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from enum import StrEnum
from typing import NamedTuple, TypeAlias

from nats.js.errors import KeyNotFoundError, KeyWrongLastSequenceError
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster, run_isolated
from kvcore.cluster.buckets import read_entries
from kvcore.structs import FrozenStruct

NOT_FOUND, REJECTED = "not found", "rejected"

Reply: TypeAlias = int | str | None  # a value that was read, a revision, or one of the two above


class Mistake(StrEnum):
    """A misconception, in the words of a key."""

    FREE_TOMBSTONES = "Not counting tombstones toward the limit"
    ERASING_DELETE = "Treating a delete as a purge"
    KEEPING_PURGE = "Treating a purge as a delete"
    NO_TOMBSTONES = "Removing a key's messages without a tombstone"
    NO_LIMIT = "Forgetting the limit"
    LIMIT_PER_BUCKET = "Applying the limit to the whole bucket"
    REVISIONS_PER_KEY = "Numbering each key's writes separately"
    NUMBERED_GETS = "Giving a get a sequence number"
    NUMBERED_REJECTIONS = "Giving a rejected write a revision"
    ANY_KEY_CONFLICTS = "Letting a write to another key cause a conflict"
    COMPARED_VALUES = "Comparing values instead of revisions"
    TIMEOUT_FAILS = "Assuming that a timeout cancels the request"
    TIMEOUT_SUCCEEDS = "Assuming that the update that timed out is stored"
    NO_COMPARISON = "Storing every update, like a put"


class Call(FrozenStruct):
    """A get, put, create, update, delete or purge."""

    op: str
    key: str
    value: int = 0
    client: str = ""
    is_relative: bool = False  # `value` is added to the result of the client's last get
    revision: int | None = None  # that a get asks for
    times_out: bool = False  # because the server is paused for a while


class Message(NamedTuple):
    """A message in the stream. A tombstone has no value."""

    sequence: int
    key: str
    value: int | None

    def __str__(self) -> str:
        text = f"tombstone of {self.key}" if self.value is None else f"{self.key}={self.value}"
        return f"{self.sequence} ({text})"


class Result(NamedTuple):
    """Each call's reply, and the messages that remain."""

    replies: list[Reply]
    messages: list[Message]


def simulate_calls(calls: Sequence[Call], history: int) -> Result:
    """Return the result of the calls on kvcore, which must be the predicted one."""
    result = run_isolated(lambda cluster: _run_calls(cluster, calls, history), seed=1)
    assert result == predict_calls(calls, history), "the result is not the predicted one"
    return result


async def _run_calls(cluster: BaseCluster, calls: Sequence[Call], history: int) -> Result:
    """Make the calls with nats-py, one after another, on a new bucket."""
    js = (await cluster.connect()).jetstream()
    kv = await js.create_key_value(bucket="shop", history=history)
    reads: dict[str, KeyValue.Entry] = {}
    replies = []
    for call in calls:
        if call.times_out:
            await cluster.pause("n1")
        replies.append(await _make_call(kv, call, reads))
        if call.times_out:
            await cluster.resume("n1")
            await asyncio.sleep(0.1)
    messages = [
        Message(it.revision, it.key, int(it.value) if it.op == "put" else None)
        for it in await read_entries(js, "shop", cluster.now())
    ]
    return Result(replies, messages)


async def _make_call(kv: KeyValue, call: Call, reads: dict[str, KeyValue.Entry]) -> Reply:
    data = b"%d" % (call.value + (int(reads[call.client].value) if call.is_relative else 0))
    reply: Reply = None
    try:
        if call.op == "get":
            reads[call.client] = await kv.get(call.key, call.revision)
            reply = int(reads[call.client].value)
        elif call.op == "update":
            reply = await kv.update(call.key, data, last=reads[call.client].revision)
        elif call.op in ("put", "create"):
            reply = await getattr(kv, call.op)(call.key, data)
        else:
            await getattr(kv, call.op)(call.key)
    except KeyNotFoundError:
        reply = NOT_FOUND
    except KeyWrongLastSequenceError:
        reply = REJECTED
    except TimeoutError:
        reply = None
    return reply


def predict_calls(calls: Sequence[Call], history: int, mistake: Mistake | None = None) -> Result:
    """Return the result that a student expects, who makes one mistake or none."""
    bucket = _BucketModel(history, mistake)
    replies = [bucket.get(it) if it.op == "get" else bucket.write(it) for it in calls]
    return Result(replies, bucket.messages)


def describe_mistakes(
    calls: Sequence[Call],
    history: int,
    mistakes: Sequence[Mistake],
    format_answers: Callable[[Result], tuple[str, str]],
) -> tuple[str, str] | None:
    """Return, for parts (a) and (b), the first mistake that changes its answer.

    Returns None unless every mistake changes (a), and at least one changes (b).
    """
    right = format_answers(predict_calls(calls, history))
    wrong = {it: format_answers(predict_calls(calls, history, it)) for it in mistakes}
    first, second = (
        [f"{name} gives {it[part]}." for name, it in wrong.items() if it[part] != answer]
        for part, answer in enumerate(right)
    )
    return (first[0], second[0]) if len(first) == len(mistakes) and second else None


class _BucketModel:
    def __init__(self, history: int, mistake: Mistake | None) -> None:
        self.messages: list[Message] = []
        self._history, self._mistake = history, mistake
        self._counters: Counter[str] = Counter()
        self._reads: dict[str, tuple[Message, Message]] = {}  # with the stream's last message

    def get(self, call: Call) -> Reply:
        if self._mistake is Mistake.NUMBERED_GETS:
            self._take_number(call.key)
        found = [it for it in self._list(call.key) if call.revision in (None, it.sequence)]
        if not found or found[-1].value is None:
            return NOT_FOUND
        self._reads[call.client] = found[-1], self.messages[-1]
        return found[-1].value

    def write(self, call: Call) -> Reply:
        reply: Reply = REJECTED
        if call.op in ("delete", "purge"):
            self._remove(call)
            return None
        if self._is_accepted(call):
            base = self._reads[call.client][0].value if call.is_relative else None
            reply = self._append(call.key, call.value + (base or 0))
        elif self._mistake is Mistake.NUMBERED_REJECTIONS:
            self._take_number(call.key)
        return None if call.times_out else reply

    def _is_accepted(self, call: Call) -> bool:
        if call.op != "update":
            return call.op == "put" or not self._list(call.key)
        (seen, last_seen), latest = self._reads[call.client], self._list(call.key)[-1]
        is_current = seen == latest
        verdicts: dict[Mistake | None, bool] = {
            Mistake.ANY_KEY_CONFLICTS: is_current and last_seen == self.messages[-1],
            Mistake.COMPARED_VALUES: seen.value == latest.value,
            Mistake.TIMEOUT_FAILS: is_current and not call.times_out,
            Mistake.TIMEOUT_SUCCEEDS: is_current or call.times_out,
            Mistake.NO_COMPARISON: True,
        }
        return verdicts.get(self._mistake, is_current)

    def _remove(self, call: Call) -> None:
        purges = call.op == "purge" and self._mistake is not Mistake.KEEPING_PURGE
        if purges or self._mistake in (Mistake.ERASING_DELETE, Mistake.NO_TOMBSTONES):
            self.messages = [it for it in self.messages if it.key != call.key]
        if self._mistake is not Mistake.NO_TOMBSTONES:
            self._append(call.key, None)

    def _append(self, key: str, value: int | None) -> int:
        self.messages.append(message := Message(self._take_number(key), key, value))
        limited = self.messages if self._mistake is Mistake.LIMIT_PER_BUCKET else self._list(key)
        if self._mistake is Mistake.FREE_TOMBSTONES:
            limited = [it for it in limited if it.value is not None]
        if self._mistake is not Mistake.NO_LIMIT:
            self.messages = [it for it in self.messages if it not in limited[: -self._history]]
        return message.sequence

    def _take_number(self, key: str) -> int:
        counter = key if self._mistake is Mistake.REVISIONS_PER_KEY else ""
        self._counters[counter] += 1
        return self._counters[counter]

    def _list(self, key: str) -> list[Message]:
        return [it for it in self.messages if it.key == key]
