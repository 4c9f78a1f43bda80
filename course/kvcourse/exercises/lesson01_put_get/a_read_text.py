"""Exercise 01a: read a key's value as text.

The check covers plain text, whitespace, empty values, missing, deleted and purged keys, invalid
UTF-8 and an unresponsive server. The order is fixed, so the most basic mistake is reported first.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from random import Random
from typing import Any, TypeAlias

import nats.errors
from msgspec import Struct
from nats.js.errors import KeyNotFoundError, NoKeysError
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster
from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, not_yet, passed, short_repr
from kvcore.lab.checks.simulated_check import call_answer, in_simulation
from kvcore.lab.checks.traceback_text import find_source_files, format_error_line
from kvcore.sim.errors import SimulationStalled

GetText: TypeAlias = Callable[..., object]
WORDS = ("on", "eu-west", "hello world", "0", "Grüße", "canary 5 %")
KEYS = ("greeting", "db.host", "limits/upload", "flag_7")
TIMEOUT_SECONDS = 60.0


class TextReadHarness(Struct):
    """A harness that runs the learner's `get_text` on a bucket and records each step."""

    kv: KeyValue
    get_text: GetText
    seed: int
    steps: list[str] = []
    last_change: dict[str, str] = {}

    async def put(self, key: str, value: bytes) -> None:
        """Put a value and record the call in the trace."""
        self.record(key, f"kv.put({key!r}, {value!r})")
        await self.kv.put(key, value)

    def record(self, key: str, call: str) -> None:
        """Record `call` in the trace as the latest change to `key`."""
        self.last_change[key] = call
        self.steps.append(f"await {call}")

    async def expect_value(self, key: str, expected: str | None, hint: str) -> Verdict | None:
        """Return a failing verdict unless `get_text` returns `expected`."""
        if hint == "value_not_decoded" and not (expected or "").isascii():
            hint = "wrong_encoding"
        return await self.check_result(key, lambda result: result == expected, repr(expected), hint)

    async def check_result(
        self, key: str, accept: Callable[[object], bool], expected: str, hint: str
    ) -> Verdict | None:
        """Return a failing verdict if `get_text` raises or `accept` rejects its result."""
        self.steps.append(f"await get_text(kv, {key!r})")
        try:
            result: Any = await call_answer(self.get_text, self.kv, key)
        except (nats.errors.Error, UnicodeError, AttributeError, TypeError) as error:
            line = format_error_line(error, find_source_files(self.get_text))
            is_coding_error = isinstance(
                error, AttributeError | TypeError
            ) and "NoneType" not in str(error)
            if is_coding_error or not line:
                raise
            hint = "lists_all_keys" if isinstance(error, NoKeysError) else hint
            description = f"{type(error).__name__}: {error}"
            return self.reject(key, f"raised {description} at {line}", expected, hint)
        return (
            None
            if accept(result)
            else self.reject(key, f"returned {short_repr(result)}", expected, hint)
        )

    def reject(self, key: str, observed: str, expected: str, hint: str) -> Verdict:
        """Build a NOT YET verdict with the recorded steps as its trace."""
        before = (
            f"after {self.last_change[key]}"
            if key in self.last_change
            else f"{key!r} was never put:"
        )
        text = f"{before} it {observed}"
        return not_yet(text, expected, seed=self.seed, hint=hint, trace=self.steps)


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
        "mishandles_invalid_utf8": "Not every value is valid UTF-8. Keep the readable part and mark the invalid bytes: see the errors= argument of bytes.decode.",
        "swallows_errors": "The server did not reply, so you don't know whether the key has a value. Does your except clause catch more than a missing key?",
        "leaks_watcher": "The result is correct, but each call leaves a watcher that keeps receiving updates. Where do you stop it?",
    },
    compare="One solution calls get and catches KeyNotFoundError. The other watches the key and inspects the latest entry's operation, which costs a consumer on the server.",
)
def check(get_text: GetText, seeds: Iterable[int]) -> Verdict:
    """Check `get_text` in one simulation per seed."""
    count = 0
    for seed in seeds:
        verdict = in_simulation(_check_bucket, get_text, seed=seed)
        if verdict is not None:
            return verdict
        count += 1
    return passed(f"{count} buckets: text, newlines, empty, missing, deleted, purged, bytes")


async def _check_bucket(cluster: BaseCluster, get_text: GetText, seed: int) -> Verdict | None:
    rng = Random(seed)
    client = await cluster.connect()
    js = client.jetstream()
    direct, history = rng.random() < 0.5, rng.choice((1, 3))
    kv = await js.create_key_value(bucket="config", direct=direct, history=history)
    harness = TextReadHarness(kv, get_text, seed)
    for check_stage in (
        _check_empty_bucket,
        _check_values,
        _check_missing_keys,
        _check_invalid_utf8,
        _check_cleanup,
    ):
        verdict = await check_stage(harness, rng)
        if verdict is not None:
            return verdict
    return await _check_timeout(cluster, harness, rng)


async def _check_empty_bucket(harness: TextReadHarness, rng: Random) -> Verdict | None:
    return await harness.expect_value(rng.choice(KEYS), None, "mishandles_missing_key")


async def _check_values(harness: TextReadHarness, rng: Random) -> Verdict | None:
    key, word = rng.choice(KEYS), rng.choice(WORDS)
    await harness.put(key, word.encode())
    if verdict := await harness.expect_value(key, word, "value_not_decoded"):
        return verdict
    for text in (f"{word}\n", f"  {word}"):
        await harness.put(key, text.encode())
        if verdict := await harness.expect_value(key, text, "strips_newline"):
            return verdict
    await harness.put(key, b"")
    return await harness.expect_value(key, "", "treats_empty_as_missing")


async def _check_missing_keys(harness: TextReadHarness, rng: Random) -> Verdict | None:
    key, word = f"{rng.choice(KEYS)}.other", rng.choice(WORDS)
    if verdict := await harness.expect_value(key, None, "mishandles_missing_key"):
        return verdict
    remove: Callable[[str], Awaitable[bool]]
    for name, remove in (("delete", harness.kv.delete), ("purge", harness.kv.purge)):
        await harness.put(key, word.encode())
        if verdict := await harness.expect_value(key, word, "value_not_decoded"):
            return verdict
        harness.record(key, f"kv.{name}({key!r})")
        await remove(key)
        if verdict := await harness.expect_value(key, None, "ignores_delete"):
            return verdict
    await harness.put(key, word.encode())
    return await harness.expect_value(key, word, "ignores_delete")


async def _check_invalid_utf8(harness: TextReadHarness, rng: Random) -> Verdict | None:
    key, bad_byte = rng.choice(KEYS), rng.randrange(128, 192)  # Never a valid first byte in UTF-8.
    value = b"caf" + bytes([bad_byte])

    def is_readable(result: object) -> bool:
        return (
            isinstance(result, str)
            and "caf" in result
            and result != "caf"
            and _is_encodable(result)
        )

    await harness.put(key, value)
    expected = "text that contains 'caf' and marks the invalid byte"
    return await harness.check_result(key, is_readable, expected, "mishandles_invalid_utf8")


def _is_encodable(text: str) -> bool:
    """Return whether `text` can be encoded as UTF-8, which rules out lone surrogates."""
    return text.encode("utf-8", "replace").decode() == text


async def _check_cleanup(harness: TextReadHarness, rng: Random) -> Verdict | None:
    key, subscriptions = rng.choice(KEYS), harness.kv._js._nc._subs
    await harness.put(key, b"on")
    count_before = len(subscriptions)
    verdict = await harness.expect_value(key, "on", "value_not_decoded")
    if verdict is None and len(subscriptions) > count_before:
        return harness.reject(key, "left a subscription open", "no leaked watcher", "leaks_watcher")
    return verdict


async def _check_timeout(
    cluster: BaseCluster, harness: TextReadHarness, rng: Random
) -> Verdict | None:
    key = rng.choice(KEYS)
    await harness.put(key, b"on")
    await cluster.pause("n1")
    harness.record(key, 'cluster.pause("n1")')
    harness.steps.append(f"await get_text(kv, {key!r})")
    try:
        result = await call_answer(harness.get_text, harness.kv, key, seconds=TIMEOUT_SECONDS)
    except SimulationStalled:
        raise
    except Exception:  # noqa: BLE001 - the exercise accepts any exception
        return None
    expected = "an exception, because the value is unknown without a reply"
    return harness.reject(key, f"returned {short_repr(result)}", expected, "swallows_errors")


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
async def get_text_watch_the_key(kv, key):
    """Watch the key and inspect the operation of its latest entry."""
    watcher = await kv.watch(key)
    try:
        entry = await watcher.updates(timeout=5)
    finally:
        await watcher.stop()
    if entry is None or entry.operation in ("DEL", "PURGE"):
        return None
    try:
        return entry.value.decode()
    except UnicodeDecodeError:
        return repr(entry.value)


# Wrong answers, which test the check.


@wrong_answer(hint="treats_empty_as_missing")
async def get_text_decodes_none(kv, key):
    try:
        return (await kv.get(key)).value.decode("utf-8", errors="replace")
    except KeyNotFoundError:
        return None


@wrong_answer(hint="treats_empty_as_missing")
async def get_text_empty_is_none(kv, key):
    try:
        entry = await kv.get(key)
    except KeyNotFoundError:
        return None
    return entry.value.decode("utf-8", errors="replace") if entry.value else None


@wrong_answer(hint="value_not_decoded")
async def get_text_returns_bytes(kv, key):
    try:
        return (await kv.get(key)).value or b""
    except KeyNotFoundError:
        return None


@wrong_answer(hint="value_not_decoded")
async def get_text_returns_repr(kv, key):
    try:
        return str((await kv.get(key)).value or b"")
    except KeyNotFoundError:
        return None


@wrong_answer(hint="strips_newline")
async def get_text_strips_whitespace(kv, key):
    try:
        entry = await kv.get(key)
    except KeyNotFoundError:
        return None
    return (entry.value or b"").decode("utf-8", errors="replace").strip()


@wrong_answer(hint="mishandles_missing_key")
async def get_text_raises_when_missing(kv, key):
    entry = await kv.get(key)
    return (entry.value or b"").decode("utf-8", errors="replace")


@wrong_answer(hint="mishandles_missing_key")
async def get_text_missing_is_empty(kv, key):
    try:
        entry = await kv.get(key)
    except KeyNotFoundError:
        return ""
    return (entry.value or b"").decode("utf-8", errors="replace")


@wrong_answer(hint="error")
async def get_text_wrong_attribute(kv, key):
    try:
        return (await kv.get(key)).data.decode("utf-8", errors="replace")
    except KeyNotFoundError:
        return None


_cache = {}


@wrong_answer(hint="ignores_delete")
async def get_text_caches_deleted_value(kv, key):
    try:
        entry = await kv.get(key)
        _cache[kv, key] = (entry.value or b"").decode("utf-8", errors="replace")
    except KeyNotFoundError:
        pass
    return _cache.get((kv, key))


@wrong_answer(hint="ignores_delete")
async def get_text_ignores_tombstone(kv, key):
    from nats.js.errors import NotFoundError

    try:
        message = await kv._js.get_msg(kv._stream, subject=f"{kv._pre}{key}")
    except NotFoundError:
        return None
    return (message.data or b"").decode("utf-8", errors="replace")


@wrong_answer(hint="ignores_delete")
async def get_text_from_history(kv, key):
    try:
        entries = await kv.history(key)
    except NoKeysError:
        return None
    values = [entry.value for entry in entries if entry.operation is None]
    return (values[-1] or b"").decode("utf-8", errors="replace") if values else None


@wrong_answer(hint="lists_all_keys")
async def get_text_lists_all_keys(kv, key):
    if key not in await kv.keys():
        return None
    return ((await kv.get(key)).value or b"").decode("utf-8", errors="replace")


@wrong_answer(hint="wrong_encoding")
async def get_text_latin_1(kv, key):
    try:
        return ((await kv.get(key)).value or b"").decode("latin-1")
    except KeyNotFoundError:
        return None


@wrong_answer(hint="mishandles_invalid_utf8")
async def get_text_lone_surrogates(kv, key):
    try:
        return ((await kv.get(key)).value or b"").decode("utf-8", errors="surrogateescape")
    except KeyNotFoundError:
        return None


@wrong_answer(hint="strips_newline")
async def get_text_drops_trailing_newline(kv, key):
    try:
        entry = await kv.get(key)
    except KeyNotFoundError:
        return None
    return "\n".join((entry.value or b"").decode("utf-8", errors="replace").splitlines())


@wrong_answer(hint="swallows_errors")
async def get_text_treats_timeout_as_missing_key(kv, key):
    try:
        entry = await asyncio.wait_for(kv.get(key), 1)
    except (KeyNotFoundError, TimeoutError):
        return None
    return (entry.value or b"").decode("utf-8", errors="replace")


@wrong_answer(hint="mishandles_invalid_utf8")
async def get_text_strict_decode(kv, key):
    try:
        entry = await kv.get(key)
    except KeyNotFoundError:
        return None
    return (entry.value or b"").decode()


@wrong_answer(hint="mishandles_invalid_utf8")
async def get_text_drops_bytes(kv, key):
    try:
        entry = await kv.get(key)
    except KeyNotFoundError:
        return None
    return (entry.value or b"").decode("utf-8", errors="ignore")


@wrong_answer(hint="swallows_errors")
async def get_text_swallows_everything(kv, key):
    try:
        entry = await kv.get(key)
        return (entry.value or b"").decode("utf-8", errors="replace")
    except Exception:  # noqa: BLE001 - the mistake
        return None


@wrong_answer(hint="swallows_errors")
async def get_text_swallows_nats_errors(kv, key):
    import nats.errors

    try:
        entry = await kv.get(key)
    except nats.errors.Error:
        return None
    return (entry.value or b"").decode("utf-8", errors="replace")


@wrong_answer(hint="leaks_watcher")
async def get_text_never_stops_watcher(kv, key):
    entry = await (await kv.watch(key)).updates()
    return None if entry is None or entry.operation else entry.value.decode(errors="replace")
