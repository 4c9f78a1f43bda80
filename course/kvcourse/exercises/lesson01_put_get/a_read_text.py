"""Exercise 01a: read a key's value as text.

The check covers plain text, whitespace, empty values, missing, deleted and purged keys, invalid
UTF-8 and an unresponsive server. The order is fixed, so the most basic mistake is reported first.
"""

from collections.abc import Callable, Iterable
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
    passed,
    short_repr,
    solution,
)
from kvcore.lab.checks.check_diagrams import defer_writes
from kvcore.lab.checks.traceback_text import find_source_files, format_error_line
from kvcore.sim.errors import SimulationStalled

GetText: TypeAlias = Callable[..., object]
WORDS = ("on", "eu-west", "hello world", "0", "canary 5 %")
KEYS = ("greeting", "db.host", "limits/upload", "flag_7")
TIMEOUT_SECONDS = 60.0


class TextReadHarness(Struct):
    """A harness that runs the learner's `get_text` on a bucket and records each step."""

    cluster: BaseCluster
    kv: KeyValue
    get_text: GetText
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

    async def expect_text(self, key: str, text: str, hint: str = "value_not_decoded") -> None:
        """Put a text, and require that `get_text` returns it."""
        await self.change("put", key, text.encode())
        hint = "wrong_encoding" if hint == "value_not_decoded" and not text.isascii() else hint
        await self.expect(key, lambda result: result == text, repr(text), hint)

    async def expect_none(self, key: str, hint: str) -> None:
        """Require that `get_text` returns None."""
        await self.expect(key, lambda result: result is None, "None", hint)

    async def expect(
        self, key: str, accept: Callable[[Any], bool], required: str, hint: str
    ) -> None:
        """Require that `get_text` returns a result that `accept` accepts."""
        self.steps.append(f"await get_text(kv, {key!r})")
        try:
            result = await call_answer(self.get_text, self.kv, key)
        except (nats.errors.Error, UnicodeError, AttributeError, TypeError) as error:
            line = format_error_line(error, find_source_files(self.get_text))
            is_typo = isinstance(error, AttributeError | TypeError) and "NoneType" not in str(error)
            if is_typo or not line:
                raise
            hint = "lists_all_keys" if isinstance(error, NoKeysError) else hint
            self.reject(key, f"raised {type(error).__name__}: {error} at {line}", required, hint)
        if not accept(result):
            if hint == "value_not_decoded" and not isinstance(result, bytes | str):
                hint = ""
            self.reject(key, f"returned {short_repr(result)}", required, hint)

    def reject(self, key: str, observed: str, required: str, hint: str) -> NoReturn:
        """End the check, with the recorded steps as its trace."""
        change = self.last_change.get(key)
        before = f"after {change}" if change else f"{key!r} was never put:"
        observed = f"{before} it {observed}"
        diagram = defer_writes(self.cluster, key)
        raise Rejected(observed, required, hint=hint, trace=self.steps, diagram=diagram)


@exercise(
    "01a",
    names=("get_text",),
    hints=(
        "A key can be missing, deleted, or hold text, an empty value or invalid UTF-8. Call kv.get in each case before you write any code.",
        "Only one exception means that the key has no value. Catch that one and let the others propagate. Also check what entry.value is for an empty value.",
        'Call kv.get(key), and return None on KeyNotFoundError. Otherwise decode (entry.value or b"") as UTF-8, using errors= to handle invalid bytes.',
    ),
    wrong={
        "value_not_decoded": "The value is bytes. Return the decoded str, not the bytes or their repr.",
        "strips_newline": "Whitespace and newlines are part of the stored value. Does your function preserve them?",
        "mishandles_missing_key": "Does kv.get return or raise for a missing key? What must your function return to distinguish it from an empty value?",
        "lists_all_keys": "That call raises NoKeysError on an empty bucket. Do you need to list all keys to read one?",
        "wrong_encoding": "The bytes are UTF-8. Which encoding does your function use?",
        "treats_empty_as_missing": 'Put b"" and print repr((await kv.get(key)).value). The key exists, and its value is empty. Can your code distinguish that from a missing key?',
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


async def _check_bucket(cluster: BaseCluster, get_text: GetText, seed: int) -> None:
    rng = Random(seed)
    js = (await cluster.connect()).jetstream()
    direct, history = rng.random() < 0.5, rng.choice((1, 3))
    kv = await js.create_key_value(bucket="config", direct=direct, history=history)
    harness = TextReadHarness(cluster, kv, get_text)
    await harness.expect_none(rng.choice(KEYS), "mishandles_missing_key")

    key, word = rng.choice(KEYS), rng.choice(WORDS)
    await harness.expect_text(key, word)
    await harness.expect_text(key, "Grüße")
    await harness.expect_text(key, f"{word}\n", "strips_newline")
    await harness.expect_text(key, f"  {word}", "strips_newline")
    await harness.expect_text(key, "", "treats_empty_as_missing")

    key, word = f"{rng.choice(KEYS)}.other", rng.choice(WORDS)
    await harness.expect_none(key, "mishandles_missing_key")
    for method in ("delete", "purge"):
        await harness.expect_text(key, word)
        await harness.change(method, key)
        await harness.expect_none(key, "ignores_delete")
    await harness.expect_text(key, word, "ignores_delete")

    key, bad_byte = rng.choice(KEYS), rng.randrange(128, 160)  # invalid UTF-8, unprintable Latin-1
    await harness.change("put", key, b"caf" + bytes([bad_byte]) + b" menu" + bytes([bad_byte]))
    required = "printable text that contains 'caf' and 'menu' and marks the invalid bytes"
    await harness.expect(key, _is_readable, required, "mishandles_invalid_utf8")

    key, subscription_count = rng.choice(KEYS), len(js._nc._subs)
    await harness.expect_text(key, "on")
    if len(js._nc._subs) > subscription_count:
        harness.reject(key, "left a subscription open", "no leaked watcher", "leaks_watcher")
    await _check_timeout(harness, rng.choice(KEYS))


def _is_readable(text: object) -> bool:
    """Return whether `text` keeps both words, and marks the invalid byte after the second."""
    return isinstance(text, str) and "caf" in text and "menu" in text[:-1] and text.isprintable()


async def _check_timeout(harness: TextReadHarness, key: str) -> None:
    await harness.change("put", key, b"on")
    await harness.cluster.pause("n1")
    harness.record(key, 'cluster.pause("n1")')
    harness.steps.append(f"await get_text(kv, {key!r})")
    try:
        result = await call_answer(harness.get_text, harness.kv, key, seconds=TIMEOUT_SECONDS)
        observed = f"returned {short_repr(result)}"
    except NeverReturned:
        observed = "never returned"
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
