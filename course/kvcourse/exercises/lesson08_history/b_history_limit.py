"""Exercise 08b: apply a history limit to a log, and choose a sufficient limit.

The check writes the same script to a bucket with the maximum history and to one with history n.
Both assign the same revisions, so `trim` must reduce the first log to the second. It tests `depth`
by making three changes and then reading the original value.
"""

from collections.abc import Iterable, Sequence
from functools import lru_cache
from random import Random
from typing import Any

from msgspec.structs import replace
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster
from kvcore.custom_code import from_numpy
from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.check_diagrams import DeferredDiagram, defer_strip
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, not_yet, passed, short_repr
from kvcore.lab.checks.simulated_check import in_simulation
from kvcore.lab.diagrams.bucket_stream import read_stream
from kvcore.viz.logstrip import StripEntry

MAX_HISTORY = 64
DEPTHS = (2, 1, 3, 2, 4, 5)
WORDS = ("color", "limit", "mode", "region", "size", "theme", "zone")


def _generate_script(rng: Random, depth: int) -> list[tuple[str, str, str]]:
    """Generate writes in which one key is written once, early, and another is written often."""
    rare, frequent, third = rng.sample(WORDS, 3)
    keys = [rare, frequent, third, f"{frequent}.{rare}"]
    script = [("put", rare, "on"), ("put", frequent, "on"), ("put", keys[3], "on")]
    script += [("put", frequent, "on")] * depth + [("delete", frequent, "")]
    script += [("put", third, "on"), ("put", third, "off"), ("delete", third, "")]
    tail = [(rng.choice(("put", "put", "delete")), rng.choice(keys[1:])) for _ in range(8)]
    return script + [(kind, key, "on" if kind == "put" else "") for kind, key in tail]


async def _populate_buckets(
    cluster: BaseCluster, depth: int, seed: int
) -> tuple[list[StripEntry], list[int]]:
    js = (await cluster.connect()).jetstream()
    full = await js.create_key_value(bucket="full", history=MAX_HISTORY)
    kept = await js.create_key_value(bucket="kept", history=depth)
    for kind, key, value in _generate_script(Random(seed), depth):
        for kv in (full, kept):
            await _apply_operation(kv, kind, key, value)
    retained = await read_stream(js, "kept")
    survivors = [entry.revision for entry in retained if entry.state == "committed"]
    return await read_stream(js, "full"), survivors


async def _apply_operation(kv: KeyValue, kind: str, key: str, value: str) -> None:
    await (kv.put(key, value.encode()) if kind == "put" else kv.delete(key))


@lru_cache(maxsize=64)
def _build_case(seed: int) -> tuple[int, tuple[StripEntry, ...], tuple[int, ...]]:
    depth = DEPTHS[(seed - 1) % len(DEPTHS)]
    log, survivors = in_simulation(_populate_buckets, depth, seed=seed)
    return depth, tuple(log), tuple(survivors)


@exercise(
    "08b",
    names=("trim", "depth"),
    seeds=6,
    hints=(
        "A message is removed once enough newer messages exist. Which newer messages count?",
        "The limit applies per key and counts both puts and tombstones, newest first. For the depth: after three more changes, how far back in the key's history is the value?",
        "Scan reversed(log), counting the entries per key in a dict. Keep an entry while its key's count is below n, then reverse the result. For the depth, count the value itself as well as the three changes.",
    ),
    wrong={
        "limits_whole_log": "You kept the newest n of the whole log. What is left of a key that was written once, long ago?",
        "keeps_oldest": "The log is ordered from oldest to newest. Which of a key's messages does a get need?",
        "special_cases_tombstones": "A tombstone is a message like any other. Does the history limit look at the operation?",
        "off_by_one": "Count the key's messages that you kept. Does the newest one count?",
        "partial_key_match": "Those are two different keys that share a prefix. Compare the whole key.",
        "merges_equal_values": "Two puts of the same value are two messages. What does the limit count?",
        "stops_early": "You stopped at the first message over the limit. What about older messages for other keys?",
        "trims_one_key": "You trimmed only one key. The limit applies to every key separately.",
        "reorders_entries": "You kept the right entries in the wrong order. In which order does the stream store them?",
        "alters_entries": "Return the log's entries unchanged, with their original revisions and values.",
        "wrong_return_type": "trim returns a list of entries of the log.",
        "invalid_depth": "depth must be an integer from 1 to 64, as you would pass to history=.",
        "depth_too_small": "Write down one value and then three changes of the same key. How many messages of the key must the bucket keep?",
        "depth_too_large": "That is enough, but more than you need. What is the smallest history that is enough?",
    },
    compare="One solution scans backward and counts in a single pass. The other groups revisions by key first, which shows that keys are independent.",
)
def check(learner: Any, seeds: Iterable[int]) -> Verdict:
    """Compare `trim` with a bucket that has the same limit, then test `depth`."""
    trim, depth = learner
    first, count = 1, 0
    for count, seed in enumerate(seeds, start=1):
        first = seed if count == 1 else first
        n, log, survivors = _build_case(seed)
        result = from_numpy(trim([replace(entry) for entry in log], n))
        hint = _diagnose(result, n, log, survivors)
        if hint is not None:
            kept = _extract_revisions(result)
            return not_yet(
                f"trim(log, {n}) kept {short_repr(result) if kept is None else kept}",
                f"{list(survivors)}, as a bucket with history={n} does",
                seed=seed,
                hint=hint,
                trace=_format_trace(n, log, survivors),
                diagram=_defer_survivors(n, log, survivors),
            )
    return _check_depth(depth, first) or passed(f"{count} logs, and the smallest depth")


def _extract_revisions(result: object) -> list[int] | None:
    """Return the revisions in `result`, or None if it is not a list of entries."""
    if not isinstance(result, list | tuple) or not all(
        isinstance(entry, StripEntry) for entry in result
    ):
        return None
    return [entry.revision for entry in result]


def _format_trace(n: int, log: Sequence[StripEntry], survivors: Sequence[int]) -> list[str]:
    lines = [f"  #{entry.revision:<3} {entry.label}" for entry in log]
    marked = [
        f"{line:<28}{'' if entry.revision in survivors else 'removed'}".rstrip()
        for line, entry in zip(lines, log, strict=True)
    ]
    return [f"the log, and what a bucket with history={n} removed:", *marked]


def _diagnose(
    result: object, n: int, log: Sequence[StripEntry], survivors: tuple[int, ...]
) -> str | None:
    """Return the hint key for a wrong `trim` result, or None if the result is correct."""
    kept = _extract_revisions(result)
    if kept is None:
        return "wrong_return_type"
    assert isinstance(result, list | tuple)
    if any(entry not in log for entry in result):
        return "alters_entries"
    if tuple(kept) == survivors:
        return None
    if sorted(kept) == list(survivors):
        return "reorders_entries"
    return next(
        (hint for hint, retained in _simulate_mistakes(n, log) if retained == sorted(kept)), ""
    )


def _simulate_mistakes(n: int, log: Sequence[StripEntry]) -> list[tuple[str, list[int]]]:
    """Return each known mistake's hint key and the revisions that it would retain."""
    keys = list(dict.fromkeys(entry.key for entry in log))
    by_key = {key: [entry for entry in log if entry.key == key] for key in keys}
    puts = [entry for entry in log if entry.operation == "put"]
    newest = [entry.revision for key in keys for entry in by_key[key][-n:]]
    mistakes = [("limits_whole_log", [entry.revision for entry in log[-n:]])]
    mistakes += [
        ("limits_whole_log", [entry.revision for entry in log[len(log) - n * len(keys) :]])
    ]
    mistakes += [("keeps_oldest", [entry.revision for key in keys for entry in by_key[key][:n]])]
    alive = [entry for entry in log if entry.operation == "put" or entry.revision not in newest]
    mistakes += [("special_cases_tombstones", [e.revision for e in alive if e.revision in newest])]
    mistakes += [
        ("special_cases_tombstones", _select_newest_revisions(n, puts, lambda entry: entry.key))
    ]
    with_tombstones = sorted(
        _select_newest_revisions(n, puts, lambda entry: entry.key) + _list_tombstone_revisions(log)
    )
    mistakes += [("special_cases_tombstones", with_tombstones)]
    mistakes += [
        (
            "special_cases_tombstones",
            [entry.revision for entry in log if _count_newer_puts(entry, log) < n],
        )
    ]
    last_removed = next((e.revision for e in reversed(log) if e.revision not in newest), 0)
    mistakes += [
        ("stops_early", [entry.revision for entry in log if entry.revision > last_removed])
    ]
    deleted_keys = [key for key in keys if by_key[key][-1].operation == "delete"]
    final_tombstones = [by_key[key][-1].revision for key in deleted_keys]
    mistakes += [
        (
            "special_cases_tombstones",
            [e.revision for e in log if e.revision in newest and e.key not in deleted_keys]
            + final_tombstones,
        )
    ]
    mistakes += [
        ("off_by_one", _select_newest_revisions(n + step, log, lambda entry: entry.key))
        for step in (1, -1)
    ]
    mistakes += [
        (
            "partial_key_match",
            _select_newest_revisions(n, log, lambda entry: entry.key.split(".")[0]),
        )
    ]
    mistakes += [
        (
            "merges_equal_values",
            _select_newest_revisions(n, _deduplicate(log), lambda entry: entry.key),
        )
    ]
    for key in keys:
        others = [entry.revision for entry in log if entry.key != key]
        mistakes += [("trims_one_key", others + [entry.revision for entry in by_key[key][-n:]])]
    return [(hint, sorted(retained)) for hint, retained in mistakes]


def _list_tombstone_revisions(log: Sequence[StripEntry]) -> list[int]:
    return [entry.revision for entry in log if entry.operation != "put"]


def _count_newer_puts(entry: StripEntry, log: Sequence[StripEntry]) -> int:
    """Count the puts to the entry's key that have a higher revision."""
    newer = [other for other in log if other.key == entry.key and other.revision > entry.revision]
    return sum(other.operation == "put" for other in newer)


def _select_newest_revisions(n: int, log: Sequence[StripEntry], group: Any) -> list[int]:
    """Return the revisions of the newest `n` entries in each group."""
    retained: list[int] = []
    group_counts: dict[str, int] = {}
    for entry in reversed(log):
        group_counts[group(entry)] = group_counts.get(group(entry), 0) + 1
        if group_counts[group(entry)] <= n:
            retained.append(entry.revision)
    return retained[::-1]


def _deduplicate(log: Sequence[StripEntry]) -> list[StripEntry]:
    """Keep only the newest entry for each combination of key, operation and value."""
    newest = {(entry.key, entry.operation, entry.value): entry for entry in log}
    return sorted(newest.values(), key=lambda entry: entry.revision)


CHANGES = ("put 3.20", "put 32.0", "delete", "put 0")


async def _measure_retention(cluster: BaseCluster, depth: int, _seed: int) -> list[int]:
    """Write a value and three changes with history `depth`; return the retained revisions."""
    js = (await cluster.connect()).jetstream()
    kv = await js.create_key_value(bucket="prices", history=depth)
    for change in CHANGES:
        kind, _, value = change.partition(" ")
        await _apply_operation(kv, kind, "tea", value)
    log = await read_stream(js, "prices")
    return [entry.revision for entry in log if entry.state == "committed"]


def _check_depth(depth: Any, seed: int) -> Verdict | None:
    required = "the smallest history that retains a value after three changes"
    if type(depth) is not int or not 1 <= depth <= MAX_HISTORY:
        return not_yet(f"depth: {short_repr(depth)}", required, hint="invalid_depth")
    retained = in_simulation(_measure_retention, depth, seed=seed)
    if 1 not in retained:
        observed, hint = f"history={depth}: the value was removed", "depth_too_small"
    elif depth > 1 and 1 in in_simulation(_measure_retention, depth - 1, seed=seed):
        observed, hint = (
            f"history={depth} keeps it, and history={depth - 1} keeps it too",
            "depth_too_large",
        )
    else:
        return None
    trace = [f"a value and three changes of its key, in a bucket with history={depth}:"]
    for number, change in enumerate(CHANGES, start=1):
        trace.append(f"  #{number} {change:<10}{'' if number in retained else 'removed'}".rstrip())
    return not_yet(observed, required, seed=seed, hint=hint, trace=trace)


def _defer_survivors(
    n: int, log: Sequence[StripEntry], survivors: Sequence[int]
) -> DeferredDiagram:
    entries = (
        entry if entry.revision in survivors else replace(entry, state="removed") for entry in log
    )
    return defer_strip(entries, f"What a bucket with history={n} keeps")


# Solutions, which `reveal` prints.


@solution(part="trim", approach="count_back")
def trim_count_back(log, n):
    """Scan backward, counting the entries for each key."""
    counts = {}
    kept = []
    for entry in reversed(log):
        counts[entry.key] = counts.get(entry.key, 0) + 1
        if counts[entry.key] <= n:
            kept.append(entry)
    return kept[::-1]


depth_count_back = solution(
    1 + 3, part="depth", approach="count_back"
)  # The value plus the three changes.


@solution(part="trim", approach="by_key")
def trim_by_key(log, n):
    """Group the revisions by key, take the last n of each group, and filter the log."""
    revisions = {}
    for entry in log:
        revisions.setdefault(entry.key, []).append(entry.revision)
    survivors = {number for numbers in revisions.values() for number in numbers[-n:]}
    return [entry for entry in log if entry.revision in survivors]


depth_by_key = solution(3 + 1, part="depth", approach="by_key")


# Wrong answers, which test the check.


def _keep_newest(log, n, group=lambda entry: entry.key):
    count = {}
    retained = []
    for entry in reversed(log):
        count[group(entry)] = count.get(group(entry), 0) + 1
        if count[group(entry)] <= n:
            retained.append(entry)
    return retained[::-1]


def _filter_puts(log):
    return [entry for entry in log if entry.operation == "put"]


@wrong_answer(hint="limits_whole_log", part="trim")
def trim_limits_whole_log(log, n):
    return log[-n:]


@wrong_answer(hint="limits_whole_log", part="trim")
def trim_shares_limit_across_keys(log, n):
    return log[len(log) - n * len({entry.key for entry in log}) :]


@wrong_answer(hint="keeps_oldest", part="trim")
def trim_keeps_oldest_entries(log, n):
    return _keep_newest(log[::-1], n)[::-1]


@wrong_answer(hint="special_cases_tombstones", part="trim")
def trim_tombstones_do_not_count(log, n):
    retained = _keep_newest(_filter_puts(log), n)
    return [entry for entry in log if entry in retained or entry.operation != "put"]


@wrong_answer(hint="special_cases_tombstones", part="trim")
def trim_counts_only_newer_puts(log, n):
    newest = {
        key: [e.revision for e in _filter_puts(log) if e.key == key] for key in {e.key for e in log}
    }
    return [e for e in log if sum(number > e.revision for number in newest[e.key]) < n]


@wrong_answer(hint="special_cases_tombstones", part="trim")
def trim_drops_tombstones_first(log, n):
    return _keep_newest(_filter_puts(log), n)


@wrong_answer(hint="special_cases_tombstones", part="trim")
def trim_drops_tombstones_last(log, n):
    return _filter_puts(_keep_newest(log, n))


@wrong_answer(hint="off_by_one", part="trim")
def trim_keeps_one_too_many(log, n):
    return _keep_newest(log, n + 1)


@wrong_answer(hint="off_by_one", part="trim")
def trim_keeps_one_too_few(log, n):
    return _keep_newest(log, n - 1)


@wrong_answer(hint="partial_key_match", part="trim")
def trim_by_first_token(log, n):
    return _keep_newest(log, n, lambda entry: entry.key.split(".")[0])


@wrong_answer(hint="stops_early", part="trim")
def trim_stops_at_first_full_key(log, n):
    retained = _keep_newest(log, n)
    full = [entry.revision for entry in log if entry not in retained]
    return [entry for entry in log if entry.revision > max(full, default=0)]


@wrong_answer(hint="special_cases_tombstones", part="trim")
def trim_deleted_key_keeps_its_tombstone(log, n):
    last = {entry.key: entry for entry in log}
    return [
        entry
        for entry in _keep_newest(log, n)
        if last[entry.key].operation == "put" or entry is last[entry.key]
    ]


@wrong_answer(hint="merges_equal_values", part="trim")
def trim_merges_equal_values(log, n):
    newest = {(entry.key, entry.operation, entry.value): entry for entry in log}
    return _keep_newest(sorted(newest.values(), key=lambda entry: entry.revision), n)


@wrong_answer(hint="trims_one_key", part="trim")
def trim_last_key_only(log, n):
    retained = _keep_newest(log, n)
    return [entry for entry in log if entry.key != log[-1].key or entry in retained]


@wrong_answer(hint="reorders_entries", part="trim")
def trim_sorted_by_key(log, n):
    return sorted(_keep_newest(log, n), key=lambda entry: entry.key)


@wrong_answer(hint="reorders_entries", part="trim")
def trim_reverses_order(log, n):
    return _keep_newest(log, n)[::-1]


@wrong_answer(hint="alters_entries", part="trim")
def trim_renumbers_revisions(log, n):
    retained = _keep_newest(log, n)
    return [replace(entry, revision=position) for position, entry in enumerate(retained, start=1)]


@wrong_answer(hint="wrong_return_type", part="trim")
def trim_returns_revisions(log, n):
    return [entry.revision for entry in _keep_newest(log, n)]


@wrong_answer(hint="wrong_return_type", part="trim")
def trim_in_place(log, n):
    log[:] = _keep_newest(log, n)


depth_counts_only_changes = wrong_answer(3, hint="depth_too_small", part="depth")
depth_default = wrong_answer(1, hint="depth_too_small", part="depth")
depth_maximum = wrong_answer(64, hint="depth_too_large", part="depth")
depth_one_to_spare = wrong_answer(5, hint="depth_too_large", part="depth")
depth_no_limit = wrong_answer(-1, hint="invalid_depth", part="depth")
