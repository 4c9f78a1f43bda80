"""Exercise 01a: read a key's value as text.

The check covers plain text, whitespace, empty values, missing, deleted and purged keys, invalid
UTF-8 and an unresponsive server. The order is fixed, so the most basic mistake is reported first.
"""

from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from functools import partial
from random import Random
from typing import Any, NoReturn, TypeAlias

import nats.errors
from msgspec import Struct
from nats.js.errors import KeyNotFoundError, NoKeysError
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster
from kvcore.lab.authoring import (
    NeverReturned,
    Rejected,
    Verdict,
    call_answer,
    exercise,
    in_simulation,
    mark_case,
    passed,
    short_repr,
    solution,
)
from kvcore.lab.checks.check_diagrams import defer_writes
from kvcore.lab.checks.traceback_text import find_source_files, format_error_line
from kvcore.limits import Nanos
from kvcore.sim.errors import SimulationStalled
from kvcourse.exercises.lesson01_put_get.wrong_key import (
    WRONG_KEY_HINT,
    find_other_key,
    get_time,
    list_requests,
)

GetText: TypeAlias = Callable[..., object]
WORDS = ("on", "eu-west", "hello world", "0", "canary 5 %")
KEYS = ("greeting", "db.host", "limits/upload", "flag_7")
TIMEOUT_SECONDS = 60.0


class TextReadHarness(Struct):
    """A harness that runs the learner's `get_text` on a bucket and records each step."""

    cluster: BaseCluster
    kv: KeyValue
    get_text: GetText
    seed: int
    only: tuple[int, ...]  # for `replay`: the numbers of the only calls to make
    call_count: int = 0
    call_start: Nanos = 0
    steps: list[str] = []
    last_change: dict[str, str] = {}

    async def change(self, method: str, key: str, *value: bytes) -> None:
        """Call `kv.put`, `kv.delete` or `kv.purge`, and record the call."""
        self.record(key, f"kv.{method}({', '.join(map(repr, (key, *value)))})")
        await getattr(self.kv, method)(key, *value)

    def record(self, key: str, call: str) -> None:
        """Record `call` in the trace as the latest change to `key`."""
        self.last_change[key] = call
        self.steps.append(f"await {call}")

    def start_call(self, key: str) -> bool:
        """Record the next call of `get_text`, and return whether to make it."""
        self.call_count += 1
        self.call_start = get_time(self.cluster)
        self.steps.append(f"await get_text(kv, {key!r})")
        return not self.only or self.call_count in self.only

    def mark_call(self, key: str) -> AbstractContextManager[None]:
        """Make the current call the case that `replay` runs."""
        calls: tuple[int, ...] = (self.call_count,)
        if self.last_change.get(key, "").startswith(("kv.delete", "kv.purge")):
            calls = (self.call_count - 1, *calls)  # An answer may have cached the value.
        check_call = partial(_check_bucket, only=calls)
        title = f"get_text(kv, {key!r}) {self.describe_key(key)}"
        return mark_case(title, partial(in_simulation, check_call, seed=self.seed))

    def describe_key(self, key: str) -> str:
        """Say what last happened to `key`."""
        change = self.last_change.get(key)
        return f"after {change}" if change else "before any put of that key"

    async def expect_text(self, key: str, text: str, hint: str = "") -> None:
        """Put a text, and require that `get_text` returns it."""
        await self.change("put", key, text.encode())
        await self.expect(key, lambda result: result == text, repr(text), hint)

    async def expect_none(self, key: str, hint: str) -> None:
        """Require that `get_text` returns None."""
        await self.expect(key, lambda result: result is None, "None", hint)

    async def expect(
        self, key: str, accept: Callable[[Any], bool], required: str, hint: str
    ) -> None:
        """Require that `get_text` returns a result that `accept` accepts."""
        if self.start_call(key):
            with self.mark_call(key):
                await self._check_call(key, accept, required, hint)

    async def _check_call(
        self, key: str, accept: Callable[[Any], bool], required: str, hint: str
    ) -> None:
        try:
            result = await call_answer(self.get_text, self.kv, key)
        except (nats.errors.Error, UnicodeError, AttributeError, TypeError) as error:
            line = format_error_line(error, find_source_files(self.get_text))
            is_typo = isinstance(error, AttributeError | TypeError) and "NoneType" not in str(error)
            if is_typo or not line:
                raise
            hint = "lists_all_keys" if isinstance(error, NoKeysError) else hint
            observed = f"raised {type(error).__name__}: {error} at {line}"
            self.reject(key, observed, required, hint or "error")
        if not accept(result):
            self.reject(key, f"returned {short_repr(result)}", required, _diagnose(result, hint))

    def reject(self, key: str, observed: str, required: str, hint: str) -> NoReturn:
        """End the check, with the recorded steps as its trace."""
        if other_key := find_other_key(list_requests(self.cluster, self.call_start), key):
            observed, hint = f"requested the key {other_key!r} and {observed}", "wrong_key"
        observed = f"{self.describe_key(key)}, get_text(kv, {key!r}) {observed}"
        diagram = defer_writes(self.cluster, key)
        raise Rejected(observed, required, hint=hint, trace=self.steps, diagram=diagram)


def _diagnose(result: object, hint: str) -> str:
    """Return the hint key for a wrong result; `hint` names the mistake that the input provokes."""
    if hint in ("mishandles_missing_key", "ignores_delete", "mishandles_invalid_utf8"):
        return hint
    if isinstance(result, KeyValue.Entry):
        return "returns_entry"
    if result is None and not hint:
        return "returns_none"
    if isinstance(result, bytes) or (isinstance(result, str) and result.startswith("b'")):
        return "value_not_decoded"
    return "" if hint == "wrong_encoding" and "üß" in str(result) else hint


@exercise(
    "01a",
    names=("get_text",),
    hints=(
        "A key can be missing, deleted, or hold text, an empty value or invalid UTF-8. Call kv.get in each case before you write any code.",
        "Only one exception means that the key has no value. Catch that one and let the others propagate. Also check what entry.value is for an empty value.",
        'Call kv.get(key), and return None on KeyNotFoundError. Otherwise decode (entry.value or b"") as UTF-8, using errors= to handle invalid bytes.',
    ),
    wrong={
        "wrong_key": WRONG_KEY_HINT,
        "value_not_decoded": "The value is bytes. Return the decoded str, not the bytes or their repr.",
        "returns_entry": "That is the whole entry. Which of its attributes holds the bytes, and how do you turn them into a str?",
        "returns_none": "The key has a value, but your function returned None. Does every path end with a `return`? Does an `except` hide an error?",
        "strips_newline": "Whitespace and newlines are part of the stored value. Does your function preserve them?",
        "mishandles_missing_key": "Does kv.get return or raise for a missing key? What must your function return to distinguish it from an empty value?",
        "lists_all_keys": "kv.keys and kv.history raise NoKeysError if they find nothing. Which method reads a single value, and what does it raise for a missing key?",
        "wrong_encoding": "The bytes are UTF-8. Which encoding does your function use?",
        "treats_empty_as_missing": 'The key exists, and its value is empty. Put b"" and print repr((await kv.get(key)).value). What does your function do with that?',
        "ignores_delete": "The key was deleted after it was put. What does kv.get do now, and does your function call it?",
        "mishandles_invalid_utf8": "Not every value is valid UTF-8. Keep the readable part and mark the invalid bytes. Which values of the errors= argument of bytes.decode give a printable mark?",
        "swallows_errors": "The server did not reply, so you don't know whether the key has a value. Does your except clause catch more than a missing key?",
        "leaks_watcher": "The result is correct, but each call leaves a watcher that keeps receiving updates. Where do you stop it?",
    },
    compare="Both solutions call get and catch KeyNotFoundError. One escapes only the invalid bytes, and the other shows the whole value as bytes. Don't read a value with watch or history: on nats-server, they can be stale.",
)
def check(get_text: GetText, seeds: Iterable[int]) -> Verdict:
    """Check `get_text` in one simulation per seed."""
    runs = [in_simulation(_check_bucket, get_text, seed=seed) for seed in seeds]
    return passed(f"{len(runs)} buckets: text, newlines, empty, missing, deleted, purged, bytes")


async def _check_bucket(
    cluster: BaseCluster, get_text: GetText, seed: int, *, only: tuple[int, ...] = ()
) -> None:
    rng = Random(seed)
    js = (await cluster.connect()).jetstream()
    direct, history = rng.random() < 0.5, rng.choice((1, 3))
    kv = await js.create_key_value(bucket="config", direct=direct, history=history)
    harness = TextReadHarness(cluster, kv, get_text, seed, only)
    await harness.expect_none(rng.choice(KEYS), "mishandles_missing_key")

    key, word = rng.choice(KEYS), rng.choice(WORDS)
    await harness.expect_text(key, word)
    await harness.expect_text(key, "Grüße", "wrong_encoding")
    await harness.expect_text(key, f"{word}\n", "strips_newline")
    await harness.expect_text(key, f"  {word}", "strips_newline")
    await harness.expect_text(key, "", "treats_empty_as_missing")

    key, word = f"{rng.choice(KEYS)}.other", rng.choice(WORDS)
    await harness.expect_none(key, "mishandles_missing_key")
    for method in ("delete", "purge"):
        await harness.expect_text(key, word)
        await harness.change(method, key)
        await harness.expect_none(key, "ignores_delete")
    await harness.expect_text(key, word)

    key, bad_byte = rng.choice(KEYS), rng.randrange(128, 160)  # invalid UTF-8, unprintable Latin-1
    await harness.change("put", key, b"caf" + bytes([bad_byte]) + b" menu" + bytes([bad_byte]))
    required = "printable text that contains 'caf' and 'menu' and marks the invalid bytes"
    await harness.expect(key, _is_readable, required, "mishandles_invalid_utf8")

    key, subscription_count = rng.choice(KEYS), len(js._nc._subs)
    await harness.expect_text(key, "on")
    if len(js._nc._subs) > subscription_count:
        with harness.mark_call(key):
            harness.reject(key, "left a subscription open", "no leaked watcher", "leaks_watcher")

    key = rng.choice(KEYS)
    await harness.change("put", key, b"on")
    await cluster.pause("n1")
    harness.record(key, 'cluster.pause("n1")')
    if harness.start_call(key):
        with harness.mark_call(key):
            await _check_timeout(harness, key)


def _is_readable(text: object) -> bool:
    """Return whether `text` keeps both words, and marks the invalid byte after the second."""
    return isinstance(text, str) and "caf" in text and "menu" in text[:-1] and text.isprintable()


async def _check_timeout(harness: TextReadHarness, key: str) -> None:
    try:
        result = await call_answer(harness.get_text, harness.kv, key, seconds=TIMEOUT_SECONDS)
        observed = f"returned {short_repr(result)}"
    except NeverReturned as error:
        observed = str(error)
    except SimulationStalled:
        raise
    except TimeoutError:
        return
    except Exception as error:  # noqa: BLE001 - reported below
        observed = f"raised {type(error).__name__}"
    expected = "the TimeoutError, because the value is unknown without a reply"
    harness.reject(key, observed, expected, "swallows_errors")


# Solutions, which `reveal` prints.


@solution
async def get_text_get_and_decode(kv, key):
    """Get the key, treat only KeyNotFoundError as missing, and decode the value."""
    try:
        entry = await kv.get(key)
    except KeyNotFoundError:
        return None
    return (entry.value or b"").decode("utf-8", errors="backslashreplace")


@solution
async def get_text_repr_if_invalid(kv, key):
    """Decode the value strictly, and fall back on its repr if it is not UTF-8."""
    try:
        value = (await kv.get(key)).value
        return "" if value is None else value.decode()
    except KeyNotFoundError:
        return None
    except UnicodeDecodeError as error:
        return repr(error.object)
