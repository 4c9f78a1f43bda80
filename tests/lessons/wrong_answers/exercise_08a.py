"""Wrong answers to exercise 08a."""

from datetime import timedelta

from nats.js.errors import KeyNotFoundError, NoKeysError

from kvcourse.exercises.lesson08_history.a_value_at_time import UNKNOWABLE, as_of_walk_back
from tests.support.wrong_answers import wrong_answer


async def _read_history(kv, key):
    try:
        return await kv.history(key)
    except NoKeysError:
        return []


def _get_value(entry):
    return None if entry.operation else entry.value


async def _infer_initial_value(kv, entries, depth=None):
    if depth is None:
        depth = (await kv.status()).history
    lost = entries and (entries[0].operation == "PURGE" or len(entries) >= depth)
    return UNKNOWABLE if lost else None


@wrong_answer(hint="assumes_delete_erases")
async def as_of_assumes_delete_erases_history(kv, key, t):
    entries = await _read_history(kv, key)
    deletes = [entry.created for entry in entries if entry.operation == "DEL"]
    if deletes and t < deletes[-1]:
        return None
    earlier = [entry for entry in entries if entry.created <= t]
    return _get_value(earlier[-1]) if earlier else await _infer_initial_value(kv, entries)


@wrong_answer(hint="returns_current_value")
async def as_of_current_value(kv, key, t):
    try:
        return (await kv.get(key)).value
    except KeyNotFoundError:
        return None


@wrong_answer(hint="returns_later_entry")
async def as_of_falls_back_to_oldest_entry(kv, key, t):
    entries = await _read_history(kv, key)
    earlier = [entry for entry in entries if entry.created <= t] or entries[:1]
    return _get_value(earlier[-1]) if earlier else None


@wrong_answer(hint="overlooks_trimmed_history")
async def as_of_ignores_trimming(kv, key, t):
    earlier = [entry for entry in await _read_history(kv, key) if entry.created <= t]
    return _get_value(earlier[-1]) if earlier else None


async def _read_assuming_depth(kv, key, t, depth):
    entries = await _read_history(kv, key)
    earlier = [entry for entry in entries if entry.created <= t]
    return _get_value(earlier[-1]) if earlier else await _infer_initial_value(kv, entries, depth)


@wrong_answer(hint="hard_coded_history")
async def as_of_assumes_history_limit_5(kv, key, t):
    return await _read_assuming_depth(kv, key, t, 5)


@wrong_answer(hint="hard_coded_history")
async def as_of_assumes_history_limit_64(kv, key, t):
    return await _read_assuming_depth(kv, key, t, 64)


@wrong_answer(hint="hard_coded_history")
async def as_of_assumes_history_limit_3(kv, key, t):
    return await _read_assuming_depth(kv, key, t, 3)


@wrong_answer(hint="assumes_trimmed_history")
async def as_of_always_assumes_trimming(kv, key, t):
    return await _read_assuming_depth(kv, key, t, 1)


@wrong_answer(hint="assumes_value_before_delete")
async def as_of_assumes_value_before_delete(kv, key, t):
    entries = await _read_history(kv, key)
    earlier = [entry for entry in entries if entry.created <= t]
    if not earlier and entries and entries[0].operation:
        return UNKNOWABLE
    return _get_value(earlier[-1]) if earlier else await _infer_initial_value(kv, entries)


@wrong_answer(hint="treats_purge_as_delete")
async def as_of_purge_is_a_delete(kv, key, t):
    entries = await _read_history(kv, key)
    earlier = [entry for entry in entries if entry.created <= t]
    if earlier:
        return _get_value(earlier[-1])
    return UNKNOWABLE if len(entries) == (await kv.status()).history else None


@wrong_answer(hint="needlessly_unknowable")
async def as_of_gives_up_on_full_history(kv, key, t):
    entries = await _read_history(kv, key)
    earlier = [entry for entry in entries if entry.created <= t]
    if await _infer_initial_value(kv, entries) or not earlier:
        return await _infer_initial_value(kv, entries)
    return _get_value(earlier[-1])


@wrong_answer(hint="ignores_tombstone")
async def as_of_returns_tombstone_payload(kv, key, t):
    entries = await _read_history(kv, key)
    earlier = [entry for entry in entries if entry.created <= t]
    return earlier[-1].value if earlier else await _infer_initial_value(kv, entries)


@wrong_answer(hint="treats_empty_as_deleted")
async def as_of_empty_is_deleted(kv, key, t):
    entries = await _read_history(kv, key)
    earlier = [entry for entry in entries if entry.created <= t]
    return earlier[-1].value or None if earlier else await _infer_initial_value(kv, entries)


@wrong_answer(hint="mishandles_missing_key")
async def as_of_raises_for_missing_key(kv, key, t):
    entries = await kv.history(key)
    earlier = [entry for entry in entries if entry.created <= t]
    return _get_value(earlier[-1]) if earlier else await _infer_initial_value(kv, entries)


@wrong_answer(hint="wrong_return_type")
async def as_of_returns_text(kv, key, t):
    value = await _read_assuming_depth(kv, key, t, (await kv.status()).history)
    return value.decode() if isinstance(value, bytes) else value


@wrong_answer(hint="excludes_entry_at_t")
async def as_of_strictly_before(kv, key, t):
    return await as_of_walk_back(kv, key, t - timedelta(microseconds=1))


@wrong_answer(hint="overlooks_trimmed_history")
async def as_of_assumes_nothing_before_delete(kv, key, t):
    entries = await _read_history(kv, key)
    if entries and entries[0].operation == "DEL" and t < entries[0].created:
        return None
    return await as_of_walk_back(kv, key, t)


@wrong_answer(hint="excludes_entry_at_t")
async def as_of_excludes_oldest_entry(kv, key, t):
    entries = await _read_history(kv, key)
    if entries and t <= entries[0].created:
        return await _infer_initial_value(kv, entries)
    return await as_of_walk_back(kv, key, t)
